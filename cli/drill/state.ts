import { listGroups } from "../../core/clients/aws/auto-scaling.ts";
import { readScalingGroup } from "../../core/clients/aws/scaling-group.ts";
import { listServiceChecks } from "../../core/clients/consul/service-checks.ts";
import { TransportError } from "../../core/clients/http/transport.ts";
import { createClusterReader } from "../../core/clients/nomad/cluster.ts";
import { readRaft } from "../../core/clients/raft.ts";
import {
  identityOf,
  indexHosts,
  instanceOf,
  nodesByInstance,
} from "../../core/cluster/identity.ts";
import { groupName } from "../../core/cluster/job-names.ts";
import type { ClusterNode } from "../../core/cluster/picture.ts";
import type { GroupMember, ScalingGroup } from "../../core/cluster/ports/aws.ts";
import type { RaftPeer } from "../../core/cluster/ports/servers.ts";
import { serversGroup } from "../../core/contracts/config/cluster.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { isFullyHealthy, type ServiceRow } from "../../core/contracts/stored/services.ts";
import type { Product } from "../../core/contracts/stored/snapshots.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { explain } from "../../views/errors.ts";
import { namesOf } from "../../views/group-names.ts";
import { type ConsulView, readConsul } from "../../views/sources/nodes.ts";
import { ok, type Result, wrong } from "../doctor/finding.ts";
import { readInstancesOf } from "../instances.ts";
import { REAL } from "../servers.ts";
import { openThroughServer } from "../verify/connection.ts";
import { type Drill, isDrillJob, secondsSince } from "./drill.ts";
import { isBrokenSample } from "./local.ts";

/** How often the whole cluster is read, and so the precision of the printed times. */
export const POLL_SECONDS = 5;

/** The cluster as AWS, Nomad, Consul and Vault describe it. Nothing in it comes from Drover's functions. */
export interface State {
  readonly groups: readonly ScalingGroup[];
  readonly members: readonly Member[];
  readonly nodes: readonly ClusterNode[];
  /** Undefined in a cluster without Consul. */
  readonly agents: readonly ConsulView[] | undefined;
  readonly rafts: ReadonlyMap<Product, readonly RaftPeer[]>;
  readonly services: readonly ServiceRow[];
}

export interface Member extends GroupMember {
  readonly group: ScalingGroup;
  readonly isServer: boolean;
  readonly node: ClusterNode | undefined;
}

/** What the result says once no fault of a kind is left. */
const RECOVERED = {
  replicas: "all replicas were healthy",
  instances: "all instances were in service",
  voters: "all servers voted",
  remains: "the old node was deregistered",
} as const;

/** A way in which the cluster is not healthy. */
export interface Fault {
  readonly kind: keyof typeof RECOVERED;
  readonly text: string;
  /** The instance that has failed, or is not in service. */
  readonly instance?: string;
}

/** Reads the cluster. If a tunnel has broken, it opens new ones for the next attempt. @throws {PortError} */
export async function readState(run: Drill): Promise<State> {
  try {
    return await readSources(run);
  } catch (error) {
    const tell = (cause: Error): void => run.showProgress(explain(cause));
    tell(error as Error);
    if (run.tunnelServer && (error as Error).cause instanceof TransportError)
      await openThroughServer(run, ["consul", "vault"]).catch(tell);
    throw error;
  }
}

async function readSources(run: Drill): Promise<State> {
  const { config } = run;
  const [nomad, consul] = [run.api("nomad"), config.consul && run.api("consul")];
  const products: Product[] = config.cluster ? ["nomad", "consul", "vault"] : ["nomad"];
  const consulChecks = consul && (() => listServiceChecks(consul));
  const [described, nodes, agents, rafts, { services }] = await Promise.all([
    listGroups(run.autoScaling, namesOf(config)),
    createClusterReader(nomad, run.nodeCache).nodes(new Set(["all"]), true),
    consul && readConsul(consul),
    Promise.all(products.map(async (each) => [each, await readRaft(each, run.api(each))] as const)),
    run.listServices(nomad, { groups: config.groups, now: REAL.now(), consulChecks }),
  ]);
  const groups = described.map(readScalingGroup);
  const instances = await readInstancesOf(
    groups.flatMap(({ members }) => members),
    run.ec2,
  );
  const byInstance = nodesByInstance(
    nodes
      .toSorted((a, b) => b.index - a.index)
      .map((node) => ({ ...identityOf(node, node), node })),
    indexHosts(instances),
  );
  const members = groups.flatMap((group) =>
    group.members.map((member) => ({
      ...member,
      group,
      isServer: Boolean(config.cluster) && group.name === serversGroup(config),
      node: byInstance.get(member.instanceId)?.[0]?.node,
    })),
  );
  return { groups, members, nodes, agents, rafts: new Map(rafts), services };
}

