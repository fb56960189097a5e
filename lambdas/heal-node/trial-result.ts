import { arrivalOf } from "../../core/cluster/arrival.ts";
import { findAgentName } from "../../core/cluster/consul-agents.ts";
import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { earlier } from "../../core/contracts/util/time.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { type CountedMember, readCountedMembers } from "../../core/health/outage.ts";
import { statusOf } from "../../core/nodes/status.ts";
import type { HealPass } from "./state.ts";

/**
 * Derives the result of the breaker's trial from the group's new instances, since no join reports it without a launch hook. A
 * replacement that works closes the breaker for its zone.
 * @returns a replacement that has failed. It is the next trial instead of this node, which may only be cut off and still run tasks.
 */
export async function concludeTrial(pass: HealPass): Promise<InstanceId | undefined> {
  const { group, ports, mode } = pass;
  if (!group || mode !== "act") return undefined;
  const trial = await ports.trials.pending("outage", group);
  if (!trial) return undefined;
  const failedAt = failingSince(pass);
  // From the second trial on, the replacement of the trial before may still be there.
  const from = trial.number > 1 ? earlier(trial.at, failedAt) : trial.at;
  const replacements = await readReplacements(pass, from);

  const proofs = replacements.filter(({ works, launchedAt }) => works && launchedAt >= trial.at);
  for (const zone of new Set(proofs.map((each) => each.zone)))
    await ports.trials.close(["outage"], group, async () => zone);
  const failed = replacements.filter(({ works, launchedAt }) => !works && launchedAt > failedAt);
  if (failed.length === 0) return undefined;
  // An instance that healing may not replace would hold the other nodes for ever.
  const withData = await ports.inventory.read();
  return failed.find((each) => !each.protectedFromScaleIn && !withData.has(each.instanceId))
    ?.instanceId;
}

/** A long outage outlasts healing's operation, and the next operation dates the condition anew. */
function failingSince({ healing, node, now }: HealPass): Date {
  const since = healing.condition?.since ?? now;
  return node && isDownOrDisconnected(node) ? earlier(since, node.statusSince) : since;
}

interface Replacement extends CountedMember {
  readonly launchedAt: Date;
  readonly works: boolean;
}

/** The other members that were launched since `from`. join-client reports and retries those that it is still checking. */
async function readReplacements(pass: HealPass, from: Date): Promise<Replacement[]> {
  const { ports, nodeId, now } = pass;
  const found = (await readCountedMembers(pass)).map(async (member) => {
    const { instanceId, node, isHealthy } = member;
    const { launchedAt } = (await ports.compute.recentInstance(instanceId)) ?? {};
    if (!launchedAt || launchedAt < from || instanceId === nodeId) return [];
    const record = await ports.nodes.get(instanceId).catch(ifUnreadable(undefined));
    if (record && statusOf(record).activity === "joining") return [];
    const hasJoined = arrivalOf({ since: launchedAt, node, record }, now) === "joined";
    const works = hasJoined && isHealthy && !(await sharesConsulFault(pass, member));
    return [{ ...member, launchedAt, works }];
  });
  return (await Promise.all(found)).flat();
}

/** An agent that has never reached Consul is not listed as failed, so the pool's count takes its node for healthy. */
async function sharesConsulFault(
  { verdict, ports: { consul, compute } }: HealPass,
  { node, instanceId }: CountedMember,
): Promise<boolean> {
  if (verdict.name !== "consul-failed" || !consul || !node) return false;
  const readHostName = async (): Promise<string | null | undefined> =>
    (await compute.recentInstance(instanceId))?.privateDnsName;
  return !(await findAgentName(consul, instanceId, readHostName));
}
