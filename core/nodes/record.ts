import { hasReached } from "../cluster/phase.ts";
import { HINT_REASONS, type Hint } from "../contracts/events/messages.ts";
import { type NodeId, TickId } from "../contracts/ids.ts";
import type { FlowName } from "../contracts/names.ts";
import {
  BY_CHOICE,
  GIVES_WAY,
  type Intent,
  isRetained,
  type NodeItem,
  type Progress,
} from "../contracts/stored/node-item.ts";
import { addSeconds, earlier } from "../contracts/util/time.ts";
import { earliestDeadline, isPatience } from "../disruption/plan.ts";

/** What Drover stores about a node it works on. `NodeItem` explains the fields. */
export type NodeRecord = Readonly<NodeItem>;
/** The lifecycle hook at which the instance waits. */
export type HookIntent = Readonly<NonNullable<Intent["hook"]>>;
export type { Intent, Progress };
/** The progress of join-client. */
export type JoinProgress = Readonly<NonNullable<Progress["join"]>>;
/** The progress of heal-node. */
export type HealProgress = Readonly<NonNullable<Progress["heal"]>>;
export type Outcome = NonNullable<NodeRecord["finished"]>["outcome"];

interface Asked extends Beginning {
  /** Whether the group's policy is to ignore this intent. @default nothing is ignored */
  readonly isIgnored?: (intent: Intent) => boolean;
  /** The instance comes back from the warm pool, and has to join although its drain is not finished. */
  readonly isBack?: boolean;
}

/** Which flow continues when two want to work on a node: an instance that ends need not join any more. */
export const RANK: Readonly<Record<FlowName, number>> = {
  "register-node": 0,
  "heal-node": 1,
  "join-client": 2,
  "drain-client": 3,
  "join-server": 4,
  "drain-server": 5,
};

/**
 * Adds an intent to a node's record, or begins a new one. A repeated intent changes nothing. While the work
 * lasts, the deadline only moves earlier. Work of a lower rank is given up for the new intent, except that a
 * voluntary drain waits until the node has joined or recovered. Finished work is only begun again for a new
 * intent.
 * @returns the record, perhaps of another flow's work still; or undefined when the intent belongs to work
 *   that is already finished, or comes too late to matter.
 */
export function mergeIntent(
  record: NodeRecord | undefined,
  intent: Intent,
  asked: Asked,
): NodeRecord | undefined {
  if (!isHandedOver(record, intent)) return undefined;
  if (!record) return beginRecord(intent, asked);
  const known = record.intents.some(({ key }) => key === intent.key);
  if (record.finished) {
    return known || isOver(record, intent) ? undefined : beginRecord(intent, asked, record);
  }
  if (record.flow !== asked.flow) return mergeForOtherFlow(record, intent, asked);
  if (known || isExpectedEnd(record, intent)) return record;
  if (asked.isIgnored?.(intent)) return rememberKey(record, intent);
  if (asked.isIgnored && record.intents.every(asked.isIgnored)) {
    return addIntent({ ...record, intents: [], heard: keysOf(record) }, intent);
  }
  return addIntent(record, intent);
}

/** Whether the node's record shows that one flow hands the node to another for this reason, if it has to. */
function isHandedOver(record: NodeRecord | undefined, { key, reason }: Intent): boolean {
  if (record && hasSeen(record, key)) return true;
  if (reason === "replace") return record !== undefined && isGivenUp(record);
  return reason !== "new-root-volume" || record?.intents.some(isRenewal) === true;
}

/** heal-node takes a slot of the budget before it has a node replaced. A drain that waited for it may go on first. */
function isGivenUp({ flow, progress, after }: NodeRecord): boolean {
  const hasSlot = progress.slot?.takenAt !== undefined;
  return (flow === "heal-node" && hasSlot) || after?.outcome === "to-be-replaced";
}

/** Auto Scaling has shown that the instance gets a new root volume. */
function isRenewal({ reason, confirmed }: Intent): boolean {
  return reason === "root-volume-hook" && confirmed === true;
}

