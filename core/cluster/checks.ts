import { limitedTo } from "../engine/ports/deadline.ts";
import { type Clock, PortError } from "../engine/ports/index.ts";
import type { Allocation, Consul, Nomad } from "./ports/cluster.ts";
import type { JobRef, TaskGroup } from "./ports/workloads.ts";
import { type GroupRef, isSameGroup } from "./services.ts";

// Nomad judges a replica's health only once, at its start. This file reads the current results of the health checks.

/** A running replica whose task group has health checks. */
export interface CheckedReplica extends GroupRef {
  readonly id: string;
  readonly nodeId: string;
  readonly checkedBy: NonNullable<TaskGroup["checkedBy"]>;
  /** Nomad has marked the replica unhealthy. */
  readonly isUnhealthy: boolean;
}

/** A check that has not run yet counts as `failing`, because the service's clients treat it that way too. */
export type CheckState =
  | { readonly kind: "passing" | "failing" }
  | { readonly kind: "unknown"; readonly why: string };

export interface CurrentChecks extends CheckedReplica {
  readonly checks: CheckState;
}

export interface CheckPorts {
  readonly nomad: Pick<Nomad, "passesChecks">;
  readonly consul?: Pick<Consul, "serviceChecks"> | undefined;
  readonly clock: Clock;
}

/** Consul answers for all replicas at once. For Nomad's checks each replica costs a request to its client. */
const MAX_REQUESTS = 60;
const MAX_CONCURRENT_REQUESTS = 6;
const READ_SECONDS = 6;

/**
 * Reads the checks of these replicas, in order, within six seconds. Throws no `PortError`: a replica whose checks failed to
 * load, or were not reached in time, is `unknown`.
 */
export function readCurrentChecks(
  ports: CheckPorts,
  replicas: readonly CheckedReplica[],
): Promise<CurrentChecks[]> {
  return read(ports, replicas, (readFromNomad) => readFromNomad(replicas));
}

/** Sampling visits every node within this time. */
const ROUND_MINUTES = 20;
const MIN_SAMPLES = 4;

/**
 * Samples the checks of a whole cluster, once a minute. Reads all Consul checks. For Nomad checks, reads one replica on each
 * of a few nodes in rotation, and likewise samples the replicas that Nomad has marked unhealthy. If a replica fails, also
 * reads the other replicas of its node and of its task group. All remaining replicas are `unknown`.
 */
export function sampleCurrentChecks(
  ports: CheckPorts,
  replicas: readonly CheckedReplica[],
): Promise<CurrentChecks[]> {
  const minute = Math.floor(ports.clock.now().getTime() / 60_000);
  const inNomad = replicas.filter(({ checkedBy }) => checkedBy === "nomad");
  const unhealthy = inNomad.filter(({ isUnhealthy }) => isUnhealthy);
  return read(ports, replicas, async (readFromNomad) => {
    const failing = await readFromNomad([
      ...sampleRoundRobin(inNomad, minute),
      ...sampleRoundRobin(unhealthy, minute),
    ]);
    await readFromNomad([
      ...inNomad.filter((each) => failing.some(({ nodeId }) => nodeId === each.nodeId)),
      ...inNomad.filter((each) => failing.some((other) => isSameGroup(other, each))),
    ]);
  });
}

/** This minute's sample: round-robin over the nodes, and over each node's replicas. */
function sampleRoundRobin(replicas: readonly CheckedReplica[], minute: number): CheckedReplica[] {
  const nodes = [...Map.groupBy(replicas, ({ nodeId }) => nodeId)]
    .sort(([a], [b]) => a.localeCompare(b))
    .map(([, onNode]) => onNode);
  const length = Math.max(MIN_SAMPLES, Math.ceil(nodes.length / ROUND_MINUTES));
  return Array.from({ length }, (_, index) => minute * length + index).flatMap((turn) => {
    const onNode = nodes[turn % nodes.length] ?? [];
    return onNode[Math.floor(turn / nodes.length) % onNode.length] ?? [];
  });
}

