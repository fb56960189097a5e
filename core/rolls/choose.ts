import type { GroupMember } from "../cluster/ports/aws.ts";
import type { NodeId } from "../contracts/ids.ts";
import { PRODUCTS } from "../contracts/stored/snapshots.ts";
import { PortError } from "../engine/ports/index.ts";
import { idsOf } from "./follow.ts";
import { groupOf, instanceIdsOf } from "./group.ts";
import { healthOf } from "./replacements.ts";
import { orError, type Roll } from "./roll.ts";
import { inProgress } from "./window.ts";

/**
 * Chooses a roll's next nodes among those that were tried least often. Unwell nodes go first, since they use up the
 * budget while they stay. So do those that a failed roll has left, before services move onto them. The others come from
 * the zone in which most are left, and share as few services as possible with the nodes in progress, for whose drains they
 * would have to wait.
 */
export function choose(roll: Roll, left: readonly GroupMember[], count: number): GroupMember[] {
  const attempts = left.map(({ instanceId }) => roll.node(instanceId)?.attempt?.number ?? 0);
  const fewest = Math.min(...attempts);
  const due = left.filter((_member, index) => attempts[index] === fewest);
  const records = roll.readEach("record", instanceIdsOf(due));
  const { well = [], unwell = [] } = Object.groupBy(due, (_member, index) =>
    healthOf(records[index], roll.now) === "well" ? "well" : "unwell",
  );
  if (roll.isServers) return [...unwell, ...leadersLast(roll, well)].slice(0, count);
  const { leftOver } = groupOf(roll);
  const first = well.filter(({ instanceId }) => leftOver.includes(instanceId));
  const chosen = [...unwell, ...first].slice(0, count);
  const others = well.filter((each) => !first.includes(each));
  const zones = [...Map.groupBy(others, ({ zone }) => zone).values()];
  const open = idsOf(inProgress(roll));
  const mayCollide = due.length > count && open.length + count > 1 && !roll.asked.dryRun;
  const servicesOn = readServices(roll, mayCollide ? [...open, ...instanceIdsOf(due)] : []);
  while (chosen.length < Math.min(count, due.length)) {
    const moving = new Set([...open, ...instanceIdsOf(chosen)].flatMap(servicesOn));
    const [zone = []] = zones.sort((a, b) => b.length - a.length);
    const shared = zone.map(
      ({ instanceId }) => servicesOn(instanceId).filter((each) => moving.has(each)).length,
    );
    chosen.push(...zone.splice(shared.indexOf(Math.min(...shared)), 1));
  }
  return chosen;
}

/** Vault's active server is the very last: unlike the other two, Vault can't be told who leads next. */
function leadersLast(roll: Roll, servers: readonly GroupMember[]): GroupMember[] {
  const { products = [] } = roll.read("servers") ?? {};
  const rank = ({ instanceId }: GroupMember): number => {
    const led = products.filter(({ leader }) => leader === instanceId);
    return led.some(({ product }) => product === "vault") ? PRODUCTS.length : led.length;
  };
  return servers.toSorted((a, b) => rank(a) - rank(b));
}

/** The services only decide the order, so the roll does without them if Nomad can't be used, or no cordon names the nodes. */
function readServices(roll: Roll, ids: readonly NodeId[]): (id: NodeId) => readonly string[] {
  const lists = roll.record.cordon ? orError(() => roll.readEach("services", ids)) : [];
  const byNode = new Map(
    lists instanceof PortError ? [] : lists.map((each, index) => [ids[index], each]),
  );
  return (id) => byNode.get(id) ?? [];
}