/** Whether the intent with this key was merged before, in this work on the node or an earlier one. */
export function hasSeen({ intents, later = [], heard = [] }: NodeRecord, key: string): boolean {
  return [...intents, ...later].some((intent) => intent.key === key) || heard.includes(key);
}

/** Whether an intent comes too late to matter once the record's work is finished. */
export function isOver(record: NodeRecord, intent: Intent): boolean {
  const { reason, hook, occurredAt } = intent;
  switch (reason) {
    // A late announcement must not undo a newer withdrawal.
    case "announced":
    case "withdrawn":
      return record.intents.some((each) => each.occurredAt > occurredAt);
    // Events about an instance that is gone and cleaned up.
    case "state-change":
    case "spot-interruption":
    case "capacity-interruption":
    case "rebalance":
    case "health":
    case "left-over":
      return record.progress.goneAt !== undefined && record.finished?.outcome !== "warmed";
    // It was delivered again after the node was worked on for something else.
    case "asked":
    case "asked-to-heal":
      return keysOf(record).includes(intent.key);
    // A hook that Drover left to an operator.
    default:
      return (
        hook !== undefined &&
        !hook.token &&
        record.intents.some((each) => each.hook?.name === hook.name && !each.hook.over)
      );
  }
}

// The intent is for another flow than the one that works on the node.
function mergeForOtherFlow(
  record: NodeRecord,
  intent: Intent,
  asked: Asked,
): NodeRecord | undefined {
  if (goesFirst(asked.flow, record)) {
    return hasSeen(record, intent.key) ? undefined : beginRecord(intent, asked, record);
  }
  if (asked.flow === "drain-client" && isKept(intent, record.flow)) {
    return asked.isIgnored?.(intent) ? rememberKey(record, intent) : keepForLater(record, intent);
  }
  return outranks(record, intent, asked) ? beginRecord(intent, asked, record) : undefined;
}

function rememberKey(record: NodeRecord, intent: Intent): NodeRecord {
  if (hasSeen(record, intent.key)) return record;
  return { ...record, heard: keysOf({ heard: record.heard, intents: [intent] }) };
}

// Drover has completed all hooks, so it is no news that EC2 ends the instance.
function isExpectedEnd({ intents }: NodeRecord, { reason }: Intent): boolean {
  const hooks = intents.flatMap(({ hook }) => hook ?? []);
  return reason === "state-change" && hooks.length > 0 && hooks.every(({ over }) => over);
}

// An older event, or one that announces no end, does not interrupt the work.
function outranks(record: NodeRecord, intent: Intent, { flow, isBack }: Asked): boolean {
  // drain-client itself hands the instance over with this reason.
  if (intent.reason === "new-root-volume") return true;
  // join-server notices an end itself, and has to complete its hook first. drain-server finds the server afterwards.
  if (record.flow === "join-server") return false;
  // Any end of the node ends its repair. Times are not compared: events have whole seconds, hints are more
  // precise.
  if (record.flow === "heal-node") return RANK[flow] > RANK["heal-node"];
  // An instance that still joins can't be replaced voluntarily.
  if (record.flow === "join-client" && BY_CHOICE.has(intent.reason)) return false;
  const isNewest = record.intents.every((each) => each.occurredAt <= intent.occurredAt);
  return isNewest && (isBack === true || RANK[flow] > RANK[record.flow]);
}

interface Beginning {
  readonly nodeId: NodeId;
  readonly flow: FlowName;
  readonly now: Date;
  readonly newId: () => string;
}

/**
 * Begins the work of a flow on a node.
 * @param before the record of the work before, finished or given up for this one: which nodes of Nomad and
 *   Consul are the instance's stays known.
 */
