import type { InstanceId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import type { SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import type { Survey } from "./survey.ts";
import { rotatingSlice, type Sweeper, type TryCall } from "./sweeper.ts";

/** Consul's token list has an entry for every task, so node tokens are read one by one, a rotating subset in each sweep. */
const SAMPLE_SIZE = { min: 2, max: 25 };
/** Within those limits, every token is read once in this many sweeps. */
const SWEEPS_PER_ROUND = 20;
/** The sweep's item has to stay below DynamoDB's 400 KB. */
const MAX_REMEMBERED = 5_000;

/**
 * Finds the in-service instances whose Consul token, issued at their introduction, no longer exists. Gossip does not
 * show that: it still reports their agents alive. In an attached cluster a node may use a token that Drover did not
 * issue, so there a token counts as lost only if an earlier sweep has seen it.
 */
export async function findLostTokens(
  { members, entries }: Pick<Survey, "members" | "entries">,
  { tokenHolders }: SweepMemory,
  { config, ports: { consul, clock } }: Pick<Sweeper, "config" | "ports">,
  tryCall: TryCall,
): Promise<Pick<Survey, "lostTokens"> & Pick<SweepMemory, "tokenHolders">> {
  if (!consul || !config.introduction?.consul) return { lostTokens: [], tokenHolders: undefined };
  if (!members || !entries) return { lostTokens: [], tokenHolders };
  const hasAgent = new Set(entries.filter((each) => !each.failed).map((each) => each.instanceId));
  const serving = [...members.values()]
    .filter((member) => isInService(member) && hasAgent.has(member.instanceId))
    .map(({ instanceId }) => instanceId)
    .sort();
  const share = Math.max(SAMPLE_SIZE.min, Math.ceil(serving.length / SWEEPS_PER_ROUND));
  const sample = rotatingSlice(serving, Math.min(share, SAMPLE_SIZE.max), clock.now());
  const holders = new Set(tokenHolders?.filter((id) => members.has(id)));
  const lostTokens: InstanceId[] = [];
  async function check(id: InstanceId): Promise<void> {
    if (await consul?.hasNodeToken(id)) holders.add(id);
    else if (config.cluster || holders.has(id)) lostTokens.push(id);
  }
  if (sample.length > 0)
    await tryCall("the Consul tokens of nodes", () => Promise.all(sample.map(check)));
  return {
    lostTokens,
    tokenHolders: config.cluster ? undefined : [...holders].slice(0, MAX_REMEMBERED),
  };
}
