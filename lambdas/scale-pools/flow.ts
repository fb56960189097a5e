import { hash } from "node:crypto";
import type { CapacityItem, WaitingJob } from "../contracts/capacity.ts";
import type { Hint, Message } from "../contracts/messages.ts";
import { METRICS } from "../contracts/names.ts";
import { CODES } from "../contracts/table.ts";
import { listed } from "../contracts/text.ts";
import { secondsBetween } from "../contracts/time.ts";
import {
  again,
  type Decision,
  isLeased,
  type PassEnd,
  runPass,
  takeLease,
  type Work,
  WorkPass,
} from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import { jobName } from "../nodes/harm.ts";
import type { NodeRecord } from "../nodes/record.ts";
import { type Growth, type Order, planGrowth } from "./grow.ts";
import type { BlockedEvaluation, Scaler } from "./ports.ts";
import { type Candidate, dueAt, planShrinking, type Shrinking } from "./shrink.ts";
import { type Fleet, readSurvey, type Survey } from "./survey.ts";

/** From one check for waiting jobs to the next, if a group has `capacity`. */
const CHECK_SECONDS = 10;
const PASS_SECONDS = 60;

/**
 * Runs a pass for each message of the schedule. The checks in between cost one request to Nomad, and run a pass only
 * if the blocked evaluations have changed or the last pass has asked for it.
 * @throws when something is broken; the message then comes back.
 */
export async function scalePools({ kind }: Pick<Message, "kind">, scaler: Scaler): Promise<void> {
  if (kind !== "scheduled" && kind !== "capacity-check") {
    throw new Error(`scale-pools does not handle ${kind}: its rules are wrong`);
  }
  const { config, ports } = scaler;
  if (kind === "scheduled" && config.groups.some(({ capacity }) => capacity)) {
    for (let at = CHECK_SECONDS; at < PASS_SECONDS; at += CHECK_SECONDS) await ports.checkIn(at);
  }
  const blocked = await ports.nomad.blocked().catch(asPortError);
  if (kind !== "scheduled" && blocked instanceof PortError) return;
  const work = workOf(scaler, blocked);
  const { record } = await takeLease(work, (stored): Decision<CapacityItem> => {
    const now = ports.clock.now();
    if (!stored) return { kind: "take", record: NEW_RECORD };
    if (isLeased(stored, now)) return { kind: "drop", why: "another pass is at work" };
    const isDue = kind === "scheduled" || !stored.tick || stored.tick.at <= now;
    const isNew = !(blocked instanceof PortError) && digestOf(blocked) !== stored.evaluations;
    return isDue || isNew ? { kind: "take", record: stored } : { kind: "drop", why: "no news" };
  });
  if (record) await runPass(work, record);
}

const NEW_RECORD: CapacityItem = { version: 0, jobs: [], groups: [], unneeded: [], kept: [] };

function asPortError(error: unknown): PortError {
  if (error instanceof PortError) return error;
  throw error;
}

function digestOf(blocked: readonly BlockedEvaluation[]): string {
  return hash("sha1", blocked.map(({ revision }) => revision).join());
}

class ScalePass extends WorkPass<CapacityItem> {
  /** They are sent once the record is stored, since drain-client checks them against it. */
  readonly hints: Hint[] = [];

  did(text: string): void {
    this.note("did", text);
  }

  /** Writes a line about a group, unless it is the same as the last one. */
  tellOnce({ memory }: Fleet, kind: "saw" | "would", text: string): void {
    if (this.record.groups.every(({ name, would }) => name !== memory.name || would !== text)) {
      this.note(kind, text);
    }
    memory.would = text;
  }
}

function workOf(
  scaler: Scaler,
  blocked: readonly BlockedEvaluation[] | PortError,
): Work<CapacityItem, ScalePass, never> {
  const { record, journal, hints, clock, newId } = scaler.ports;
  return {
    subject: "the pools",
    clock,
    newId,
    get: () => record.get("capacity"),
    put: (changed) => record.put(changed),
    open: async (leased) => new ScalePass(leased, clock),
    async run(pass) {
      const end =
        blocked instanceof PortError
          ? blocked
          : await run(pass, scaler, blocked).catch(asPortError);
      if (!(end instanceof PortError)) return end;
      countRefusal(end, scaler);
      return {
        step: "survey",
        result: again(CHECK_SECONDS, `no pool grows or shrinks: ${end.message}`),
      };
    },
    writeJournal: ({ lines }) => journal.write(lines),
    conclude: (_pass, _end, free) => free,
    // The schedule continues it.
    goOn: (_record, pass) => hints.send("drain-client", pass.hints),
    merge: (stored) => stored,
  };
}

