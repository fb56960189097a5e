import type { GroupMember } from "../../core/cluster/ports/aws.ts";
import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import type { NodeId } from "../../core/contracts/ids.ts";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { isUnwell } from "./replacements.ts";
import type { RunPass } from "./run.ts";
import { inProgress } from "./window.ts";

/**
 * Chooses a roll's next nodes among those that were tried least often. Unwell nodes go first, since they use up the
 * budget while they stay. So do those that a failed roll has left, before services move onto them. The others come from
 * the zone in which most are left, and share as few services as possible with the nodes in progress, for whose drains they
 * would have to wait.
 */
export async function choose(
  pass: RunPass,
  left: readonly GroupMember[],
  count: number,
  leftOver: readonly NodeId[] = [],
): Promise<GroupMember[]> {
  const attempts = left.map(({ instanceId }) => pass.node(instanceId)?.attempt?.number ?? 0);
  const fewest = Math.min(...attempts);
  const due = left.filter((_member, index) => attempts[index] === fewest);
  const unwell = await Promise.all(due.map(({ instanceId }) => isUnwell(instanceId, pass)));
  const chosen = due.filter((_member, index) => unwell[index]).slice(0, count);
  const well = due.filter((_member, index) => !unwell[index]);
  if (isServersGroup(pass.config, String(pass.asked.group)))
    return [...chosen, ...(await leadersLast(pass, well))].slice(0, count);
  const first = well.filter(({ instanceId }) => leftOver.includes(instanceId));
  chosen.push(...first.slice(0, count - chosen.length));
  const others = well.filter((each) => !first.includes(each));
  const zones = [...Map.groupBy(others, ({ zone }) => zone).values()];
  const open = inProgress(pass).map(({ nodeId }) => nodeId);
  const mayCollide = due.length > count && open.length + count > 1 && !pass.asked.dryRun;
  const servicesOn = mayCollide ? await readServices(pass) : () => [];
  while (chosen.length < Math.min(count, due.length)) {
    const moving = new Set([...open, ...chosen.map((each) => each.instanceId)].flatMap(servicesOn));
    const [zone = []] = zones.sort((a, b) => b.length - a.length);
    const shared = zone.map(
      ({ instanceId }) => servicesOn(instanceId).filter((each) => moving.has(each)).length,
    );
    chosen.push(...zone.splice(shared.indexOf(Math.min(...shared)), 1));
  }
  return chosen;
}

/** Vault's active server is the very last: unlike the other two, Vault can't be told who leads next. */
async function leadersLast(
  { ports }: RunPass,
  servers: readonly GroupMember[],
): Promise<GroupMember[]> {
  const { products = [] } = (await ports.control.serverHealth()) ?? {};
  const rank = ({ instanceId }: GroupMember): number => {
    const led = products.filter(({ leader }) => leader === instanceId);
    return led.some(({ product }) => product === "vault") ? PRODUCTS.length : led.length;
  };
  return servers.toSorted((a, b) => rank(a) - rank(b));
}

/** The services only decide the order, so the roll does without them if Nomad can't be used. */
async function readServices(pass: RunPass): Promise<(id: NodeId) => readonly string[]> {
  const known = new Map(pass.record.cordon?.nodes.map((each) => [each.nodeId, each.nomadNodeId]));
  if (known.size === 0) return () => [];
  for (const { nodeId } of inProgress(pass).filter((each) => !known.has(each.nodeId))) {
    const record = await pass.ports.nodes.get(nodeId).catch(ifUnreadable(undefined));
    if (record?.nomadNodeId) known.set(nodeId, record.nomadNodeId);
  }
  try {
    const byNode = await (await pass.ports.nomad()).servicesByNode([...known.values()]);
    return (id) => byNode.get(known.get(id) ?? "") ?? [];
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    return () => [];
  }
}
