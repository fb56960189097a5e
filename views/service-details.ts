import { readNodeRecords } from "../core/clients/aws/records.ts";
import type { ApiHttp } from "../core/clients/http/api.ts";
import {
  type JobAllocation,
  type JobEvent,
  readJobAllocations,
  readReservations,
  readVitals,
  type Vitals,
} from "../core/clients/nomad/job-details.ts";
import { jobName } from "../core/cluster/job-names.ts";
import { NodeId } from "../core/contracts/ids.ts";
import type { NodeItem } from "../core/contracts/stored/node-item.ts";
import type { ServiceRow } from "../core/contracts/stored/services.ts";
import { oneLine } from "../core/contracts/util/text.ts";
import { harmKindOf, statusOf } from "../core/nodes/status.ts";
import { readRuns, readUnfinished, type TableConnection } from "./sources/table.ts";

export type JobRef = Pick<ServiceRow, "namespace" | "jobId">;

/** What Nomad says about a job beyond its rows in the list of services. */
export interface JobDetails {
  /** Running allocations first, then the newest, up to a limit. */
  readonly allocations: readonly ShownAllocation[];
  /** All allocations, including those beyond the limit. */
  readonly all: readonly JobAllocation[];
  /** Oldest first. */
  readonly events: readonly JobEvent[];
}

export interface ShownAllocation extends Omit<JobAllocation, "events">, Partial<Vitals> {
  readonly reserved: Vitals["used"];
}

/** Each allocation that runs costs two requests to its client. */
const MAX_ALLOCATIONS = 20;
const MAX_ENDED = 3;
const MAX_EVENTS = 10;

export async function readJobDetails(http: ApiHttp, job: JobRef): Promise<JobDetails> {
  const [all, reservations] = await Promise.all([
    readJobAllocations(http, job),
    readReservations(http, job),
  ]);
  const running = all.filter(({ isRunning }) => isRunning).length;
  const shown = all.slice(0, Math.min(MAX_ALLOCATIONS, running + MAX_ENDED));
  const allocations = shown.map(async ({ events: _events, ...each }) => ({
    ...each,
    ...(each.status === "running" && (await readVitals(http, job, each.id))),
    reserved: reservations.get(each.group),
  }));
  const events = all
    .flatMap((each) => each.events)
    .sort((a, b) => a.at.getTime() - b.at.getTime())
    .slice(-MAX_EVENTS)
    .map((event) => ({ ...event, message: oneLine(event.message, 500) }));
  return { allocations: await Promise.all(allocations), all, events };
}

/**
 * The results of an allocation's health checks. Without any, the health that Nomad determined when the allocation
 * started.
 */
export function checksOf({ checks = [], healthy, status }: ShownAllocation): string {
  if (status !== "running") return "-";
  const failing = checks.filter((check) => check.status !== "success");
  if (failing.length > 0) return failing.map(({ name, status }) => `${name}: ${status}`).join(", ");
  if (checks.length > 0) return "passing";
  return healthy === undefined ? "starting" : `${healthy ? "healthy" : "unhealthy"} at start`;
}

/** Such as "12 / 100". */
export function usageOf({ used, reserved }: ShownAllocation, what: "cpu" | "memory"): string {
  return used ? `${used[what]} / ${reserved?.[what] ?? "?"}` : "-";
}

/** The job's page in Nomad's own UI. */
export function nomadLink(address: string | undefined, { namespace, jobId }: JobRef) {
  const origin = URL.parse(address ?? "")?.origin;
  return (
    origin && `${origin}/ui/jobs/${encodeURIComponent(jobId)}@${encodeURIComponent(namespace)}`
  );
}

/** Something that Drover did to a job, or waits to do. */
export interface JobAction {
  readonly at: Date;
  readonly node: string;
  readonly text: string;
}

const MAX_NODES = 200;
const MAX_ACTIONS = 10;

/**
 * Finds Drover's actions on a job in the records of these nodes: nodes with an operation in progress, nodes from which the
 * job's allocations have migrated, and nodes on which a run has restarted the job. A record has only its node's latest drain.
 * @returns the actions, oldest first.
 */
export async function readActions(
  connection: TableConnection,
  job: JobRef,
  allocations: readonly JobAllocation[],
): Promise<JobAction[]> {
  const [unfinished, runs] = await Promise.all([readUnfinished(connection), readRuns(connection)]);
  const restarted = runs
    .toReversed()
    .flatMap(({ nodes = [] }) => nodes)
    .filter(({ restarts }) => restarts?.some((each) => each.job === jobName(job)));
  const names = [
    ...allocations.filter(({ isMigrated }) => isMigrated).map(({ nodeName }) => nodeName),
    ...restarted.map(({ nodeId }) => nodeId),
  ];
  const ids = [...new Set(names)]
    .flatMap((name) => NodeId.safeParse(name).data ?? [])
    .filter((id) => !unfinished.some(({ nodeId }) => nodeId === id))
    .slice(0, MAX_NODES);
  const finished = await readNodeRecords(connection.documents, connection.table, ids);
  return [...unfinished, ...finished.values()]
    .flatMap((record) => (record === "unreadable" ? [] : [...actionsIn(record, job, allocations)]))
    .sort((a, b) => a.at.getTime() - b.at.getTime())
    .slice(-MAX_ACTIONS);
}

function* actionsIn(
  record: NodeItem,
  job: JobRef,
  allocations: readonly JobAllocation[],
): Iterable<JobAction> {
  const { nodeId: node, intents, waiting, finished, createdAt } = record;
  const { activity, started, surges, restarts, harm, blockers } = statusOf(record);
  const isThisJob = ({ namespace, jobId }: JobRef): boolean =>
    namespace === job.namespace && jobId === job.jobId;
  const namesThisJob = (each: { job: string }): boolean => each.job === jobName(job);
  const at = started?.at ?? createdAt;
  for (const { group } of surges.filter(isThisJob)) {
    yield { at, node, text: `Added a second replica of group ${group} for the drain.` };
  }
  const moved = allocations.filter(({ isMigrated, nodeName }) => isMigrated && nodeName === node);
  if (started?.isByDrover && moved.length > 0) {
    const ids = moved.map(({ id }) => id.slice(0, 8)).join(", ");
    yield { at, node, text: `Drained the node (${reasonsOf({ intents })}), which stopped ${ids}.` };
  }
  for (const { group, stoppedAt, gapSeconds } of restarts.filter(namesThisJob)) {
    const gap = gapSeconds === undefined ? "" : ` It was down for ${gapSeconds} s.`;
    yield { at: stoppedAt, node, text: `Restarted group ${group} on another node.${gap}` };
  }
  for (const kind of harm.filter(namesThisJob).map(harmKindOf)) {
    yield { at: finished?.at ?? at, node, text: `The drain harmed the job: ${kind}.` };
  }
  for (const { why } of activity === "none" ? [] : blockers.filter(isThisJob)) {
    yield { at: waiting?.since ?? at, node, text: `Waiting to drain the node: ${why}.` };
  }
}

/** Why Drover works on a node, such as `scale-in`. */
export function reasonsOf({ intents }: Pick<NodeItem, "intents">): string {
  return [...new Set(intents.map(({ reason }) => reason))].join(", ");
}