function countRefusal({ system, kind }: PortError, { ports }: Scaler): void {
  const isRefused = system !== "nomad" && (kind === "denied" || kind === "invalid");
  if (isRefused) ports.metrics.count(METRICS.awsRefused);
}

async function run(
  pass: ScalePass,
  scaler: Scaler,
  blocked: readonly BlockedEvaluation[],
): Promise<PassEnd<never>> {
  const survey = await readSurvey(scaler, pass.record, blocked);
  const managed = survey.fleets.filter(({ config }) => config.capacity);
  for (const { memory } of managed) memory.would = undefined;
  const growth = planGrowth(survey);
  reportJobs(pass, growth.jobs, scaler);
  const doubt = managed.length > 0 ? await whyIncomplete(survey, scaler) : undefined;
  pass.begin("grow");
  for (const order of growth.orders) await resize(pass, order, !doubt, scaler);
  pass.begin("shrink");
  const { unneeded, kept } = await shrink(pass, growth.orders, doubt, survey, scaler);
  pass.record = {
    ...pass.record,
    checkedAt: survey.now,
    evaluations: digestOf(blocked),
    jobs: growth.jobs,
    moreJobs: survey.moreJobs,
    groups: managed.map(({ memory }) => memory),
    unneeded: unneeded.map(({ instanceId, since, isEmpty, askedAt }) => ({
      instanceId,
      since,
      isEmpty,
      askedAt,
    })),
    kept,
  };
  const why = doubt ? `no pool shrinks: ${doubt}` : "Drover watches for jobs that find no place";
  return { step: "watch", result: again(pauseSeconds(growth, unneeded, survey.now), why) };
}

async function whyIncomplete({ moreJobs }: Survey, { ports }: Scaler): Promise<string | undefined> {
  if (moreJobs > 0) return "more jobs wait than Drover looks at";
  const hidden = await ports.nomad.hiddenNamespaces();
  return hidden && `the Nomad token lacks read-job in ${hidden}`;
}

/** While nodes come or go, each check runs a pass. */
function pauseSeconds({ orders }: Growth, unneeded: readonly Candidate[], now: Date): number {
  const isGrowing = orders.some(
    ({ fleet, added, isWanted }) =>
      fleet.mode === "act" &&
      isWanted &&
      (added + fleet.coming > 0 || fleet.desiredCapacity < fleet.maxSize),
  );
  const acting = unneeded.filter(({ fleet }) => fleet.mode === "act");
  const waits = acting.map((each) => secondsBetween(now, dueAt(each)));
  return Math.max(1, Math.min(isGrowing ? 1 : PASS_SECONDS, ...waits));
}

function reportJobs(pass: ScalePass, jobs: readonly WaitingJob[], { ports }: Scaler): void {
  pass.begin("find waiting jobs");
  const nameOf = (job: WaitingJob): string => `${jobName(job)} (group ${job.taskGroup})`;
  const before = new Map(pass.record.jobs.map((job) => [nameOf(job), job]));
  for (const job of jobs) {
    if (before.get(nameOf(job))?.detail !== job.detail) {
      pass.saw(
        `${counted(job.count, "allocation")} of ${nameOf(job)} found no place (${job.reason}): ${job.detail}`,
      );
    }
    before.delete(nameOf(job));
  }
  for (const name of before.keys()) pass.saw(`${name} no longer waits`);
  ports.metrics.seconds(
    METRICS.jobWaitSeconds,
    secondsBetween(jobs[0]?.since ?? pass.now, pass.now),
  );
}

