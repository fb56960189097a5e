import type { GroupMember } from "../../core/cluster/ports/aws.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { AskedBy } from "../../core/contracts/events/runbooks.ts";
import type { InstanceId, NodeId } from "../../core/contracts/ids.ts";
import { isInService, isTerminating } from "../../core/contracts/lifecycle.ts";
import type { Replacement } from "../../core/contracts/stored/run-item.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { secondsBetween, secondsOf } from "../../core/contracts/util/time.ts";
import { waitFor } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { countsTowardsSize } from "../../core/nodes/group-size.ts";
import type { Outcome } from "../../core/nodes/record.ts";
import type { GroupToRoll, RunPass, RunResult } from "./run.ts";
import { type NewTasks, systemJobsAwaitedOn } from "./tasks.ts";

const POLL_SECONDS = { joining: 5, settling: 15 };

/** A new instance that the roll needs: for an old node, or as part of its surge. */
interface Slot {
  readonly nodeId?: NodeId;
  readonly replacement?: Replacement | undefined;
}

function slotsOf({ nodes, record }: RunPass): Slot[] {
  return [
    ...nodes.map(({ nodeId, successor }) => ({ nodeId, replacement: successor })),
    ...(record.surge?.added ?? []).map((replacement) => ({ replacement })),
  ];
}

/** @param change gives the new replacement of the slot at this index of `slotsOf`. */
function updateSlots(
  pass: RunPass,
  change: (slot: Slot, index: number) => Replacement | undefined,
): void {
  const changed = slotsOf(pass).map(change);
  const nodes = pass.nodes.map((node, index) => ({ ...node, successor: changed[index] }));
  const added = changed.slice(nodes.length).filter((each) => each !== undefined);
  const { surge } = pass.record;
  pass.record = { ...pass.record, nodes, ...(surge && { surge: { ...surge, added } }) };
}

/** All new instances that the roll has waited for. */
export function replacementsOf(pass: RunPass): Replacement[] {
  return slotsOf(pass).flatMap(({ replacement }) => replacement ?? []);
}

/**
 * Names a replacement for each instance that is terminated or added, and follows it until it is healthy. If that takes too
 * long, or the first one has to be healed, what the group launches now does not work. Other instances do not count.
 */
export async function awaitReplacements(
  pass: RunPass,
  group: GroupToRoll,
): Promise<{
  /** Undefined when all are healthy. */
  readonly wait: RunResult | undefined;
  /** No further node may begin. */
  readonly isFailing: boolean;
}> {
  nameReplacements(pass, group);
  const checked = await Promise.all(slotsOf(pass).map((slot) => check(slot, group, pass)));
  updateSlots(pass, (_slot, index) => checked[index]?.replacement);
  const isProven = proven(replacementsOf(pass), group).length > 0;
  const { timeoutSeconds } = policiesOf(pass.config, group.name).join;
  const awaited = checked.filter(({ why }) => why);
  const failed = awaited.find(
    ({ replacement, isIll }) =>
      (isIll && !isProven) ||
      secondsBetween(replacement?.since ?? pass.now, pass.now) >
        timeoutSeconds + settleSeconds(pass),
  );
  if (failed) {
    const why = `no healthy replacement has come: ${failed.why}`;
    return { wait: pass.stop(why, failed.replacement?.id), isFailing: true };
  }
  const why = "the new instances have to become healthy";
  return {
    wait: awaited[0] && waitFor(CODES.replacements, POLL_SECONDS.joining, why, awaited[0].why),
    isFailing: awaited.some(({ isIll }) => isIll),
  };
}

/** How much longer than `settle` a roll waits for the first task on its new nodes to work. */
const UNDECIDED_SECONDS = 600;

/** Waits until one healthy replacement, if there is any, has settled, and a task that was placed there works. */
export function awaitSettling(
  pass: RunPass,
  group: GroupToRoll,
  { isUndecided }: NewTasks,
): RunResult | undefined {
  const [first] = proven(replacementsOf(pass), group);
  if (!first || hasSettled(pass, group, isUndecided ? UNDECIDED_SECONDS : 0)) return undefined;
  const why = hasSettled(pass, group)
    ? "a task on the new nodes has to prove that it works"
    : "the first replacement has to stay healthy for some time";
  return waitFor(CODES.settling, POLL_SECONDS.settling, why, first.id);
}

/** Whether a replacement has stayed healthy for the request's `settle`. */
export function hasSettled(pass: RunPass, group: GroupToRoll, moreSeconds = 0): boolean {
  return proven(replacementsOf(pass), group).some(
    ({ since }) => secondsBetween(since, pass.now) >= settleSeconds(pass) + moreSeconds,
  );
}

function settleSeconds({ asked }: RunPass): number {
  return secondsOf((asked as AskedBy<"Roll Group">).settle);
}

/** Those that are healthy and up to date. One from a warm pool may not be, or the template has changed again. */
export function proven(all: readonly Replacement[], { outdated }: GroupToRoll): Replacement[] {
  return all.filter(({ id, state }) => state === "healthy" && id && !outdated.has(id));
}

