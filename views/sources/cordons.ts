import { setTimeout as sleep } from "node:timers/promises";
import { readCapacity } from "../unplaced.ts";
import { answered, ask } from "./answer.ts";
import type { NomadView } from "./nodes.ts";
import { readRuns, type TableConnection } from "./table.ts";

/** A table that does not answer must not hold up Nomad's answer. */
const TIMEOUT_MILLISECONDS = 3_000;

/**
 * Marks the nodes that a roll or a rebalancing move has cordoned to steer placements, which their own records do not show. Both
 * store their cordon before they set it, so this is read after Nomad.
 */
export async function withCordonOwners(
  nodes: NomadView[],
  table: () => Promise<TableConnection>,
): Promise<NomadView[]> {
  if (nodes.every(({ isEligible }) => isEligible)) return nodes;
  const owners = await Promise.race([
    ask(async () => readOwners(await table())).then(answered),
    sleep(TIMEOUT_MILLISECONDS, undefined, { ref: false }),
  ]);
  return nodes.map((node) => {
    const cordon = owners ? owners.get(node.id) : ({ by: "unknown" } as const);
    return node.isEligible || !cordon ? node : { ...node, cordon };
  });
}

async function readOwners(table: TableConnection): Promise<Map<string, NomadView["cordon"]>> {
  const [runs, capacity] = await Promise.all([readRuns(table), readCapacity(table)]);
  const owners = new Map<string, NomadView["cordon"]>();
  for (const { nomadNodeId } of capacity?.rebalancing?.cordon?.nodes ?? [])
    owners.set(nomadNodeId, { by: "rebalancing" });
  // A run that has ended leaves its cordons to an operator.
  for (const { id, cordon } of runs.filter(({ finished }) => !finished))
    for (const { nomadNodeId } of cordon?.nodes ?? [])
      owners.set(nomadNodeId, { by: "run", run: id });
  return owners;
}
