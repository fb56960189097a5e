import { oneLine } from "../../core/contracts/util/text.ts";
import { reserving } from "../../core/engine/ports/deadline.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { asPortError } from "./pass.ts";
import type { ServicesPorts } from "./ports.ts";

/** Invocation time that the read must leave for storing its result. */
const WRITE_SECONDS = 2;

/**
 * Stores the list of services for the sweep, and for users without a route to Nomad. If the read fails, the previous list
 * stays.
 */
export async function storeServices({ read, record }: ServicesPorts): Promise<void> {
  const list = await reserving(WRITE_SECONDS, read).catch(asPortError);
  if (!(list instanceof PortError)) return record.update(list);
  const before = (await record.get("services")) ?? { version: 0 };
  const failure = oneLine(list.message, 500);
  if (failure !== before.failure) await record.put({ ...before, failure });
}
