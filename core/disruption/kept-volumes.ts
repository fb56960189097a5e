import type { Host } from "../cluster/ports/hosts.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import { isSameGroup, refOf, type Service } from "../cluster/services.ts";
import type { DisruptionPolicy } from "../contracts/config/disruption.ts";
import type { Group } from "../contracts/config/groups.ts";
import type { NomadNodeId } from "../contracts/ids.ts";
import { hasKeptData } from "../data/task-group.ts";
import { pinOf } from "./pinning.ts";
import { type Demand, simulatePlacement, whyInfeasible } from "./placement.ts";
import type { Blocked } from "./strategy.ts";

// A kept volume outlives its instance, and the replacement attaches it. Nomad can't be told to keep an allocation pending until
// then. So a job returns to its kept volume only if no other node is feasible for the job, and if Nomad still wants to place
// the job when the replacement joins.

/** The downtime that a dry run announces. The instance has to shut down, and its replacement to attach the volume and join. */
export const KEPT_DOWNTIME =
  "down for about 5 minutes, until the new instance has attached the kept volume";

/** Whether the service's replicas on the node wait for the node's replacement. */
export function isKeptService({ group, own }: Service, policy: DisruptionPolicy): boolean {
  return own[0]?.jobType === "service" && hasKeptData(group, policy);
}

/**
 * A demand that needs no resources. Capacity is ignored, because Nomad places a waiting replica as soon as any feasible node has
 * free capacity.
 */
function withoutResources(name: string, group: TaskGroup): Demand {
  const resources = { cpu: 0, memory: 0, disk: 0 };
  const devices = group.devices?.map((each) => ({ ...each, count: 0 }));
  return { name, group: { ...group, resources, cores: undefined, devices } };
}

/** Whether Nomad could place the replica on the host, now or when the host has capacity. */
export function couldPlaceOn(host: Host, name: string, group: TaskGroup): boolean {
  return whyInfeasible(withoutResources(name, group), host) === undefined;
}

/** The demands of the services with kept data. No other node may be feasible for them. */
export function keptVolumeDemandsOf(
  services: readonly Service[],
  policy: DisruptionPolicy,
): Demand[] {
  return services
    .filter((service) => isKeptService(service, policy))
    .flatMap(({ group, own }) => own.map(({ name }) => withoutResources(name, group)));
}

/**
 * The task groups that Nomad could place on another node, or for which only Nomad can tell. Nodes that another Auto Scaling
 * group may launch count too.
 * @param others the other ready nodes, including cordoned nodes, which may be eligible a minute later.
 */
export function placeableElsewhere(
  demands: readonly Demand[],
  others: readonly Host[],
  configured: readonly Group[],
): TaskGroup[] {
  const fitsNewNode = (group: TaskGroup): boolean =>
    isUnconstrained(group) &&
    configured.some(
      ({ keptMounts, join }) => !keptMounts && ["all", join.nodePool].includes(group.nodePool),
    );
  return demands
    .filter(
      (each) => fitsNewNode(each.group) || simulatePlacement([each], others).unplaced.length === 0,
    )
    .map(({ group }) => group);
}

/** Whether neither a constraint of its own nor a host volume limits where the task group runs. */
function isUnconstrained({ constraints, volumes }: TaskGroup): boolean {
  return (
    constraints.every(({ attribute }) => IMPLICIT_CONSTRAINT_ATTRIBUTES.test(attribute)) &&
    !volumes.some(({ type }) => type === "host")
  );
}

/** Nomad adds constraints on these by itself, and every node meets them. */
const IMPLICIT_CONSTRAINT_ATTRIBUTES = /attr\.(consul|vault|nomad|plugins|os\.signals)/;

/** What the disruption check needs to decide whether a service would return to its kept volume. */
export interface KeptVolumeContext {
  readonly nodeId: NomadNodeId;
  /** Auto Scaling is going to launch an instance in the node's place. */
  readonly getsReplacement: boolean;
  /** The task groups that Nomad could place on another node, without their data: the result of `placeableElsewhere`. */
  readonly placeableWithoutData: readonly TaskGroup[];
}

/**
 * Why a service with kept data would not return to its volume after a drain.
 * @param deployment the status of the deployment of the job's latest version.
 * @param isServing whether one of the service's replicas on the node may be serving requests.
 */
export function returnBlocker(
  { nodeId, getsReplacement, placeableWithoutData }: KeptVolumeContext,
  { job, group, replicas }: Service,
  deployment: string | undefined,
  isServing: boolean,
): Blocked | undefined {
  const blocked = (blocker: Blocked["blocker"], cause: string): Blocked => ({
    how: "blocked",
    blocker,
    cause,
  });
  const pin = pinOf(
    group,
    replicas.find((each) => each.nodeId === nodeId),
  );
  if (pin) return blocked("pinned", `constraint ${pin.attribute} ${pin.operator} ${pin.value}`);
  if (placeableWithoutData.some((each) => isSameGroup(refOf(each), refOf(group))))
    return blocked(
      "kept-volume",
      "Nomad could place it on another node: constrain the job to the volume's pool",
    );
  if (!getsReplacement)
    return blocked("kept-volume", "this node gets no replacement: stop the job first");
  if (group.disk === "migrate")
    return blocked("local-data", "a migrating disk, which no node could fetch: remove migrate");
  // After a failed deployment, Nomad replaces a stopped replica at once or never. A running deployment would fail at its
  // deadline.
  if (!deployment || deployment === "successful" || deployment === "cancelled") return undefined;
  // A service that is down already may need the node's replacement, for example to get a larger or restored volume.
  if (deployment === "failed" && !isServing) return undefined;
  return blocked("deployment", `version ${job.version}, whose deployment is ${deployment}`);
}
