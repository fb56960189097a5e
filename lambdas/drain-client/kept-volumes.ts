import { orUnread } from "../../core/cluster/failed-calls.ts";
import { jobName } from "../../core/cluster/job-names.ts";
import {
  isLive,
  isRunning,
  isSameGroup,
  isStoppedLast,
  readService,
} from "../../core/cluster/services.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { earlier, secondsBetween } from "../../core/contracts/util/time.ts";
import { hasKeptData } from "../../core/data/task-group.ts";
import { again, next } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { isStillStarting } from "../../core/health/slow-start.ts";
import { isAccepted } from "../../core/nodes/harm.ts";
import { readKeptReplicas } from "../../core/nodes/kept-slot.ts";
import { readLocalData } from "../../core/nodes/local-data.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import type { Pass, Step } from "../../core/nodes/pass.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { forceDrain } from "./drain.ts";
import { hasMoved } from "./replacements.ts";
import { abort } from "./rollback.ts";
import {
  addRestart,
  advance,
  type DrainStep,
  endRestart,
  isIn,
  type KeptGroup,
  noteHarm,
  noteKeptGroups,
} from "./state.ts";

// Kept data is data on a pool's kept volume: an EBS volume that outlives its instance, and is attached to the next one.
// So a replica with kept data can't be replaced until its node is replaced. The downtime lasts from its stop until the
// next instance has joined. standby.ts and neighbours.ts do what they can before the stop. These steps keep the rest
// short, and follow the replica after the termination.

const BATCH_PAUSE_SECONDS = 15;

/** Lets batch jobs finish before the drain. Otherwise Nomad would stop the replicas with kept data first, and then wait. */
export const awaitBatchJobs: DrainStep = {
  name: "wait for batch jobs",
  needsNomad: true,
  async run(pass) {
    const { node } = pass;
    if (!node || node.drain || !isIn(pass, "cordoned") || pass.mode !== "act") return next;
    if ((await readKeptReplicas(pass)).length === 0) return next;
    const batch = (await readAllocations(pass, node.id)).filter(
      (each) => each.jobType.endsWith("batch") && isLive(each) && !isAccepted(pass, each),
    );
    if (batch.length === 0) return next;
    const why = `batch jobs have to finish before the services with kept volumes stop: ${listed([...new Set(batch.map(jobName))])}`;
    advance(pass, { extendedUntil: pass.plan.deadlineAt });
    return pass.pastDeadline ? abort(pass, why) : again(BATCH_PAUSE_SECONDS, why);
  },
};

/**
 * Stores the task groups with kept data once the drain has begun, since the inventory of local data drops them when the
 * instance is gone.
 */
export const rememberKeptGroups: DrainStep = {
  name: "note the kept data",
  isOptional: true,
  async run(pass) {
    const { policies, record, now } = pass;
    const { keptGroups, neverJoined } = record.progress;
    if (!policies.disruption.keptMounts || keptGroups || neverJoined || pass.mode !== "act")
      return next;
    const entries = (await readLocalData(pass)).filter((it) =>
      hasKeptData(it, policies.disruption),
    );
    const allocations = record.nomadNodeId ? await readAllocations(pass, record.nomadNodeId) : [];
    const groups = entries.map(({ namespace, jobId, group }) => {
      const ref = { namespace, jobId, group };
      const own = allocations.filter((each) => isSameGroup(each, ref));
      const lost = own.findLast(({ clientStatus }) => clientStatus === "lost");
      return { ...ref, since: lost && !own.some(isRunning) ? earlier(lost.changedAt, now) : now };
    });
    noteKeptGroups(pass, groups);
    return next;
  },
};

/** Time for Nomad to tell the first replicas to stop. */
const PACING_SECONDS = 5;

/**
 * Forces the drain once a replica with kept data is stopping, since whatever stays on the node holds its disk. Nomad would wait
 * for batch jobs, and would stop a task group's next replica only when a replacement is healthy, which can't be placed.
 * A voluntary drain forces no other job, unless its downtime is accepted.
 */
