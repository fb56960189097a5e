import { countsTowardsSize } from "../cluster/group-size.ts";
import type { GroupMember } from "../cluster/ports/aws.ts";
import type { InstanceId } from "../contracts/ids.ts";
import { isInService, isTerminating } from "../contracts/lifecycle.ts";
import { CODES } from "../contracts/stored/table.ts";
import { listed } from "../contracts/util/text.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { type Again, waitFor } from "../engine/engine.ts";
import type { Outcome } from "../nodes/record.ts";
import { statusOf } from "../nodes/status.ts";
import { findGroup, groupOf } from "./group.ts";
import type { Roll, RunResult } from "./roll.ts";
import { proven, replacementsOf, type Slot, settleSeconds, slotsOf, updateSlots } from "./slots.ts";
import type { GroupToRoll, NodeParts } from "./view.ts";
import { keepsFallback } from "./window.ts";

const POLL_SECONDS = 5;

/** Assigns a replacement to each terminated node and each surge slot, and tracks the replacement until it is healthy. */
export function trackReplacements(roll: Roll): undefined {
  const group = findGroup(roll);
  if (!group) return;
  assignReplacements(roll, group);
  const troubles = troublesOf(roll, group);
  updateSlots(roll, ({ replacement }, index) => {
    if (!replacement || replacement.state === "not-needed") return replacement;
    const state = troubles[index] ? "awaited" : "healthy";
    return state === replacement.state ? replacement : { ...replacement, state, since: roll.now };
  });
}

/**
 * Stops the roll if a replacement takes too long, or the first replacement needs healing: what the group launches now does not
 * work. While a later replacement is being healed, no further drain begins. Other instances are ignored.
 */
export function stopIfUnhealthy(roll: Roll): RunResult | undefined {
  const group = groupOf(roll);
  const isProven = proven(roll.record, group).length > 0;
  const limit = roll.policies.join.timeoutSeconds + settleSeconds(roll);
  const troubles = troublesOf(roll, group).filter((each) => each !== undefined);
  const failed = troubles.find(
    ({ since, hasFailed }) => (hasFailed && !isProven) || secondsBetween(since, roll.now) > limit,
  );
  if (failed) return roll.stop(`no replacement became healthy: ${failed.why}`, failed.id);
  return troubles.some(({ hasFailed }) => hasFailed) ? awaitJoins(roll) : undefined;
}

/** @returns undefined when all replacements are healthy. */
export function awaitJoins(roll: Roll): Again | undefined {
  const trouble = troublesOf(roll, groupOf(roll)).find(Boolean);
  const why = "the new instances have to become healthy";
  return trouble && waitFor(CODES.replacements, POLL_SECONDS, why, trouble.why);
}

/** Auto Scaling does not say which instance replaces which. So any instance that is new since the latest drain began counts. */
function assignReplacements(roll: Roll, { members, outdated, desiredCapacity }: GroupToRoll): void {
  const { now, record } = roll;
  // Auto Scaling lists a terminated instance for a while. A group that launches before it terminates keeps an unhealthy
  // instance in service.
  const present = members.filter((each) => !isTerminating(each));
  const staying = new Set(present.filter(isStaying).map(({ instanceId }) => instanceId));
  const known = new Set(record.known ?? outdated);
  const named = new Set(replacementsOf(record).map(({ id }) => id));
  const unnamed = [...staying].filter((id) => !known.has(id) && !named.has(id));

  updateSlots(roll, ({ nodeId, replacement }) => {
    const old = present.find(({ instanceId }) => instanceId === nodeId);
    if (!replacement && old?.healthy) return undefined;
    const { id, state = "awaited", since = now } = replacement ?? {};
    if (state === "not-needed" || (id && staying.has(id))) return replacement;
    // The replacement was healthy and the roll has moved on, so its later termination by AWS does not concern the roll.
    if (state === "healthy" && id && known.has(id) && !keepsFallback(roll))
      return { state: "not-needed", since };
    const next = unnamed.shift();
    if (!next && !old && staying.size >= desiredCapacity) return { state: "not-needed", since };
    if (next)
      roll.notes.push(nodeId ? `${next} replaces ${nodeId}` : `${next} is a surge instance`);
    return { id: next, state: "awaited", since: state === "healthy" ? now : since };
  });
}

