import type { Config } from "../../contracts/config/index.ts";
import { PortError } from "../../engine/ports/index.ts";

/** A tag in the form that most of AWS's APIs take. */
interface Tag {
  readonly Key: string;
  readonly Value: string;
}

/**
 * Creates a resource with the configuration's `tags`, which a service control policy may require. If AWS refuses that request,
 * the resource is created without them: a permissions boundary or a tag policy may forbid the tags, and the resource matters more.
 * @param create throws a `PortError`.
 * @throws {PortError} if both requests are denied, the denial of the tagged one, since that is the request to allow.
 */
export async function createTagged<Created>(
  tags: Config["tags"],
  create: (tags: readonly Tag[]) => Promise<Created>,
): Promise<Created> {
  const list = Object.entries(tags ?? {}).map(([Key, Value]) => ({ Key, Value }));
  try {
    return await create(list);
  } catch (refusal) {
    if (list.length === 0 || !(refusal instanceof PortError) || refusal.isOutage) throw refusal;
    return create([]).catch((error: unknown) => {
      const isDenied = error instanceof PortError && error.kind === "denied";
      throw isDenied && refusal.kind === "denied" ? refusal : error;
    });
  }
}