function beginRecord(intent: Intent, beginning: Beginning, before?: NodeRecord): NodeRecord {
  const { nodeId, flow, now, newId } = beginning;
  const group = intent.group ?? before?.group;
  const later = before && remaining(before, intent);
  const finished = before?.finished;
  return {
    nodeId,
    flow,
    ...(group && { group }),
    ...(before?.nomadNodeId && { nomadNodeId: before.nomadNodeId }),
    ...(before?.consulNode && { consulNode: before.consulNode }),
    ...(before?.nodeName && { nodeName: before.nodeName }),
    ...(before?.vaultTokenAccessor && { vaultTokenAccessor: before.vaultTokenAccessor }),
    intents: [intent],
    ...(before && { heard: keysOf(before) }),
    ...(later && later.length > 0 && { later }),
    ...(finished && { after: { flow: before.flow, outcome: finished.outcome, at: finished.at } }),
    deadlineAt: intent.deadlineAt,
    drainId: newId(),
    progress: before ? inherited(before, intent, flow) : {},
    version: before?.version ?? 0,
    createdAt: now,
  };
}

function inherited(before: NodeRecord, intent: Intent, flow: FlowName): Progress {
  const { slot, heal, cordoned, joinCordon, incomplete } = before.progress;
  const isRetry = before.intents.some(({ asked }) => asked && asked.run === intent.asked?.run);
  const isNewMachine = intent.reason === "launch-hook" || intent.reason === "new-root-volume";
  const join = joinOf(before, intent, flow);
  return {
    ...(join && { join }),
    // A joining instance needs no slot of the budget.
    ...(slot && flow !== "join-client" && { slot }),
    ...(cordoned && goesOn(before) && { cordoned }),
    ...(joinCordon && !isNewMachine && { joinCordon }),
    ...(!before.finished && unreported(before)),
    ...leftOnRetained(before),
    // A roll gives a blocked node short turns. How long a job has been broken counts across them.
    ...(isRetry && incomplete && { incomplete }),
    ...(heal && { heal: rememberedOf(heal, flow, goesOn(before)) }),
  };
}

/** Whether the next work continues this one. Healing leaves its cordon and its evidence to the drain that replaces the node. */
function goesOn({ finished }: NodeRecord): boolean {
  return !finished || finished.outcome === "to-be-replaced";
}

/**
 * What an interrupted drain needs when it is taken up again: its outcome names what it has done to jobs, and a probe
 * must not restart its wait for a broken job.
 */
function unreported({ flow, finished, progress }: NodeRecord): Progress {
  if (flow === "drain-client" && finished) return {};
  const { harm, restarts, incomplete } = progress;
  return {
    ...(harm && { harm }),
    ...(restarts && { restarts }),
    ...(incomplete && { incomplete }),
  };
}

/** Which data is still on a retained instance is known only from the drain that has emptied it. */
function leftOnRetained(record: NodeRecord): Progress {
  const { lifecycle, harm, movingSince, copied } = record.progress;
  return isRetained(record) ? { lifecycle, harm, movingSince, copied } : {};
}

// Restarts and replacements are limited within a window, and recoveries counted, whatever work they belong to.
function rememberedOf(heal: HealProgress, flow: FlowName, isContinued: boolean): HealProgress {
  const { restart, recoveries, replacementFailedAt, drivers, isLetThrough, isTokenLost } = heal;
  return {
    ...(restart && { restart }),
    ...(recoveries && { recoveries }),
    ...(replacementFailedAt && { replacementFailedAt }),
    ...(drivers && { drivers }),
    ...(isTokenLost && { isTokenLost }),
    ...(isLetThrough && flow === "drain-client" && { isLetThrough }),
    ...(heal.tasks && isContinued && flow !== "join-client" && { tasks: heal.tasks }),
    ...(heal.cordon && isContinued && flow === "drain-client" && { cordon: heal.cordon }),
    ...(heal.probe && flow !== "join-client" && { probe: heal.probe }),
    ...(heal.failingAgents && { failingAgents: heal.failingAgents }),
    ...(heal.purgedNodeId && { purgedNodeId: heal.purgedNodeId }),
  };
}