function isStaying(member: GroupMember): boolean {
  return member.healthy && countsTowardsSize(member);
}

/** Why a replacement is not healthy. */
interface Trouble {
  readonly id?: InstanceId | undefined;
  readonly since: Date;
  readonly why: string;
  /** The replacement has failed, and is not just slow. */
  readonly hasFailed?: boolean;
}

/** One entry for each slot of `slotsOf`: undefined if its replacement is healthy, or none is awaited. */
function troublesOf(roll: Roll, group: GroupToRoll): (Trouble | undefined)[] {
  const slots = slotsOf(roll.record);
  const members = new Map(group.members.map((member) => [member.instanceId, member]));
  const serving = slots.flatMap(({ replacement: { id, state } = {} }) => {
    const member = id && members.get(id);
    return id && member && isInService(member) ? { id, state } : [];
  });
  const records = roll.readEach(
    "record",
    serving.map(({ id }) => id),
  );
  const health = new Map(serving.map(({ id }, index) => [id, healthOf(records[index], roll.now)]));
  const joined = serving.flatMap(({ id, state }) =>
    state === "awaited" && health.get(id) === "well" ? id : [],
  );
  const awaitedJobs = roll.readEach("awaitedJobs", joined);

  return slots.map(({ nodeId, replacement }: Slot) => {
    if (!replacement || replacement.state === "not-needed") return undefined;
    const { id, since } = replacement;
    const member = id && members.get(id);
    if (!id || !member) {
      const what = nodeId ? `a replacement for ${nodeId}` : "a surge instance";
      const why = `Auto Scaling has not launched ${what}: see the group's scaling activities`;
      return { id, since, why };
    }
    const more = `see drover history ${id}`;
    if (!isInService(member))
      return { id, since, why: `${id} is ${member.lifecycleState}: ${more}` };
    if (health.get(id) !== "well")
      return {
        id,
        since,
        why: `${id} is not healthy: ${more}`,
        hasFailed: health.get(id) === "ill",
      };
    const jobs = awaitedJobs[joined.indexOf(id)] ?? [];
    const why = `on ${id}, these system jobs are not healthy: ${listed(jobs)}`;
    return jobs.length > 0 ? { id, since, why } : undefined;
  });
}

/** The outcomes of a join or a healing that leave the node unhealthy. */
const UNHEALTHY_OUTCOMES: ReadonlySet<Outcome> = new Set<Outcome>([
  "let-in-unproven",
  "reported",
  "held-off",
  "to-be-replaced",
]);
/** Older outcomes are ignored, since the sweep reports a lasting fault again within an hour. */
const OLD_SECONDS = 7_200;

/**
 * `well`: the node is healthy. `joining`: it has not passed its checks yet. `ill`: it has failed them, or is being
 * healed.
 */
export function healthOf(record: NodeParts["record"], now: Date): "well" | "joining" | "ill" {
  if (record === "unreadable") return "ill";
  if (!record) return "well";
  const { flow, finished, intents } = record;
  const { activity, isOnlySuspected } = statusOf(record);
  if (activity !== "none" && intents.some(({ reason }) => reason === "replace")) return "ill";
  if (activity === "healing") return isOnlySuspected ? "well" : "ill";
  if (activity === "joining") return "joining";
  if (!finished || (flow !== "join-client" && flow !== "heal-node")) return "well";
  const isRecent = secondsBetween(finished.at, now) < OLD_SECONDS;
  return UNHEALTHY_OUTCOMES.has(finished.outcome) && isRecent ? "ill" : "well";
}
