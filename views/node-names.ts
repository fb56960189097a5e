import type { Variables } from "../core/clients/http/variables.ts";
import { instanceOf } from "../core/cluster/identity.ts";
import { InstanceId } from "../core/contracts/ids.ts";
import { explain, UserError } from "./errors.ts";
import { answered } from "./sources/answer.ts";
import { readNomad } from "./sources/nodes.ts";
import { askServer } from "./sources/servers.ts";
import { readRecords, type TableConnection } from "./sources/table.ts";

/** Nomad prints ids with 8 digits. A shorter prefix could be a mistyped name. */
const SHORT_ID_LENGTH = 8;

/**
 * Resolves an instance id, a Nomad node id or a Nomad node name to an instance id. Without Nomad, Drover's records resolve
 * the ids of the nodes that Drover has handled.
 * @throws {UserError} unless exactly one node matches.
 */
export async function instanceIdOf(
  idOrName: string,
  variables: Variables,
  table: () => Promise<TableConnection>,
): Promise<string> {
  if (InstanceId.safeParse(idOrName).success) return idOrName;
  const isId = (id = ""): boolean => idOrName.length >= SHORT_ID_LENGTH && id.startsWith(idOrName);
  const answer = await askServer("nomad", variables, (http) =>
    readNomad(http, new Set(), ({ id, name }) => name === idOrName || isId(id)),
  );
  const all = answered(answer) ?? [];
  // Prefer nodes that are not down: host names are reused, so a terminated node can still have the name.
  const notDown = all.filter(({ name, status }) => name !== idOrName || status !== "down");
  const nodes = notDown.length > 0 ? notDown : all;
  const reported = nodes.map((node) => instanceOf(node));
  const found = new Set<string>(reported.flatMap((id) => id ?? []));
  const needsRecords =
    answer.kind === "said" ? reported.includes(undefined) : /^[\da-f-]+$/.test(idOrName);
  for (const { nodeId, nomadNodeId } of needsRecords ? await readRecords(await table()) : []) {
    if (isId(nomadNodeId) || nodes.some(({ id }) => id === nomadNodeId)) found.add(nodeId);
  }
  const [id, ...others] = found;
  if (others.length > 0 || (nodes.length > 1 && reported.includes(undefined))) {
    throw new UserError(
      `${idOrName} matches several nodes: name the instance (${[...found].join(", ")})`,
    );
  }
  if (id) return id;
  const why =
    answer.kind === "said"
      ? nodes.length > 0
        ? "its Nomad node reports no instance id"
        : "no Nomad node has this id or name"
      : `Nomad can't say which node it is: ${answer.kind === "failed" ? explain(answer.error) : answer.because}`;
  throw new UserError(`${idOrName} is not an instance id such as i-0123456789abcdef0, and ${why}`);
}