/** No instance joins during a pause, so that time does not count against a replacement. */
export function restartWaits(pass: RunPass): void {
  updateSlots(pass, ({ replacement }) =>
    replacement?.state === "awaited" ? { ...replacement, since: pass.now } : replacement,
  );
}

/** Auto Scaling does not say which instance replaces which. Any that is new since the latest drain began will do. */
function nameReplacements(
  pass: RunPass,
  { members, outdated, desiredCapacity }: GroupToRoll,
): void {
  const { now, record } = pass;
  // Auto Scaling lists a terminated instance for a while, and one that launches first keeps an unhealthy one in service.
  const present = members.filter((each) => !isTerminating(each));
  const staying = new Set(present.filter(isStaying).map(({ instanceId }) => instanceId));
  const known = new Set(record.known ?? outdated);
  const named = new Set(replacementsOf(pass).map(({ id }) => id));
  const unnamed = [...staying].filter((id) => !known.has(id) && !named.has(id));

  updateSlots(pass, ({ nodeId, replacement }) => {
    const old = present.find(({ instanceId }) => instanceId === nodeId);
    if (!replacement && old?.healthy) return undefined;
    const { id, state = "awaited", since = now } = replacement ?? {};
    if (state === "not-needed" || (id && staying.has(id))) return replacement;
    // The roll has gone on since, and AWS has taken the replacement away.
    if (state === "healthy" && id && known.has(id)) return { state: "not-needed", since };
    const next = unnamed.shift();
    if (!next && !old && staying.size >= desiredCapacity) return { state: "not-needed", since };
    if (next) pass.saw(nodeId ? `${next} replaces ${nodeId}` : `${next} is a surge instance`);
    return { id: next, state: "awaited", since: state === "healthy" ? now : since };
  });
}

function isStaying(member: GroupMember): boolean {
  return member.healthy && countsTowardsSize(member);
}

/** Why a replacement is not healthy. Nothing, if it is. */
interface Trouble {
  readonly why?: string;
  /** It has failed, and is not just slow. */
  readonly isIll?: boolean;
}

async function check(slot: Slot, group: GroupToRoll, pass: RunPass): Promise<Trouble & Slot> {
  const { replacement } = slot;
  if (!replacement || replacement.state === "not-needed") return { replacement };
  const trouble = await troubleOf(slot, group, pass);
  const state = trouble.why ? "awaited" : "healthy";
  const since = state === replacement.state ? replacement.since : pass.now;
  return { ...trouble, replacement: { ...replacement, state, since } };
}

async function troubleOf(
  { nodeId, replacement }: Slot,
  group: GroupToRoll,
  pass: RunPass,
): Promise<Trouble> {
  const member = group.members.find(({ instanceId }) => instanceId === replacement?.id);
  if (!member) {
    const what = nodeId ? `a replacement for ${nodeId}` : "a surge instance";
    return { why: `Auto Scaling has not launched ${what}: see the group's scaling activities` };
  }
  const { instanceId: id, lifecycleState } = member;
  const more = `drover history ${id} says more`;
  if (!isInService(member)) return { why: `${id} is ${lifecycleState}: ${more}` };
  const health = await healthOf(id, pass);
  if (health !== "well") return { why: `${id} is not healthy: ${more}`, isIll: health === "ill" };
  if (replacement?.state === "healthy") return {};
  const isFirst = proven(replacementsOf(pass), group).length === 0;
  const jobs = await systemJobsAwaitedOn(id, group, pass, isFirst);
  return jobs.length > 0
    ? { why: `on ${id}, these system jobs are not healthy: ${listed(jobs)}` }
    : {};
}

/** What has been said of a node that was not well. */
const UNWELL: ReadonlySet<Outcome> = new Set<Outcome>([
  "let-in-unproven",
  "reported",
  "held-off",
  "to-be-replaced",
]);
/** The sweep repeats within an hour what is still true. */
const OLD_SECONDS = 7_200;

/** Whether a node has not passed its checks yet, or is being healed. */
export async function isUnwell(id: InstanceId, pass: RunPass): Promise<boolean> {
  return (await healthOf(id, pass)) !== "well";
}

async function healthOf(
  id: InstanceId,
  { ports, now }: RunPass,
): Promise<"well" | "joining" | "ill"> {
  const record = await ports.nodes.get(id).catch(ifUnreadable("unreadable"));
  if (record === "unreadable") return "ill";
  const { flow, finished, intents = [] } = record ?? {};
  if (!finished && intents.some(({ reason }) => reason === "replace")) return "ill";
  if (flow !== "join-client" && flow !== "heal-node") return "well";
  if (!finished) return flow === "heal-node" ? "ill" : "joining";
  const isRecent = secondsBetween(finished.at, now) < OLD_SECONDS;
  return UNWELL.has(finished.outcome) && isRecent ? "ill" : "well";
}
