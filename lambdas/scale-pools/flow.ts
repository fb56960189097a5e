import { hash } from "node:crypto";
import { asPortError, ignorePortError } from "../../core/cluster/failed-calls.ts";
import { jobName } from "../../core/cluster/job-names.ts";
import { type BlockedEvaluation, isLongQueue, waitsIn } from "../../core/cluster/picture.ts";
import { suspendsZoneRebalancing } from "../../core/contracts/config/zone-rebalancing.ts";
import { type Message, misrouted } from "../../core/contracts/events/messages.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { CapacityItem, WaitingJob } from "../../core/contracts/stored/capacity.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import {
  again,
  type Decision,
  isLeased,
  type PassEnd,
  runPass,
  takeLease,
  type Work,
} from "../../core/engine/engine.ts";
import { reserving } from "../../core/engine/ports/deadline.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { isExempt } from "../../core/services/exemption.ts";
import { addFailedScalings } from "./failed-scalings.ts";
import { type Growth, planGrowth } from "./grow.ts";
import type { NodeGroup } from "./node-group.ts";
import { ScalePass } from "./pass.ts";
import type { Scaler } from "./ports.ts";
import { isMoving, rebalance, uncordon } from "./rebalance.ts";
import { resize } from "./resize.ts";
import { isReturning, markFailedReturns } from "./returning.ts";
import { scaleIn } from "./scale-in.ts";
import { type Candidate, dueAt } from "./shrink.ts";
import { sitesIn } from "./sites.ts";
import {
  isEntryOf,
  readForShrinking,
  readSurvey,
  type ShrinkSurvey,
  type Survey,
} from "./survey.ts";
import { advanceWaits } from "./waits.ts";
import { suspendZoneRebalancing } from "./zone-rebalancing.ts";

/** The interval between checks for waiting jobs, if a group has `capacity`. */
const CHECK_SECONDS = 10;
const PASS_SECONDS = 60;
/** The interval between passes while rebalancing moves a replica. */
const MOVE_CHECK_SECONDS = 2;
/** Invocation time that the slow reads for shrinking and rebalancing must leave for the rest of the pass. */
const RESERVED_SECONDS = 2;

/**
 * Runs a pass for each scheduled message, once a minute, and queues capacity checks for the time in between. A check
 * costs one request to Nomad. It runs a pass only if Nomad's blocked evaluations have changed, or if the time that the
 * last pass set for the next one has come.
 * @throws when something is broken; SQS then redelivers the message.
 */
export async function scalePools({ kind }: Pick<Message, "kind">, scaler: Scaler): Promise<void> {
  if (kind !== "scheduled" && kind !== "capacity-check") throw misrouted("scale-pools", kind);
  const { config, ports } = scaler;
  if (kind === "scheduled" && config.groups.some(({ capacity }) => capacity)) {
    for (let at = CHECK_SECONDS; at < PASS_SECONDS; at += CHECK_SECONDS) await ports.checkIn(at);
  }
  const blocked = await ports.nomad
    .blocked(kind === "scheduled" ? "current" : "recent")
    .catch(asPortError);
  if (kind !== "scheduled" && blocked instanceof PortError) return;
  const digest = blocked instanceof PortError ? undefined : await digestOf(blocked, scaler);
  // A pass needs the current queue. A run that has been placed since an earlier read would count twice.
  const work = defineOperation(scaler, async () => {
    if (blocked instanceof PortError) throw blocked;
    const isCurrent = kind === "scheduled" || !isLongQueue(blocked);
    return { digest, blocked: isCurrent ? blocked : await ports.nomad.blocked() };
  });
  const { record } = await takeLease(work, (stored): Decision<CapacityItem> => {
    const now = ports.clock.now();
    if (!stored) return { kind: "take", record: NEW_RECORD };
    if (isLeased(stored, now)) return { kind: "drop", why: "another pass is in progress" };
    const isDue = kind === "scheduled" || !stored.tick || stored.tick.at <= now;
    const isNew = digest !== stored.evaluations;
    return isDue || isNew ? { kind: "take", record: stored } : { kind: "drop", why: "no news" };
  });
  if (record) await runPass(work, record);
}

const NEW_RECORD: CapacityItem = { version: 0, jobs: [], groups: [], unneeded: [], kept: [] };

