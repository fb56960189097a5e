import { secondsBetween } from "../contracts/time.ts";
import type { Allocation } from "../engine/ports/cluster.ts";
import { PortError } from "../engine/ports/index.ts";
import type { Copy, Job, JobRef, TaskGroup } from "../engine/ports/workloads.ts";
import { shortId } from "./harm.ts";
import type { Pass } from "./pass.ts";

/** A task group as it runs now. */
export interface Service {
  readonly job: Job;
  readonly group: TaskGroup;
  readonly copies: readonly Copy[];
  /** The copies that take requests: started, promoted, and with passing checks. */
  readonly serving: readonly Copy[];
  /** Some checks could not be read, so Nomad's verdict from the copy's start had to do. */
  readonly hasUnreadChecks: boolean;
  /** The allocations for which it was read. */
  readonly own: readonly Allocation[];
}

type GroupRef = JobRef & { readonly group: string };

/** Reads the task groups of these allocations. Those of stopped jobs are left out. */
export async function readServices(
  pass: Pass,
  allocations: readonly Allocation[],
): Promise<Service[]> {
  const groups = Map.groupBy(allocations, ({ namespace, jobId, group }) =>
    JSON.stringify([namespace, jobId, group]),
  );
  const read = await Promise.all(
    [...groups.values()].map((own) => own[0] && readService(pass, own[0], own)),
  );
  return read.filter((service) => service !== undefined);
}

/** The checks of each copy cost a request. Of a larger service, this many are a sample. */
const MAX_CHECKED = 20;

/** @returns undefined when the job is stopped, or no longer has the group. */
export async function readService(
  pass: Pass,
  ref: GroupRef,
  own: readonly Allocation[] = [],
): Promise<Service | undefined> {
  const { nomad } = pass.ports;
  const [job, all] = await Promise.all([nomad.job(ref), nomad.copies(ref)]);
  const group = job?.groups.find(({ name }) => name === ref.group);
  if (!job || !group) return undefined;
  const copies = all.filter((copy) => copy.group === group.name);
  const isOwn = (copy: Copy): number => Number(own.some(({ name }) => name === copy.name));
  // Before 1.11 Nomad gives system jobs no verdict.
  const needsVerdict = own[0]?.jobType !== "system";
  const started = copies
    .filter(
      (copy) => !copy.isPending && !copy.isCanary && !(needsVerdict && copy.healthy === undefined),
    )
    .sort((a, b) => isOwn(b) - isOwn(a));
  const sample = group.checkedBy ? started.slice(0, MAX_CHECKED) : [];
  const passing = await Promise.all(sample.map((copy) => passesChecks(pass, group, copy)));
  const serving = started.filter((copy, index) => passing[index] ?? copy.healthy !== false);
  return { job, group, copies, serving, hasUnreadChecks: passing.includes(undefined), own };
}

async function passesChecks(
  { ports }: Pass,
  group: TaskGroup,
  { id, nodeName }: Copy,
): Promise<boolean | undefined> {
  try {
    if (group.checkedBy === "nomad") return await ports.nomad.passesChecks(group, id);
    const checks = (await ports.consul?.checks(nodeName)) ?? [];
    // Nomad puts the allocation's id into the ids of its services. A failing check of the node hides them all.
    const own = checks.filter(({ serviceId }) => !serviceId || serviceId.includes(id));
    if (own.some(({ status }) => status !== "passing" && status !== "warning")) return false;
    return own.some(({ serviceId }) => serviceId) || undefined;
  } catch (error) {
    if (error instanceof PortError) return undefined;
    throw error;
  }
}

/** How far the successor of an allocation that was told to stop has come. */
export interface Move {
  readonly from: Allocation;
  /** `without-disk`: it was placed late, or has ended before it came up. Nomad copies no disk to the next one then. */
  readonly state: "unplaced" | "without-disk" | "starting" | "unhealthy" | "arrived";
  /** Its disk migrates, and the successor does not have it yet. */
  readonly needsDisk: boolean;
}

