import * as z from "zod";
import { isLive } from "../../cluster/services.ts";
import type { Group } from "../../contracts/config/groups.ts";
import { NodeId, NomadNodeId } from "../../contracts/ids.ts";
import type { ServiceList } from "../../contracts/services.ts";
import type { Host, PlacedAllocation } from "../../engine/ports/hosts.ts";
import { PortError } from "../../engine/ports/index.ts";
import type {
  InventoryAllocation,
  InventoryGroup,
  InventoryNode,
} from "../../engine/ports/inventory.ts";
import type { Job, JobRef } from "../../engine/ports/workloads.ts";
import { overviewOf } from "../../nodes/overview.ts";
import { chunksOf } from "../aws/sdk.ts";
import type { ApiHttp } from "../http/api.ts";
import { findHiddenNamespaces } from "./access.ts";
import { JobType } from "./allocations.ts";
import { HostBody, hostOf, allocationOf as placedOf } from "./hosts.ts";
import { createReader, listAll, READS_AT_ONCE } from "./lists.ts";
import { INSTANCE_ID_ATTRIBUTE, INSTANCE_ID_META, listPages, ZONE_ATTRIBUTE } from "./nodes.ts";
import { entriesOf } from "./task-groups.ts";
import { summarize, WithTasks } from "./task-states.ts";
import { createWorkloads, Failure } from "./workloads.ts";

export interface ServicesQuery {
  /** The configured groups, for their disruption policies. */
  readonly groups: readonly Group[];
  readonly now: Date;
  /** Whether the checks that Consul runs pass, by the id of the allocation. @default they are not read */
  readonly consulChecks?: ReadonlyMap<string, boolean> | undefined;
  /** Ends the reading with its reason. What was read is kept for the next call. */
  readonly signal?: AbortSignal;
}

/**
 * Makes a reader of all services of a cluster. It needs `read-job` and `node:read`, and finds jobs by their allocations,
 * blocked evaluations and deployments. A job or a node is read again only after it has changed.
 */
export function createServicesReader(): (
  http: ApiHttp,
  query: ServicesQuery,
) => Promise<ServiceList> {
  const readJobs = createReader<Seen, Job | undefined>(jobKey);
  const readHosts = createReader<Stub, Host | undefined>(nodeKey);

  return async (http, query) => {
    const { now, signal } = query;
    const [{ jobs: seen, placed }, stubs, hidden] = await Promise.all([
      listJobs(http, signal),
      listAll(http, "/v1/nodes", {}, Stub),
      findHiddenNamespaces(http),
    ]);
    const workloads = createWorkloads(http);
    const jobs = await readJobs(seen, ({ namespace, jobId }) => {
      signal?.throwIfAborted();
      return workloads.job({ namespace, jobId });
    });
    const hosts = await readHosts(stubs, async ({ ID: id }) => {
      signal?.throwIfAborted();
      const node = await http.read({ method: "GET", path: `/v1/node/${id}` }, HostBody);
      return node && hostOf(node.value, []);
    });
    const nodes = stubs.flatMap((stub) => {
      const host = hosts.get(nodeKey(stub));
      return host ? nodeOf(stub, { ...host, allocations: placed.get(stub.ID) ?? [] }) : [];
    });
    const groups = seen.flatMap((each) => groupsOf(each, jobs.get(jobKey(each))));
    await addChecks(http, groups, query);
    return { ...overviewOf({ at: now, nodes, groups }, query.groups), hidden };
  };
}

/** What the lists say about a job. */
interface Seen extends JobRef {
  type: z.infer<typeof JobType>;
  readonly allocations: Omit<InventoryAllocation, "outline">[];
  evaluation?: z.infer<typeof Evaluation>;
  deployment?: z.infer<typeof Deployment>;
}

/** A new version of a job changes its allocations, or makes an evaluation or a deployment. */
function jobKey({ namespace, jobId, allocations, evaluation, deployment }: Seen): string {
  const changed = allocations.reduce((max, { changedAt }) => Math.max(max, changedAt.getTime()), 0);
  return `${namespace} ${changed} ${evaluation?.ID} ${deployment?.ModifyIndex} ${jobId}`;
}

const ALLOCATIONS = {
  namespace: "*",
  resources: "true",
  // Batch jobs only count for the capacity that they take.
  filter: 'Job.Type matches "^(service|system)$" or ClientStatus matches "^(pending|running)$"',
};

/** @returns the service and system jobs, and what runs on each node. */
async function listJobs(
  http: ApiHttp,
  signal: AbortSignal | undefined,
): Promise<{ jobs: Seen[]; placed: Map<string, PlacedAllocation[]> }> {
  const jobs = new Map<string, Seen>();
  const jobOf = (of: { Namespace: string; JobID: string }, type?: Seen["type"]): Seen => {
    const key = `${of.Namespace} ${of.JobID}`;
    const known = jobs.get(key);
    if (known) return type && type !== known.type ? Object.assign(known, { type }) : known;
    const job = { namespace: of.Namespace, jobId: of.JobID, allocations: [] };
    jobs.set(key, { ...job, type: type ?? "service" });
    return jobOf(of);
  };
  const placed = new Map<string, PlacedAllocation[]>();
  const [evaluations, deployments] = await Promise.all([
    listAll(http, "/v1/evaluations", { namespace: "*", status: "blocked" }, Evaluation),
    listAll(http, "/v1/deployments", { namespace: "*" }, Deployment),
  ]);
  // Page by page: the task events are most of an answer, and are not kept.
  for await (const page of listPages(http, "/v1/allocations", WithTasks, 200, ALLOCATIONS)) {
    signal?.throwIfAborted();
    for (const body of page) {
      jobOf(body, body.JobType).allocations.push(summarize(body));
      if (body.ClientStatus !== "pending" && body.ClientStatus !== "running") continue;
      if (!placed.has(body.NodeID)) placed.set(body.NodeID, []);
      placed.get(body.NodeID)?.push(placedOf(body));
    }
  }
  for (const each of evaluations) jobOf(each, each.Type).evaluation = each;
  for (const each of deployments.sort((a, b) => a.CreateIndex - b.CreateIndex)) {
    jobOf(each).deployment = each;
  }
  return { jobs: [...jobs.values()].filter(({ type }) => !type.endsWith("batch")), placed };
}