/** A long queue changes all the time. The digest then covers only the other jobs, and the drains that need capacity. */
async function digestOf(blocked: readonly BlockedEvaluation[], { ports }: Scaler): Promise<string> {
  if (!isLongQueue(blocked)) return hash("sha1", blocked.map(({ revision }) => revision).join());
  const others = blocked.flatMap(({ revision, isBatch }) => (isBatch ? [] : revision));
  const records = (await ports.readOperations().catch(ignorePortError)) ?? [];
  const drains = records.flatMap((each) => (statusOf(each).needsCapacity ? each.nodeId : []));
  return hash("sha1", JSON.stringify([others, drains.sort()]));
}

type BlockedReader = () => Promise<{
  readonly blocked: readonly BlockedEvaluation[];
  readonly digest: string | undefined;
}>;

function defineOperation(
  scaler: Scaler,
  readBlocked: BlockedReader,
): Work<CapacityItem, ScalePass, never> {
  const { record, journal, hints, clock, newId } = scaler.ports;
  return {
    subject: "the pools",
    clock,
    newId,
    get: () => record.get("capacity"),
    put: (changed) => record.put(changed),
    open: async (leased) => new ScalePass(leased, scaler.ports),
    async run(pass) {
      const end = await run(pass, scaler, readBlocked).catch(asPortError);
      if (!(end instanceof PortError)) return end;
      pass.countRefusal(end);
      return {
        step: "survey",
        result: again(CHECK_SECONDS, `Drover can't scale any pool: ${end.message}`),
      };
    },
    writeJournal: ({ lines }) => journal.write(lines),
    conclude: (_pass, _end, free) => free,
    // Unlike other flows, this one sends no delayed message (tick) for its next pass: the schedule and its checks start
    // it.
    async goOn(_record, pass) {
      await hints.send("drain-client", pass.hints);
      if (isMoving(pass)) await scaler.ports.checkIn(MOVE_CHECK_SECONDS);
    },
    merge: (stored) => stored,
  };
}

const WATCHING = "Drover watches for jobs that Nomad can't place";

async function run(
  pass: ScalePass,
  scaler: Scaler,
  readBlocked: BlockedReader,
): Promise<PassEnd<never>> {
  pass.begin("rebalance");
  const noteFailure = (error: unknown): void =>
    pass.saw(`rebalancing waits: ${asPortError(error).message}`);
  // Skip the pass while rebalancing has nodes cordoned: the cordons would look like a lack of capacity.
  if ((await uncordon(pass).catch(noteFailure)) === false)
    return { step: "watch", result: again(1, WATCHING) };
  const { blocked, digest } = await readBlocked();
  const survey = markFailedReturns(pass, await readSurvey(scaler, pass.record, blocked));
  const managed = survey.nodeGroups.filter(({ config }) => config.capacity);
  for (const { memory } of survey.nodeGroups) memory.would = undefined;
  const withScalings = await addFailedScalings(survey, scaler);
  const growth = planGrowth(withScalings);
  const jobs = await advanceWaits(growth.jobs, survey, scaler.ports);
  reportJobs(pass, jobs);
  reportLongestWait(pass, jobs, withScalings, scaler);
  const hidden = managed.length > 0 ? await scaler.ports.nomad.hiddenNamespaces() : undefined;
  const tokenGap = hidden && `the Nomad token lacks read-job in ${hidden}`;
  pass.begin("grow");
  const scaleUps = growth.scaleUps.filter(({ nodeGroup }) => nodeGroup.config.capacity);
  for (const scaleUp of scaleUps)
    await resize(pass, scaleUp, !(tokenGap ?? describeQueueGap(survey, scaleUp.nodeGroup)));
  pass.begin("shrink");
  // A failure of these reads must not end the pass, since the record has to keep the scale-ups made above.
  const shrinkReads = await reserving(RESERVED_SECONDS, () =>
    readForShrinking(survey, scaler.ports),
  ).catch(asPortError);
  if (shrinkReads instanceof PortError) pass.countRefusal(shrinkReads);
  const [noShrinkReason, shrinkSurvey]: [string | undefined, ShrinkSurvey] =
    shrinkReads instanceof PortError
      ? [
          shrinkReads.message,
          { ...survey, outdated: new Set(), restarts: [], inventory: new Map() },
        ]
      : [tokenGap, shrinkReads];
  const { unneeded, kept, restarted } = await scaleIn(
    pass,
    scaleUps,
    (nodeGroup) => noShrinkReason ?? describeQueueGap(survey, nodeGroup),
    shrinkSurvey,
  );
  pass.begin("suspend AZRebalance");
  for (const nodeGroup of managed) {
    if (suspendsZoneRebalancing(scaler.config, nodeGroup.config))
      await suspendZoneRebalancing(pass, nodeGroup);
  }
  pass.record = {
    ...pass.record,
    checkedAt: survey.now,
    evaluations: digest,
    jobs,
    drains: growth.drains.length > 0 ? growth.drains : undefined,
    moreJobs: survey.unexamined.length,
    groups: survey.nodeGroups.flatMap(({ config, memory }) =>
      config.capacity ||
      config.disruption.rebalance ||
      sitesIn(config.join.nodePool, survey.sites)[0]
        ? memory
        : [],
    ),
    sites: survey.sites.length > 0 ? survey.sites.map(({ memory }) => memory) : undefined,
    unneeded: unneeded.map(({ instanceId, since, isEmpty, askedAt, restarts }) => ({
      instanceId,
      since,
      isEmpty,
      askedAt,
      // Stored only once the removal is requested, to keep the record small.
      restarts: askedAt && restarts,
    })),
    kept,
    restarted,
  };
  pass.begin("rebalance");
  await reserving(RESERVED_SECONDS, () => rebalance(pass, survey)).catch(noteFailure);
  const why = noShrinkReason ? `no pool shrinks: ${noShrinkReason}` : WATCHING;
  return {
    step: "watch",
    result: again(
      isMoving(pass) || isReturning(pass)
        ? 1
        : nextPassDelaySeconds(growth, unneeded, survey, blocked),
      why,
    ),
  };
}