function counted(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? "" : "s"}`;
}

/**
 * Adds the nodes of an order. A request that Auto Scaling can't fulfil is taken back when no work needs it: the budget
 * counts missing instances as unavailable.
 */
async function resize(
  pass: ScalePass,
  { fleet, added, reasons, isNeeded }: Order,
  mayShrink: boolean,
  scaler: Scaler,
): Promise<void> {
  const { name, desiredCapacity: from, mode, config } = fleet;
  if (!config.capacity || mode === "pause") return;
  const isSpare = fleet.unlaunched > 0 && !isNeeded && config.capacity.shrink !== "never";
  // A roll would take the missing successor for one that is not needed, and end the next node.
  const isTakenBack = mayShrink && isSpare && !(await scaler.ports.rolling()).has(name);
  const to = Math.max(fleet.minSize, from + added - (isTakenBack ? fleet.unlaunched : 0));
  if (to === from) return;
  const text =
    to > from
      ? `raised the size of group ${name} from ${from} to ${to} for ${listed([...reasons], ", ")}`
      : `lowered the size of group ${name} from ${from} to ${to}: ${fleet.stalled}, and no work needs them`;
  if (mode !== "act") return pass.tellOnce(fleet, "would", `would have ${text}`);
  const { groups } = scaler.ports;
  try {
    // Auto Scaling has no conditional write, and drain-client lowers the size, too.
    const [now] = await groups.read([name]);
    if (now?.desiredCapacity !== from || (to < from && now.members.length !== fleet.members.length))
      return;
    await groups.setSize(name, to);
    pass.did(text);
  } catch (error) {
    const failure = asPortError(error);
    countRefusal(failure, scaler);
    pass.tellOnce(fleet, "saw", `the size of group ${name} could not be set: ${failure.message}`);
  }
}

/** Why no node of the group is unneeded now, whatever runs on it. */
function whyHeld({ fleet, isWanted }: Order): string | undefined {
  const { shrink = "never" } = fleet.config.capacity ?? {};
  if (shrink === "never" || fleet.hasWeights) return "its group does not shrink";
  if (fleet.mode === "pause") return "Drover is paused";
  return isWanted ? "a job or a drain waits, and may need it" : undefined;
}

/** @param doubt why Nomad's answer may be incomplete. */
async function shrink(
  pass: ScalePass,
  orders: readonly Order[],
  doubt: string | undefined,
  survey: Survey,
  scaler: Scaler,
): Promise<Omit<Shrinking, "due">> {
  const fleets = orders.flatMap((order) => (doubt || whyHeld(order) ? [] : order.fleet));
  const { unneeded, due, kept } = planShrinking(fleets, survey);
  const still = new Set(unneeded.map(({ instanceId }) => instanceId));
  for (const { instanceId, askedAt } of survey.before.unneeded) {
    if (!askedAt || still.has(instanceId)) continue;
    const order = orders.find(({ fleet }) => fleet.nodes.has(instanceId));
    const why = order && (doubt ?? whyHeld(order) ?? whyNeeded(survey.work.get(instanceId)));
    pass.saw(why ? `${instanceId} stays: ${why}` : `${instanceId} has left its group`);
  }
  // A roll watches its new nodes, which may well be empty.
  const rolling = due.length > 0 ? await scaler.ports.rolling() : new Set();
  const rolled = survey.fleets.filter(({ name }) => rolling.has(name));
  const changed = new Map<Candidate, Candidate>();
  for (const candidate of due) {
    const isRolled = rolled.some(({ config }) => config.join.nodePool === candidate.node.nodePool);
    const since = isRolled ? survey.now : await lastBatchAt(candidate, scaler);
    const checked = { ...candidate, since };
    changed.set(candidate, dueAt(checked) > survey.now ? checked : remove(pass, checked));
  }
  return { unneeded: unneeded.map((each) => changed.get(each) ?? each), kept };
}

function whyNeeded(record: NodeRecord | undefined): string {
  if (record?.waiting?.code === CODES.blockedByJob) return record.waiting.why;
  return "it is needed again, or its history names another reason";
}

/** Short batch jobs come and go between two passes. @returns when the last one ended, if the node was unneeded by then. */
async function lastBatchAt({ node, since }: Candidate, { ports }: Scaler): Promise<Date> {
  const all = await ports.nomad.allocations(node.id);
  const times = all.flatMap(({ jobType, changedAt }) =>
    jobType === "batch" ? changedAt.getTime() : [],
  );
  return new Date(Math.min(ports.clock.now().getTime(), Math.max(since.getTime(), ...times)));
}

function remove(pass: ScalePass, candidate: Candidate): Candidate {
  const { instanceId: nodeId, fleet, isEmpty, load, since } = candidate;
  const state = isEmpty
    ? "it has been empty"
    : `it is ${Math.round(load * 100)}% full, and its services have fitted on other nodes`;
  const why = `${state} since ${since.toISOString()}`;
  const text = `asked drain-client to remove ${nodeId} from group ${fleet.name}`;
  if (fleet.mode !== "act") {
    if (!fleet.memory.would)
      pass.tellOnce(
        fleet,
        "would",
        `would have ${text}: ${isEmpty ? "it is empty" : "its services fit on other nodes"}`,
      );
    return candidate;
  }
  const { now } = pass;
  const key = `scale-in/${now.toISOString()}`;
  const hint = {
    key,
    reason: "asked",
    scaleIn: true,
    group: fleet.name,
    occurredAt: now,
    why,
  } as const;
  pass.hints.push({ nodeId, hint });
  pass.did(`${text}: ${why}`);
  return { ...candidate, askedAt: now };
}
