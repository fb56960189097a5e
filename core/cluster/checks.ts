import { PortError } from "../engine/ports/index.ts";
import type { Consul, Nomad, ServiceChecks } from "./ports/cluster.ts";
import type { JobRef, TaskGroup } from "./ports/workloads.ts";
import { type CheckState, errorOf } from "./replicas.ts";

// The only reader of the current results of health checks. Each caller chooses its replicas, and passes its limit.

/** A running replica whose task group has health checks. */
export interface CheckedReplica extends JobRef {
  readonly group: string;
  readonly id: string;
  readonly nodeId: string;
  readonly checkedBy: NonNullable<TaskGroup["checkedBy"]>;
  readonly readinessChecks: TaskGroup["readinessChecks"];
}

export interface CheckSources<Replica> {
  readonly nomad: Pick<Nomad, "passesChecks">;
  /** Whether the replica's checks in Consul pass: `consulByNode` or `consulAtOnce`. Undefined if there are no results. */
  readonly consul: (replica: Replica) => Promise<boolean | undefined>;
}

/** For Nomad's checks each replica costs a request to its client. The replicas beyond the limit are `not-sampled`. */
export interface CheckLimit {
  readonly requests: number;
  readonly concurrency: number;
  /** No further request begins once this holds. */
  readonly isLate?: () => boolean;
}

export interface CheckReader<Replica> {
  /** Reads the checks of these replicas in order, each at most once. Throws no `PortError`. @returns the failing replicas. */
  read(replicas: readonly Replica[]): Promise<Replica[]>;
  stateOf(replica: Replica): CheckState;
}

export const NOT_SAMPLED: CheckState = { kind: "unknown", cause: "not-sampled" };

/** Opens a reader for one pass. All of its reads share the limit. */
export function openChecks<Replica extends CheckedReplica>(
  { nomad, consul }: CheckSources<Replica>,
  limit: CheckLimit,
): CheckReader<Replica> {
  const states = new Map<string, CheckState>();
  /** The nodes whose client did not respond. They are skipped, because each further request would time out too. */
  const unreachable = new Map<string, CheckState>();
  let requests = 0;

  async function readFromClient(replica: Replica): Promise<void> {
    const { id, nodeId } = replica;
    if (states.has(id) || unreachable.has(nodeId)) return;
    if (requests++ >= limit.requests || limit.isLate?.()) return;
    states.set(id, NOT_SAMPLED);
    const state = await nomad.passesChecks(replica, id).then(checkStateOf, unreadFrom);
    states.set(id, state);
    if (errorOf(state) !== undefined) unreachable.set(nodeId, state);
  }

  async function readFromConsul(replica: Replica): Promise<void> {
    states.set(replica.id, await consul(replica).then(checkStateOf, unreadFrom));
  }

  return {
    async read(replicas) {
      const by = Object.groupBy(
        replicas,
        ({ checkedBy }): CheckedReplica["checkedBy"] => checkedBy,
      );
      const queue = (by.nomad ?? []).values();
      const worker = async (): Promise<void> => {
        for (const replica of queue) await readFromClient(replica);
      };
      await Promise.all([
        ...(by.consul ?? []).map(readFromConsul),
        ...Array.from({ length: limit.concurrency }, worker),
      ]);
      return replicas.filter(({ id }) => states.get(id)?.kind === "failing");
    },
    stateOf: ({ id, nodeId }) => states.get(id) ?? unreachable.get(nodeId) ?? NOT_SAMPLED,
  };
}

function checkStateOf(passes: boolean | undefined): CheckState {
  if (passes === undefined) return { kind: "unknown", cause: "no-results" };
  return { kind: passes ? "passing" : "failing" };
}

function unreadFrom(error: unknown): CheckState {
  if (error instanceof PortError) return { kind: "unknown", cause: "error", why: error.message };
  throw error;
}

/** Asks Consul about each replica's node. That suits a few replicas of a large cluster. */
export function consulByNode(
  consul: Pick<Consul, "checks"> | undefined,
): CheckSources<CheckedReplica & { readonly nodeName: string }>["consul"] {
  return async ({ id, nodeName, readinessChecks }) => {
    const checks = (await consul?.checks(nodeName)) ?? [];
    // Nomad puts the allocation's id into its service ids. A failing node check hides all services on the node.
    const relevant = checks.filter(
      ({ serviceId, name }) =>
        !serviceId || (serviceId.includes(id) && !readinessChecks?.includes(name)),
    );
    if (relevant.some(({ status }) => status !== "passing" && status !== "warning")) return false;
    return relevant.some(({ serviceId }) => serviceId) || undefined;
  };
}

/** Lists Consul's checks. Undefined if there is no Consul to ask. */
export type ConsulChecks = () => Promise<ServiceChecks | undefined> | undefined;

/** Asks Consul about all replicas with one request, when the first of them is read. */
export function consulAtOnce(
  list: ConsulChecks | undefined,
): CheckSources<CheckedReplica>["consul"] {
  let response: ReturnType<ConsulChecks>;
  return async ({ id, readinessChecks = [] }) => {
    response ??= list?.();
    const { failing, isFiltered } = (await response) ?? {};
    if (!isFiltered || failing?.has(id))
      return failing?.get(id)?.every((name) => readinessChecks.includes(name));
    throw new PortError(
      "consul",
      "denied",
      "Consul leaves checks out: the token needs to read all nodes and services",
    );
  };
}