// drain-client reports an interrupted join and removes its smoke run. When the drain is cancelled, the join
// continues.
function joinOf({ flow: former, progress, finished }: NodeRecord, intent: Intent, flow: FlowName) {
  const { join } = progress;
  if (!join || intent.reason === "new-root-volume") return undefined;
  if (flow !== "join-client") return finished ? undefined : join;
  return former === "drain-client" && finished?.outcome === "cancelled" ? join : undefined;
}

// The intents of an interrupted voluntary drain, and of one before a new root volume, are handled later,
// unless the new volume has settled them.
function remaining(before: NodeRecord, intent: Intent): readonly Intent[] {
  const isRenewed = intent.reason === "new-root-volume";
  if (before.finished && !(isRenewed && before.finished.outcome === "root-volume-replaced")) {
    return [];
  }
  const own = before.intents.filter(({ reason }) => GIVES_WAY.has(reason));
  return [...(before.later ?? []), ...own].filter(
    ({ key, reason }) => key !== intent.key && !(isRenewed && reason === "left-over"),
  );
}

/** Flows that a voluntary drain waits for, as long as it has not begun. */
const GOES_FIRST: ReadonlySet<FlowName> = new Set<FlowName>(["join-client", "heal-node"]);
/** A drain that waited continues this long after the other work has finished. */
export const TAKEN_UP_AFTER_SECONDS = 1;

/** Whether a drain with this intent waits until the other flow has finished. */
function isKept({ reason }: Intent, working: FlowName): boolean {
  return GOES_FIRST.has(working) && GIVES_WAY.has(reason);
}

function keepForLater(record: NodeRecord, intent: Intent): NodeRecord {
  const { later = [] } = record;
  if (later.some(({ key }) => key === intent.key)) return record;
  if (intent.reason === "asked" && isOver(record, intent)) return record;
  return { ...record, later: withIntent(later, intent) };
}

/** Whether a flow interrupts the drain of this record: a voluntary one that has not begun, and may not for days. */
export function goesFirst(flow: FlowName, record: NodeRecord): boolean {
  const { cordoned, surges } = record.progress;
  if (record.flow !== "drain-client" || record.finished || surges?.length) return false;
  if (!GOES_FIRST.has(flow) || cordoned || hasReached(record.progress, "cordoned")) return false;
  // heal-node does not interrupt a replacement that it has ordered itself.
  const isPutOff = flow === "join-client" ? BY_CHOICE : GIVES_WAY;
  return record.intents.every(({ reason }) => isPutOff.has(reason));
}

/**
 * Begins the drain that waited until another flow finished, or a drain that was cancelled for one.
 * @returns undefined when nothing has waited.
 */
export function takeUpAgain(
  { later = [], ...before }: NodeRecord,
  isStillWanted: (intent: Intent) => boolean,
  { nodeId, now, newId }: Omit<Beginning, "flow">,
): NodeRecord | undefined {
  // Received now, so that Auto Scaling gets time to show the instance as in service.
  const intents = later.filter(isStillWanted).map((intent) => ({ ...intent, receivedAt: now }));
  const [first, ...more] = intents;
  if (!first) return undefined;
  const beginning = { nodeId, flow: "drain-client", now, newId } as const;
  const record = more.reduce(addIntent, beginRecord(first, beginning, before));
  return {
    ...record,
    progress: { ...record.progress, ...unreported(before) },
    tick: {
      id: TickId.parse(newId()),
      at: addSeconds(now, TAKEN_UP_AFTER_SECONDS),
    },
  };
}

/** The hint that makes drain-client continue. It knows the intent already. */
export function hintsToContinue({ nodeId, intents: [intent] }: NodeRecord): Hint[] {
  const reason = HINT_REASONS.find((each) => each === intent?.reason);
  if (!intent || !reason) return [];
  const { key, group, occurredAt, deadlineAt, found = reason, asked, scaleIn } = intent;
  const known = {
    ...(group && { group }),
    ...(asked && { run: asked.run }),
    ...(scaleIn && { scaleIn }),
  };
  return [{ nodeId, hint: { key, reason, occurredAt, deadlineAt, why: found, ...known } }];
}

