import { acceptsDowntime, jobName } from "../../core/cluster/job-names.ts";
import type { Host } from "../../core/cluster/ports/hosts.ts";
import { isLive } from "../../core/cluster/services.ts";
import type { NodeId, NomadNodeId } from "../../core/contracts/ids.ts";
import { idOf, isBoundElsewhere, MAX_HOSTS } from "../../core/disruption/placement.ts";
import { couldRun, type OldReplica, whyImageUnfit, withoutRole } from "../../core/rolls/fitness.ts";
import { groupOf } from "../../core/rolls/group.ts";
import { proven } from "../../core/rolls/new-instances.ts";
import type { Roll } from "../../core/rolls/roll.ts";
import type { UnfitService } from "../../core/rolls/view.ts";
import type { RunPass } from "./run.ts";
import { byNomadNode, MAX_COMPARED, unlessAccessDenied } from "./tasks.ts";

/** Each old node whose services are checked costs two requests. */
const MAX_SAMPLED = 20;

/** For each instance, the old nodes' services that Nomad could not place there. Only a roll's first new nodes are checked. */
export async function readUnfitServices(
  ids: readonly NodeId[],
  roll: Roll,
  pass: RunPass,
): Promise<UnfitService[][]> {
  // A kept volume's standby can't take its service before the volume has moved, and its drain checks that.
  const isExempt = roll.isServers || roll.policies.disruption.keptMounts;
  const isDue = !isExempt && proven(roll.record, groupOf(roll)).length === 0;
  const found = isDue ? await unlessAccessDenied(pass, checkInstances(ids, roll, pass)) : undefined;
  return found ?? ids.map(() => []);
}

async function checkInstances(
  ids: readonly NodeId[],
  roll: Roll,
  pass: RunPass,
): Promise<UnfitService[][]> {
  const policy = roll.policies.disruption;
  const nomad = await pass.ports.nomad();
  const old = [
    ...(await byNomadNode(pass, [...groupOf(roll).outdated].slice(0, MAX_COMPARED))).keys(),
  ];
  const [fresh, sample] = await Promise.all([byNomadNode(pass, ids), sampleOf(old, pass)]);
  const [hosts, allocations] = await Promise.all([
    nomad.hosts([...fresh.keys(), ...sample]),
    Promise.all(sample.map((id) => nomad.allocations(id))),
  ]);
  const hostOf = new Map(hosts.map((host) => [idOf(host), host]));
  const oldHosts = sample.flatMap((id) => hostOf.get(id) ?? []);
  const replicas = sample.flatMap((id, index): OldReplica[] => {
    const origin = hostOf.get(id);
    const services = (allocations[index] ?? []).filter(
      (each) => each.jobType === "service" && isLive(each) && !acceptsDowntime([roll.asked], each),
    );
    return origin ? services.map(({ name, outline }) => ({ name, group: outline, origin })) : [];
  });
  const readOthers = async (): Promise<Host[]> => {
    const pools = new Set(replicas.map(({ group }) => group.nodePool));
    const listed = (await Promise.all([...pools].map((pool) => nomad.pool(pool)))).flat();
    const others = listed.filter(({ id, status }) => status === "ready" && !old.includes(id));
    return nomad.hosts([...new Set(others.map(({ id }) => id))].slice(0, MAX_HOSTS));
  };
  let otherHosts: Promise<Host[]> | undefined;
  const check = async (replica: OldReplica, host: Host): Promise<UnfitService | []> => {
    const why = whyImageUnfit(replica, host, oldHosts, policy);
    if (!why) return [];
    const lack = whyImageUnfit(withoutRole(replica), host, oldHosts, policy);
    if (!lack) {
      otherHosts ??= readOthers();
      if ((await otherHosts).some((other) => couldRun(replica, other, policy))) return [];
    }
    const { group } = replica;
    return {
      job: jobName(group),
      why: `${jobName(group)} (${lack ?? why})`,
      isBoundElsewhere: isBoundElsewhere(group, host),
    };
  };
  return Promise.all(
    ids.map(async (id) => {
      const [nomadNodeId] = [...fresh].find(([, node]) => node.id === id) ?? [];
      const host = hostOf.get(nomadNodeId);
      const all = host ? (await Promise.all(replicas.map((each) => check(each, host)))).flat() : [];
      return [...new Map(all.map((each) => [each.why, each])).values()];
    }),
  );
}

/** In a large group, the nodes come first that run a service which no earlier node runs. */
async function sampleOf(
  old: readonly NomadNodeId[],
  { ports }: RunPass,
): Promise<readonly NomadNodeId[]> {
  if (old.length <= MAX_SAMPLED) return old;
  const services = await (await ports.nomad()).servicesByNode(old);
  const seen = new Set<string>();
  const covering = old.filter((id) => {
    const { size } = seen;
    for (const each of services.get(id) ?? []) seen.add(each);
    return seen.size > size;
  });
  return [...new Set([...covering, ...old])].slice(0, MAX_SAMPLED);
}
