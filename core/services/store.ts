import { asPortError } from "../cluster/failed-calls.ts";
import type { ServicesRecord } from "../cluster/picture.ts";
import type { ServiceList } from "../contracts/stored/services.ts";
import { oneLine } from "../contracts/util/text.ts";
import { reserving } from "../engine/ports/deadline.ts";
import { PortError } from "../engine/ports/index.ts";

export interface ServicesPorts {
  read(previous: ServiceList | undefined): Promise<ServiceList>;
  readonly record: ServicesRecord;
}

/** Invocation time that the read must leave for storing its result. */
const WRITE_SECONDS = 2;

/**
 * Stores the list of services for the sweep, and for users without a route to Nomad. If the read fails, the previous list
 * stays.
 * @returns why the read has failed, if it has.
 */
export async function storeServices({
  read,
  record,
}: ServicesPorts): Promise<PortError | undefined> {
  let error: PortError | undefined;
  await record.update(async (previous) => {
    const list = await reserving(WRITE_SECONDS, () => read(previous)).catch(asPortError);
    if (!(list instanceof PortError)) return list;
    error = list;
    return { failure: oneLine(list.message, 500) };
  });
  return error;
}