function groupsOf(seen: Seen, job: Job | undefined): InventoryGroup[] {
  if (!job) return [];
  const { type, evaluation, deployment } = seen;
  const byGroup = Map.groupBy(seen.allocations, ({ group }) => group);
  return job.groups.map((group) => ({
    group,
    type,
    job,
    allocations: (byGroup.get(group.name) ?? []).map((each) =>
      Object.assign(each, { outline: group }),
    ),
    unplaced: evaluation?.FailedTGAllocs.find(([name]) => name === group.name)?.[1],
    stuck: deployment?.JobVersion === job.version ? whyStuck(deployment, group.name) : undefined,
  }));
}

function whyStuck(deployment: z.infer<typeof Deployment>, group: string): string | undefined {
  const { Status, StatusDescription, JobVersion, TaskGroups } = deployment;
  const state = TaskGroups.find(([name]) => name === group)?.[1];
  if (!state) return undefined;
  const it = `the deployment of version ${JobVersion}`;
  if (Status === "failed") return `${it} has failed (${StatusDescription})`;
  if (Status === "paused") return `${it} is paused`;
  if (Status !== "running") return undefined;
  if (state.UnhealthyAllocs > 0) return `${it} has unhealthy allocations`;
  const { DesiredCanaries, HealthyAllocs, Promoted, AutoPromote } = state;
  const isReady = DesiredCanaries > 0 && HealthyAllocs >= DesiredCanaries;
  return isReady && !Promoted && !AutoPromote ? `${it} awaits nomad job promote` : undefined;
}

/** Only an allocation's client knows the checks that Nomad runs, so each costs a request. */
const MAX_CHECKED = 200;
/** A silent client takes two seconds to time out. */
const CHECKS_MILLISECONDS = 4_000;

/** Reads the first replica of every group, then the second, and so on up to the limits. */
async function addChecks(
  http: ApiHttp,
  groups: readonly InventoryGroup[],
  { consulChecks, signal }: ServicesQuery,
): Promise<void> {
  const startedOf = (provider: "nomad" | "consul") =>
    groups
      .filter(({ group }) => group.checkedBy === provider)
      .flatMap(({ allocations }) => [
        ...allocations.filter((each) => isLive(each) && !each.isPending).entries(),
      ]);
  for (const [, each] of startedOf("consul")) each.passesChecks = consulChecks?.get(each.id);
  const sample = startedOf("nomad").sort(([a], [b]) => a - b);
  const { passesChecks } = createWorkloads(http);
  const end = performance.now() + CHECKS_MILLISECONDS;
  for (const some of chunksOf(sample.slice(0, MAX_CHECKED), READS_AT_ONCE)) {
    if (signal?.aborted || performance.now() > end) return;
    const reads = some.map(async ([, each]) => {
      each.passesChecks = await passesChecks(each, each.id).catch(ifUnanswered);
    });
    await Promise.all(reads);
  }
}

/** For `catch`, where one client that does not answer must not hide the others. */
export function ifUnanswered(error: unknown): undefined {
  if (error instanceof PortError) return undefined;
  throw error;
}

const Stub = z.object({
  ID: NomadNodeId,
  Name: z.string(),
  Status: z.string(),
  SchedulingEligibility: z.string(),
  Drain: z.boolean(),
  NodePool: z.string().default("default"),
  ModifyIndex: z.number().default(0),
});
type Stub = z.infer<typeof Stub>;

/** The index also changes with the health of a driver. */
function nodeKey({ ID, ModifyIndex }: Stub): string {
  return `${ID} ${ModifyIndex}`;
}

function nodeOf(stub: Stub, host: Host): InventoryNode {
  const { ID: id, Name: name, Status: status, Drain: draining, NodePool: nodePool } = stub;
  const eligible = stub.SchedulingEligibility === "eligible";
  const { properties } = host;
  const instanceId = [
    name,
    properties.get(`attr.${INSTANCE_ID_ATTRIBUTE}`),
    properties.get(`meta.${INSTANCE_ID_META}`),
  ].find((each) => NodeId.safeParse(each).success);
  const scheduling = draining ? "draining" : "ineligible";
  return {
    ...host,
    id,
    state: status !== "ready" || eligible ? status : scheduling,
    nodePool,
    zone: properties.get(`attr.${ZONE_ATTRIBUTE}`),
    instanceId,
  };
}

const Evaluation = z.object({
  ID: z.string(),
  Namespace: z.string(),
  JobID: z.string(),
  Type: JobType.catch("batch"),
  FailedTGAllocs: entriesOf(Failure),
});

const Count = z.number().default(0);
const Flag = z.boolean().default(false);

const Deployment = z.object({
  Namespace: z.string(),
  JobID: z.string(),
  JobVersion: z.number(),
  Status: z.string(),
  StatusDescription: z.string().default(""),
  CreateIndex: z.number(),
  ModifyIndex: z.number(),
  TaskGroups: entriesOf(
    z.object({
      DesiredCanaries: Count,
      HealthyAllocs: Count,
      UnhealthyAllocs: Count,
      Promoted: Flag,
      AutoPromote: Flag,
    }),
  ),
});