/** Reads the checks that Nomad runs for these replicas, each at most once. @returns those that fail. */
type ReadNomadChecks = (replicas: readonly CheckedReplica[]) => Promise<CheckedReplica[]>;

/** Reads the checks of all replicas that Consul checks. `choose` decides for which replicas Nomad's checks are read. */
async function read(
  { nomad, consul, clock }: CheckPorts,
  replicas: readonly CheckedReplica[],
  choose: (readFromNomad: ReadNomadChecks) => Promise<unknown>,
): Promise<CurrentChecks[]> {
  const states = new Map<string, CheckState>();
  /** The nodes whose client did not respond. They are skipped, because each further request would time out too. */
  const unreachable = new Map<string, CheckState>();
  let requests = 0;

  async function readFromClient(replica: CheckedReplica): Promise<void> {
    const { id, nodeId } = replica;
    if (states.has(id) || unreachable.has(nodeId) || requests++ >= MAX_REQUESTS) return;
    states.set(id, NOT_READ);
    try {
      states.set(id, stateOf(await nomad.passesChecks(replica, id)));
    } catch (error) {
      states.delete(id);
      unreachable.set(nodeId, unknownFromError(error));
    }
  }

  const readNomadChecks: ReadNomadChecks = async (some) => {
    const queue = some.filter(({ checkedBy }) => checkedBy === "nomad").values();
    const worker = async (): Promise<void> => {
      for (const replica of queue) await readFromClient(replica);
    };
    await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, worker));
    return some.filter(({ id }) => states.get(id)?.kind === "failing");
  };

  async function readConsulChecks(): Promise<void> {
    const inConsul = replicas.filter(({ checkedBy }) => checkedBy === "consul");
    if (inConsul.length === 0) return;
    const response = consul ? await consul.serviceChecks().catch(unknownFromError) : NO_CONSUL;
    for (const { id } of inConsul)
      states.set(id, "kind" in response ? response : stateOf(response.get(id)));
  }

  await limitedTo(READ_SECONDS, clock, () =>
    Promise.all([readConsulChecks(), choose(readNomadChecks)]),
  );
  return replicas.map((each) => ({
    ...each,
    checks: states.get(each.id) ?? unreachable.get(each.nodeId) ?? NOT_READ,
  }));
}

const NOT_READ: CheckState = {
  kind: "unknown",
  why: "the allocation's health checks were not read: Drover limits the time and requests per pass",
};
const NO_CONSUL: CheckState = { kind: "unknown", why: "Drover's configuration has no Consul" };

function stateOf(passes: boolean | undefined): CheckState {
  if (passes === undefined) return { kind: "unknown", why: "its health checks have no results" };
  return { kind: passes ? "passing" : "failing" };
}

function unknownFromError(error: unknown): CheckState {
  if (error instanceof PortError) return { kind: "unknown", why: error.message };
  throw error;
}

/** The running replicas with checks among a node's allocations. */
export function checkedOn(nodeId: string, allocations: readonly Allocation[]): CheckedReplica[] {
  return allocations.flatMap((each) => {
    const { id, namespace, jobId, group, outline, isUnhealthy = false } = each;
    const { checkedBy } = outline;
    const runs = each.desiredStatus === "run" && each.clientStatus === "running";
    return runs && checkedBy ? { id, namespace, jobId, group, nodeId, checkedBy, isUnhealthy } : [];
  });
}

/** The running replicas with checks of a job, on all nodes. @throws {PortError} if the job can't be read. */
export async function readCheckedOf(
  nomad: Pick<Nomad, "job" | "copies">,
  { namespace, jobId }: JobRef,
): Promise<CheckedReplica[]> {
  const ref = { namespace, jobId };
  const [job, replicas] = await Promise.all([nomad.job(ref), nomad.copies(ref)]);
  return replicas.flatMap(({ id, group, nodeId, isPending, healthy }) => {
    const checkedBy = job?.groups.find(({ name }) => name === group)?.checkedBy;
    if (isPending || !checkedBy) return [];
    return { ...ref, id, group, nodeId, checkedBy, isUnhealthy: healthy === false };
  });
}