/** Why the survey may lack jobs that wait for the group's capacity. The group may not shrink then. */
function describeQueueGap({ unexamined }: Survey, { config }: NodeGroup): string | undefined {
  return unexamined.some((each) => waitsIn(config.join.nodePool, each))
    ? "more jobs wait for capacity than Drover examines in one pass"
    : undefined;
}

/**
 * The delay before the next pass is due. While nodes are being added or removed, every check runs a pass. Beside a long queue, which
 * each pass downloads, nodes that are added only for batch runs are no such reason.
 */
function nextPassDelaySeconds(
  { scaleUps }: Growth,
  unneeded: readonly Candidate[],
  { now, queue, drains }: Survey,
  blocked: readonly BlockedEvaluation[],
): number {
  const isUrgent =
    !isLongQueue(blocked) ||
    queue.some(({ evaluation }) => !evaluation?.isBatch) ||
    drains.some(({ record }) => statusOf(record).needsCapacity);
  const isGrowing = scaleUps.some(
    ({ nodeGroup, added, isWanted }) =>
      nodeGroup.mode === "act" &&
      isWanted &&
      (added + nodeGroup.coming > 0 || nodeGroup.desiredCapacity < nodeGroup.maxSize),
  );
  if ((isGrowing && isUrgent) || scaleUps.some(({ nodeGroup }) => nodeGroup.memory.protection))
    return 1;
  const acting = unneeded.filter(({ nodeGroup }) => nodeGroup.mode === "act");
  const waits = acting.map((each) => secondsBetween(now, dueAt(each)));
  return Math.max(1, Math.min(PASS_SECONDS, ...waits));
}

function reportJobs(pass: ScalePass, jobs: readonly WaitingJob[]): void {
  pass.begin("find waiting jobs");
  const nameOf = (job: WaitingJob): string => `${jobName(job)} (group ${job.taskGroup})`;
  const before = new Map(pass.record.jobs.map((job) => [nameOf(job), job]));
  for (const job of jobs) {
    if (before.get(nameOf(job))?.detail !== job.detail) {
      pass.saw(
        `${counted(job.count, "allocation")} of ${nameOf(job)} could not be placed (${job.reason}): ${job.detail}`,
      );
    }
    before.delete(nameOf(job));
  }
  for (const name of before.keys()) pass.saw(`${name} no longer waits for capacity`);
}

/**
 * Writes the metric of the alarm job-waiting, which leaves out exempt jobs.
 * @param jobs the longest wait first.
 */
function reportLongestWait(
  pass: ScalePass,
  jobs: readonly WaitingJob[],
  { queue }: Survey,
  { config }: Scaler,
): void {
  const longest = jobs.find((job) => {
    const queued = queue.find(({ group }) => isEntryOf(job, group));
    // A rule names a dispatched or periodic run by its parent, as the entry does.
    return !queued || !isExempt({ ...queued.group, jobId: job.jobId }, config.groups);
  });
  pass.ports.metrics.seconds(
    METRICS.jobWaitSeconds,
    secondsBetween(longest?.since ?? pass.now, pass.now),
  );
}
