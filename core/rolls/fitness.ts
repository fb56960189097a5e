import type { Host } from "../cluster/ports/hosts.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import type { DisruptionPolicy } from "../contracts/config/disruption.ts";
import { hasData } from "../data/task-group.ts";
import { whyInfeasible } from "../disruption/placement.ts";
import { ZONE } from "../disruption/volumes.ts";

// Nomad places no task on a node that lacks what the task needs, such as Consul, the CNI plugins or a driver. No task fails then, so
// only the placement check can find such an image.

/** A service replica on an old node. */
export interface OldReplica {
  readonly name: string;
  readonly group: TaskGroup;
  readonly origin: Host;
}

/**
 * What a new node lacks for the replica, although most of the old nodes have it; undefined if there is no such thing. What only a
 * few old nodes have does not come from their image: their drains stay blocked, and the roll skips them.
 */
export function whyImageUnfit(
  replica: OldReplica,
  host: Host,
  oldHosts: readonly Host[],
  policy: DisruptionPolicy,
): string | undefined {
  const demand = { ...replica, group: needsOfImage(replica.group, policy) };
  const whyNot = (each: Host): string | undefined =>
    whyInfeasible(demand, inPlaceOf(replica.origin, each, oldHosts));
  const why = whyNot(host);
  const isCommon = why && oldHosts.filter((each) => !whyNot(each)).length > oldHosts.length / 2;
  return isCommon ? why : undefined;
}

/** The replica without its constraints on `meta`, which name a role that may pass to another group. */
export function withoutRole(replica: OldReplica): OldReplica {
  const constraints = replica.group.constraints.filter(
    ({ attribute, value }) => ![attribute, value].some((side) => side.startsWith("${meta.")),
  );
  return { ...replica, group: { ...replica.group, constraints } };
}

/** Whether the host could run the replica if it had the capacity. */
export function couldRun(
  { name, group }: OldReplica,
  host: Host,
  policy: DisruptionPolicy,
): boolean {
  return !whyInfeasible({ name, group: needsOfImage(group, policy) }, { ...host, allocations: [] });
}

/** The task group without what a drain checks by itself: capacity, which varies with the instance type, and volumes with data. */
function needsOfImage(group: TaskGroup, policy: DisruptionPolicy): TaskGroup {
  const isShared = ({ type, readOnly, perAlloc, sticky }: TaskGroup["volumes"][number]): boolean =>
    type === "host" && !perAlloc && !sticky && (readOnly || !hasData(group, policy));
  return {
    ...group,
    resources: { cpu: 0, memory: 0, disk: 0 },
    cores: undefined,
    volumes: group.volumes.filter(isShared),
  };
}

/**
 * The host as if it were empty, and had the origin's identity and zone. Teams also name a node's datacenter or its `meta` after its
 * zone. Such a property is taken to follow the zone, unless an old node of another zone has the origin's value.
 */
function inPlaceOf(origin: Host, host: Host, oldHosts: readonly Host[]): Host {
  const isElsewhere = ({ properties }: Host): boolean =>
    properties.get(ZONE) !== origin.properties.get(ZONE);
  const followsZone = (key: string, value: string): boolean =>
    (key === "node.datacenter" || key.startsWith("meta.")) &&
    isElsewhere(host) &&
    host.properties.has(key) &&
    !oldHosts.some((each) => isElsewhere(each) && each.properties.get(key) === value);
  const location = [...origin.properties].filter(
    ([key, value]) => key === ZONE || key.includes("unique.") || followsZone(key, value),
  );
  return { ...host, allocations: [], properties: new Map([...host.properties, ...location]) };
}