/** The most intents in a record: an alarm can go off every few minutes while the work lasts. */
const MAX_INTENTS = 40;
/** The most keys of earlier intents that a record keeps. */
const MAX_SEEN_KEYS = 20;

/** Adds an intent to unfinished work. It replaces one that says the same. */
export function addIntent(record: NodeRecord, intent: Intent): NodeRecord {
  const intents = withIntent(record.intents, intent);
  const heard = { ...record, intents: [...record.intents, intent] };
  // What was found and done for one request does not answer the next.
  const isNewRequest = intent.asked && intents.some(({ key }) => key === intent.key);
  return {
    ...record,
    ...(!record.group && intent.group && { group: intent.group }),
    intents,
    ...(intents.length <= record.intents.length && { heard: keysOf(heard, intents) }),
    ...(isNewRequest && {
      progress: { ...record.progress, keptUntil: undefined, checkedAt: undefined },
    }),
    deadlineAt: deadlineWith(record, intents),
  };
}

/** A running drain has a deadline of its own, which its next pass compares with the new intents. */
function deadlineWith(record: NodeRecord, intents: readonly Intent[]): Date {
  if (record.progress.drain) return record.deadlineAt;
  const earliest = earliestDeadline(intents);
  const wasPatience = record.intents.every(isPatience) && !intents.every(isPatience);
  return wasPatience || record.intents.length === 0
    ? earliest
    : earlier(record.deadlineAt, earliest);
}

/** The intents with one more, or with an updated one that it repeats. */
function withIntent(intents: readonly Intent[], intent: Intent): readonly Intent[] {
  if (intent.hook) return withHook(intents, intent, intent.hook);
  const same = intents.find((each) => isRepetition(each, intent));
  if (!same) return dropSpare([...intents, intent]);
  if (same.occurredAt > intent.occurredAt) return intents;
  const newer = { ...intent, ...(same.told && { told: true }) };
  return intents.map((each) => (each === same ? newer : each));
}

/** The latest keys that a record has merged, without those of the intents that it still has. */
export function keysOf(
  { heard = [], intents }: Pick<NodeRecord, "heard" | "intents">,
  still: readonly Intent[] = [],
): readonly string[] {
  const named = new Set(still.map(({ key }) => key));
  const all = [...heard, ...intents.map(({ key }) => key)];
  return [...new Set(all)].filter((key) => !named.has(key)).slice(-MAX_SEEN_KEYS);
}

function isRepetition(one: Intent, other: Intent): boolean {
  const isSame = !one.hook && one.reason === other.reason && one.account === other.account;
  // Announcements and requests can differ in their details: the latest one counts.
  if (other.announced || other.asked) return isSame;
  if (other.scaleIn) return isSame && one.scaleIn === true;
  return isSame && one.found === other.found;
}

// The sweep can find an instance at its hook before the event arrives. Only the event has the token, and the time
// from which the deadline counts.
function withHook(
  intents: readonly Intent[],
  intent: Intent,
  hook: NonNullable<Intent["hook"]>,
): readonly Intent[] {
  const same = intents.find(
    ({ hook: other }) =>
      other?.name === hook.name && other.group === hook.group && !(other.token && hook.token),
  );
  if (!same?.hook) return dropSpare([...intents, intent]);
  if (!hook.token) return intents;
  const withToken = {
    ...intent,
    deadlineAt: earlier(same.deadlineAt, intent.deadlineAt),
    hook: { ...same.hook, token: hook.token, since: hook.since },
  };
  return intents.map((each) => (each === same ? withToken : each));
}

// Drops the oldest intent that has the same reason as another one.
function dropSpare(intents: readonly Intent[]): readonly Intent[] {
  if (intents.length <= MAX_INTENTS) return intents;
  const isSpare = (each: Intent) =>
    !each.hook && intents.filter(({ reason }) => reason === each.reason).length > 1;
  const oldest = intents.find(isSpare);
  return oldest ? intents.filter((each) => each !== oldest) : intents;
}