/** What keeps the cluster from being healthy. The same rule admits a drill, and ends it. */
export function faultsOf(run: Drill, state: State): Fault[] {
  const faults = state.members.flatMap((member) => faultOfMember(member, state) ?? []);
  for (const { name, members, desiredCapacity } of state.groups) {
    if (members.length >= desiredCapacity) continue;
    faults.push({
      kind: "instances",
      text: `${name} has ${members.length} of ${desiredCapacity} instances`,
    });
  }
  const servers = state.members.flatMap(({ isServer, instanceId }) => (isServer ? instanceId : []));
  for (const [product, peers] of state.rafts) {
    const listed = peers.map(({ name, address }) => name || address);
    for (const instance of new Set([...servers, ...listed])) {
      if (peers.some(({ name, voter, healthy }) => name === instance && voter && healthy)) continue;
      faults.push({ kind: "voters", instance, text: `${instance} is no healthy ${product} voter` });
    }
  }
  for (const row of state.services) {
    const mayBeDown = row.mayBeDown || (run.options.isSimulated && isBrokenSample(row));
    const isExempt = isDrillJob(row) ? row.jobId !== run.id : mayBeDown;
    if (isExempt || isFullyHealthy(row)) continue;
    const text = `${groupName({ ...row, name: row.group })} has ${row.healthy} of ${row.desired} healthy replicas`;
    faults.push({ kind: "replicas", text });
  }
  return faults;
}

function faultOfMember(member: Member, state: State): Fault | undefined {
  const { instanceId: instance, node } = member;
  const fault = (what: string): Fault => ({
    kind: "instances",
    instance,
    text: `${instance} is ${what}`,
  });
  if (!isInService(member)) return fault(member.lifecycleState);
  if (!member.healthy) return fault("unhealthy in Auto Scaling");
  if (member.isServer) return undefined;
  if (node?.status !== "ready") return fault(`${node?.status ?? "missing"} in Nomad`);
  if (node.draining) return fault("draining");
  if (agentOf(member, state)?.health === "critical") return fault("critical in Consul");
  return node.eligible ? undefined : { kind: "instances", text: `${instance} is cordoned` };
}

function agentOf({ instanceId, node }: Member, { agents }: State): ConsulView | undefined {
  return agents?.find(
    ({ name, meta }) =>
      name === node?.name || instanceOf({ name, instanceId: meta.instance_id }) === instanceId,
  );
}

export function hasMember({ members }: State, instance: string | undefined): boolean {
  return members.some(({ instanceId }) => instanceId === instance);
}

/**
 * Waits until the cluster is healthy again, and nothing is left of the instances that have ended since `before`.
 * @param victim has to be replaced. Right after a fault the cluster still looks healthy.
 * @returns how long each part of the recovery took from `faultAt`, or what is still missing.
 */
export function awaitRecovery(
  run: Drill,
  before: State,
  victim?: Member,
  faultAt = REAL.now(),
): Promise<Result> {
  const seconds = new Map<Fault["kind"], number>();
  let previous: readonly Fault[] = [];
  const poll = async (): Promise<Result> => {
    const state = await readState(run);
    const faults = [...faultsOf(run, state), ...remainsOf(before, state)];
    if (victim && !isReplaced(victim, before, state))
      faults.push({ kind: "instances", text: `${victim.instanceId} has not been replaced` });
    const elapsed = secondsSince(faultAt);
    for (const { kind } of previous) seconds.set(kind, elapsed);
    previous = faults;
    if (faults.length === 0) {
      const times = [...seconds]
        .sort(([, a], [, b]) => a - b)
        .map(([kind, after]) => `${RECOVERED[kind]} after ${after} s`);
      return ok(times.join(", ") || `the cluster was healthy after ${elapsed} s`);
    }
    const text = listed(
      faults.map((each) => each.text),
      "; ",
    );
    run.showProgress(text);
    return wrong(`the cluster has not recovered after ${elapsed} s: ${text}`, "drover status");
  };
  return run.until(poll, run.withinSeconds - secondsSince(faultAt), POLL_SECONDS);
}

/** The replacement needs a Consul agent if the victim had one. */
function isReplaced(victim: Member, before: State, state: State): boolean {
  const isNew = (member: Member): boolean =>
    member.group.name === victim.group.name &&
    !hasMember(before, member.instanceId) &&
    Boolean(agentOf(member, state) || !agentOf(victim, before));
  return !hasMember(state, victim.instanceId) && state.members.some(isNew);
}

function remainsOf(before: State, state: State): Fault[] {
  const ended = before.members.filter(({ instanceId }) => !hasMember(state, instanceId));
  const peers = [...state.rafts.values()].flat();
  return ended.flatMap((member) => {
    const places = [
      state.nodes.some(({ id }) => id === member.node?.id) && "Nomad",
      !member.isServer && agentOf(member, state) && "Consul",
      peers.some(({ name }) => name === member.instanceId) && "Raft",
    ].filter(Boolean);
    const text = `${member.instanceId} is still in ${places.join(" and ")}`;
    return places.length > 0 ? { kind: "remains", text } : [];
  });
}