/**
 * The short ids of the replacements that copies got while they were disconnected. Nomad never clears `nextId`: a copy
 * that was kept still names its replacement after a drain has stopped it and found no place for a successor.
 * Only a copy that has not been told to stop shows this, so callers keep the ids in `settled`.
 */
export function standInsOf({ record }: Pass, allocations: readonly Allocation[]): string[] {
  return allocations.flatMap(({ nextId, desiredStatus, clientStatus }) => {
    if (!nextId) return [];
    const id = shortId({ id: nextId });
    const isKept = desiredStatus === "run" && ["running", "unknown"].includes(clientStatus);
    return isKept || record.progress.settled?.includes(id) ? [id] : [];
  });
}

/** Finds the successors of service allocations. */
export async function readMoves(pass: Pass, stopped: readonly Allocation[]): Promise<Move[]> {
  const services = await readServices(pass, stopped);
  const moves = services.flatMap((service) =>
    service.own.map(
      async (from): Promise<Move> =>
        (await isCopyBrokenOff(pass, service, from))
          ? { from, state: "without-disk", needsDisk: true }
          : moveOf(pass, service, from),
    ),
  );
  return Promise.all(moves);
}

/** An allocation fetches only the disk of the one before it, so the chain breaks at a successor that never came up. */
async function isCopyBrokenOff(
  { ports }: Pass,
  { group, copies }: Service,
  { nextId, name, outline }: Allocation,
): Promise<boolean> {
  if (!nextId || (outline ?? group).disk !== "migrate") return false;
  if (copies.some(({ id }) => id === nextId)) return false;
  const isScaledIn = copies.length >= group.count && !copies.some((copy) => copy.name === name);
  return !isScaledIn && (await ports.nomad.endedUnjudged(group)).includes(nextId);
}

function moveOf(pass: Pass, service: Service, from: Allocation): Move {
  const { group, serving } = service;
  const copies = service.copies.filter(({ id, isCanary }) => id !== from.id && !isCanary);
  // One that is placed late or rescheduled is not linked to the allocation, but has its name.
  const to =
    copies.find(({ id }) => id === from.nextId) ?? copies.find(({ name }) => name === from.name);
  const hasDisk = (from.outline ?? group).disk === "migrate";
  // A canary has the name of a copy that serves, and only its disk has to arrive.
  const canary = service.copies.find(({ id, isCanary }) => isCanary && id === from.nextId);
  if (canary) {
    const needsDisk = hasDisk && canary.isPending;
    return { from, state: needsDisk ? "starting" : "arrived", needsDisk };
  }
  if (!to) {
    if (copies.length >= group.count) return { from, state: "arrived", needsDisk: false };
    // A successor that has failed or was moved on may get one of its own.
    return {
      from,
      state: from.nextId ? "starting" : "unplaced",
      needsDisk: hasDisk && !from.nextId,
    };
  }
  if (hasDisk && !from.nextId) return { from, state: "without-disk", needsDisk: true };
  if (serving.includes(to)) return { from, state: "arrived", needsDisk: false };
  const state = to.healthy === false || isAboutToFail(pass, service, to) ? "unhealthy" : "starting";
  // Its tasks start only when the disk is there. A later successor fetches it from another node.
  return { from, state, needsDisk: hasDisk && to.isPending && to.id === from.nextId };
}

/** Time to store the decision and cancel the drain, beside the pause between two looks. */
const CANCEL_SECONDS = 8;

// At `healthy_deadline` Nomad calls the successor unhealthy, and takes that as the signal to stop the next copy.
function isAboutToFail(
  { now, node, policy }: Pass,
  { group, serving }: Service,
  to: Copy,
): boolean {
  if (to.healthy || !serving.some(({ nodeId }) => nodeId === node?.id)) return false;
  const { healthyDeadlineSeconds: seconds } = group;
  const margin = Math.min(policy.pollSeconds + CANCEL_SECONDS, seconds / 4);
  return secondsBetween(to.createdAt, now) >= seconds - margin;
}
