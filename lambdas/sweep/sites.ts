import type { Instance } from "../../core/cluster/ports/aws.ts";
import { type InstanceId, isHybrid } from "../../core/contracts/ids.ts";
import type { SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import type { SiteReport } from "../../core/contracts/stored/table.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import {
  addressAt,
  areTasksBlocked,
  blockedPorts,
  isUnreachable,
} from "../../core/health/reach.ts";
import { type Finding, inService, isReady, type SitesSurvey, type Survey } from "./survey.ts";
import { rotatingSlice, type Sweeper, type TryCall } from "./sweeper.ts";

type SiteInputs = Pick<Survey, "at" | "nodes" | "entries" | "silent">;

/** Each probed machine uses up to three sockets at once. */
const MAX_PROBED = 250;

/** Probes the machines of all sites from the VPC. */
export async function surveySites(
  machines: readonly Instance[] | undefined,
  seen: SiteInputs,
  { strays: before = [], absences }: SweepMemory,
  { config, ports: { probe } }: Pick<Sweeper, "config" | "ports">,
  tryCall: TryCall,
): Promise<SitesSurvey> {
  const unreachable: InstanceId[] = [];
  const firewalled: InstanceId[] = [];
  const check = async ({ id, group, privateIpAddress }: Instance): Promise<void> => {
    const nodes = seen.nodes?.get(id) ?? [];
    const site = config.groups.find(({ name }) => name === group);
    const address = addressAt(site, [...nodes.map((node) => node.address), privateIpAddress]);
    if (!address) return;
    const isCordoned = nodes.some((node) => isReady(node) && !node.eligible);
    if (await areTasksBlocked(probe, address))
      ((await isUnreachable(probe, address)) ? unreachable : firewalled).push(id);
    else if (isCordoned && (await blockedPorts(probe, address, Boolean(config.cluster))).length > 0)
      firewalled.push(id);
  };
  const probed =
    machines?.length &&
    (await tryCall("the links to the sites", () =>
      Promise.all(rotatingSlice(machines, MAX_PROBED, seen.at).map(check)),
    ));
  const removed = absences
    .map(({ instanceId }) => instanceId)
    .filter((id) => isHybrid(id) && machines?.every((each) => each.id !== id));
  if (!machines || probed === undefined || !seen.nodes || !seen.silent)
    return { unreachable, firewalled, removed, strays: before, report: undefined };

  const strays = machines
    .filter(({ id }) => !unreachable.includes(id) && isStray(id, seen, Boolean(config.cluster)))
    .map(
      ({ id }) =>
        before.find((each) => each.instanceId === id) ?? { instanceId: id, since: seen.at },
    );
  const sites = config.groups.filter(({ site }) => site);
  const report = sites.map(({ name: group, join }): SiteReport => {
    const ids = machines.filter((each) => each.group === group).map(({ id }) => id);
    const isWorking = (id: InstanceId) =>
      seen.nodes?.get(id)?.some((n) => isReady(n) && n.eligible);
    const unreachableIds = ids.filter((id) => unreachable.includes(id));
    return {
      name: join.datacenter ?? group,
      machines: ids.length,
      inService: ids.filter(
        (id) => isWorking(id) && !unreachableIds.includes(id) && !firewalled.includes(id),
      ).length,
      unreachable: unreachableIds.length,
      offline: ids.filter((id) => seen.silent?.includes(id)).length,
    };
  });
  return {
    unreachable,
    firewalled,
    removed,
    strays,
    report: sites.length > 0 ? report : undefined,
  };
}

/**
 * Whether a machine that Systems Manager reaches has no Nomad node, or no live Consul agent. A missing Consul agent
 * counts only in a cluster that Drover has created, because only there does Drover hand out the gossip key.
 */
function isStray(
  id: InstanceId,
  { nodes, entries, silent }: SiteInputs,
  isCreatedByDrover: boolean,
): boolean {
  if (silent?.includes(id)) return false;
  const machineNodes = nodes?.get(id);
  if (!machineNodes) return true;
  const isAlive = entries?.some((each) => each.instanceId === id && each.hasAgent && !each.failed);
  return isCreatedByDrover && machineNodes.some(isReady) && isAlive === false;
}

/** After a link outage, Consul's agents need up to a minute to find each other. */
const CONSUL_SECONDS = 150;
const RETRY_SECONDS = 3_600;

/**
 * The machines at sites that need an introduction (new credentials). Reported once per absence, and again every hour.
 */
export function straysAtSites(survey: Survey): Finding[] {
  return survey.sites.strays.flatMap(({ instanceId, since }) => {
    const seconds = secondsBetween(since, survey.at);
    const hasNode = survey.nodes?.has(instanceId);
    const group = inService(survey, instanceId)?.group;
    const isDue = hasNode ? survey.isConsulSettled && seconds >= CONSUL_SECONDS : seconds > 0;
    if (!group || !survey.nodes || !isDue) return [];
    return {
      instanceId,
      flow: "join-client",
      reason: "late-join",
      group,
      dedupKey: `late-join/${since.toISOString()}/${Math.floor(seconds / RETRY_SECONDS)}`,
      once: true,
      why: hasNode
        ? "the machine is ready in Nomad, but not alive in Consul: its gossip key may be outdated"
        : "the machine is registered with Systems Manager, but has no Nomad node",
    };
  });
}

/** Deregistered machines without a Nomad node. No other rule finds them, and they may still have credentials. */
export function removedFromSites({ sites }: Survey): Finding[] {
  const why = "the machine has no Nomad node, and is no longer registered with Systems Manager";
  return sites.removed.map((instanceId) => {
    return {
      instanceId,
      flow: "drain-client",
      reason: "gone",
      // The machine's group is unknown now, so the node's record has to confirm that it is Drover's.
      isUnowned: true,
      dedupKey: "gone/site",
      why,
    };
  });
}