export const stopKeptReplicas: DrainStep = {
  name: "stop the replicas with kept data",
  needsNomad: true,
  isForKeptVolumes: true,
  async run(pass) {
    const { node, record, plan, now } = pass;
    const { by, startedAt = now } = record.progress.drain ?? {};
    if (!node?.drain || node.drain.deadlineNanoseconds < 0 || by !== "drover") return next;
    if (secondsBetween(startedAt, now) < PACING_SECONDS) return next;
    const all = await readAllocations(pass, node.id);
    const kept = all.filter((each) => each.jobType === "service" && pass.hasKeptData(each));
    const left = all.filter((each) => isLive(each) && !isStoppedLast(each));
    const mayForce =
      plan.class !== "voluntary" ||
      left.every((each) => kept.includes(each) || isAccepted(pass, each));
    return mayForce && left.length > 0 && kept.some((each) => isLive(each) || hasMoved(pass, each))
      ? forceDrain(pass, node, "stopped the remaining allocations, which hold the kept volumes")
      : next;
  },
};

/** Names the jobs whose tasks were killed. A database then recovers as after a crash. */
export const noteKills: DrainStep = {
  name: "note the killed tasks",
  isOptional: true,
  isForKeptVolumes: true,
  async run(pass) {
    const { node, ports, record } = pass;
    const { movingSince } = record.progress;
    if (!node || !movingSince || !isIn(pass, "empty", "failed")) return next;
    for (const each of await ports.nomad.outcomesOn([node.id]))
      if (each.wasKilled && each.changedAt >= movingSince) noteHarm(pass, "killed", each);
    return next;
  },
};

/**
 * How many join timeouts to wait for the replacement node. A bad image costs two launches before it is rejected, and
 * the third launch uses the previous image.
 */
const MAX_LAUNCHES = 3;
const RETURN_PAUSE_SECONDS = 5;

/**
 * Extends a drain's last step to wait until the task groups with kept data are healthy on the replacement node. The
 * operation keeps its slots during the wait, and the outcome reports the downtime.
 */
export function thenAwaitKeptJobs(last: Step): Step {
  return {
    ...last,
    async run(pass) {
      const result = await last.run(pass);
      const { keptGroups = [], goneAt } = pass.record.progress;
      if (!goneAt || keptGroups.length === 0) return result;
      const open = (await orUnread(pass, followReturns(pass, keptGroups))) ?? keptGroups;
      const isOver =
        secondsBetween(goneAt, pass.now) > MAX_LAUNCHES * pass.joinPolicy.timeoutSeconds ||
        (await orUnread(pass, hasReplacementFailed(pass)));
      if (isOver) for (const each of open) noteHarm(pass, "unplaced", each);
      noteKeptGroups(pass, isOver ? [] : open);
      if (isOver || open.length === 0) return result;
      const jobs = listed([...new Set(open.map(jobName))]);
      const why = `waiting for the replacement to attach the kept volume, and for ${jobs} to become healthy there`;
      return again(RETURN_PAUSE_SECONDS, (await orUnread(pass, reportStuck(pass, open))) ?? why);
    },
  };
}

/**
 * Whether healing has given the replacement up, so that the outcome has to report the downtime. Healing may also need this drain's
 * slots, and then each would wait for the other.
 */
async function hasReplacementFailed({ ports, group, record: own }: Pass): Promise<boolean> {
  const pool = group && (await ports.autoScaling.group(group));
  for (const { instanceId } of pool?.members ?? []) {
    const record = await ports.nodes.get(instanceId).catch(ifUnreadable(undefined));
    if (!record) continue;
    const { activity, awaitsSlot, isUnderRepair } = statusOf(record);
    if (activity === "healing" && awaitsSlot) return true;
    // The group may still list this node and earlier hosts.
    if (isUnderRepair && record.createdAt > own.createdAt) return true;
  }
  return false;
}

/**
 * Reports, once, each task group that had failed before the drain, and that Nomad does not place on the replacement: a new node
 * does not end a reschedule delay. Drover may not force a reschedule. It could scale the job to 0 and back, but a failure in
 * between would switch the job off without an alarm.
 * @returns what these task groups need; undefined if there is none.
 */
async function reportStuck(pass: Pass, open: readonly KeptGroup[]): Promise<string | undefined> {
  const { ports, nodeId, group, now: at } = pass;
  const pool = group && (await ports.autoScaling.group(group));
  if (!pool?.members.some((each) => each.instanceId !== nodeId && isInService(each)))
    return undefined;
  const texts = await Promise.all(open.map((each) => describeStuck(pass, each)));
  for (const [index, why] of texts.entries()) {
    if (!why || open[index]?.isReported) continue;
    await ports.outcomes.tell({
      ...{ nodeId, group, why, at },
      flow: "drain-client",
      outcome: "reported",
      seen: [],
    });
  }
  noteKeptGroups(
    pass,
    open.map((each, index) => (texts[index] ? { ...each, isReported: true } : each)),
  );
  return texts.filter(Boolean).join("; ") || undefined;
}

async function describeStuck(
  { ports, record }: Pass,
  kept: KeptGroup,
): Promise<string | undefined> {
  const all = (await ports.nomad.outcomesOf([kept])).filter((each) => isSameGroup(each, kept));
  const [last] = all
    .filter((each) => each.nodeId === record.nomadNodeId || each.createdAt > kept.since)
    .sort((a, b) => b.createdAt.getTime() - a.createdAt.getTime());
  if (!last?.failure || last.state !== "ended") return undefined;
  const { list } = (await ports.services?.get("services").catch(ifUnreadable(undefined))) ?? {};
  const { repair } = list?.services.find((row) => isSameGroup(row, kept)) ?? {};
  return (
    repair &&
    `${jobName(kept)} had failed, and Nomad has not started it on the replacement. ${repair.advice} Run: ${repair.command}`
  );
}

/** @returns the task groups that have not returned yet. */
export async function followReturns(
  pass: Pass,
  groups: readonly KeptGroup[],
): Promise<KeptGroup[]> {
  const pool = pass.group && (await pass.ports.autoScaling.group(pass.group));
  if (!pool || pool.desiredCapacity === 0) return [];
  // In a cluster that Drover creates, a node has the name of its instance.
  const replacements = pool.members.flatMap(({ instanceId: id }) => (id === pass.nodeId ? [] : id));
  const open: KeptGroup[] = [];
  for (const each of groups) if (!(await followReturn(pass, each, replacements))) open.push(each);
  return open;
}

/** Notes a task group's downtime and harm. @returns whether the group is back, has failed, or is no longer wanted here. */
async function followReturn(
  pass: Pass,
  kept: KeptGroup,
  replacements: readonly string[],
): Promise<boolean> {
  const service = await readService(pass, kept);
  if (!service) return true;
  const { group, replicas, responding, healthy } = service;
  const job = jobName(kept);
  const restart = pass.record.progress.restarts?.find(
    (each) => each.job === job && each.group === kept.group,
  );
  if (!restart && responding.length === 0)
    addRestart(pass, { job, group: kept.group, stoppedAt: kept.since });
  if (restart && restart.gapSeconds === undefined && responding.length > 0)
    endRestart(pass, restart, earlier(restart.stoppedAt, kept.since));
  const returned = replicas.filter(({ nodeName }) => replacements.includes(nodeName));
  if (returned.length > 0 && returned.every((each) => healthy.includes(each))) return true;
  if (returned.length === 0 && replicas.length >= group.count) {
    if (replicas.some(({ createdAt }) => createdAt >= kept.since))
      noteHarm(pass, "disk-lost", kept);
    return true;
  }
  const { nomad } = pass.ports;
  const failed = (await nomad.outcomesOf([kept])).filter(
    (each) => each.group === kept.group && each.createdAt > kept.since && each.failure,
  );
  const around = await nomad.outcomesOn(
    failed.flatMap((each) => (each.slowStart ? each.nodeId : [])),
  );
  const hasFailed = failed.some((each) => !isStillStarting(each, around, pass.now));
  if (hasFailed) noteHarm(pass, "unhealthy", kept);
  return hasFailed;
}
