import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { Hint, HintReason } from "../../core/contracts/events/messages.ts";
import { type FlowName, METRICS } from "../../core/contracts/names.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { conditionNamed } from "../../core/health/conditions.ts";
import { isProbeDue } from "../../core/health/probe.ts";
import { hasSeen, type NodeRecord, preemptsPendingDrain, RANK } from "../../core/nodes/record.ts";
import { statusOf } from "../../core/nodes/status.ts";
import type { SweepPorts } from "./ports.ts";
import { type Finding, isConfigured } from "./survey.ts";
import { allDone, type Look, type RecentHints, type Sweeper } from "./sweeper.ts";

/** Sends each problem to the flow that handles it, unless the flow knows it already. */
export async function sendHints(
  findings: readonly Finding[],
  { ports, config, told }: Sweeper,
  look: Look,
): Promise<void> {
  const { hints, metrics, log, clock } = ports;
  const news = await selectNewHints(joinFindings(findings), told, ports, config, look);
  for (const { flow, hint } of news) {
    const { key, reason, why } = hint.hint;
    metrics.count(METRICS.found);
    log.info(`found: ${why}`, { nodeId: hint.nodeId, reason, key, flow });
  }
  const byFlow = Map.groupBy(news, ({ flow }) => flow);
  await allDone(
    [...byFlow].map(async ([flow, all]) => {
      const some = all.map(({ hint }) => hint);
      await hints.send(flow, some);
      told.add(flow, some, clock.now());
    }),
  );
}

/** Several problems of one instance with one of these reasons make one hint. */
const JOINED = ["unhealthy", "gone"] as const;

function joinFindings(findings: readonly Finding[]): Finding[] {
  const isJoined = ({ reason }: Finding) => JOINED.some((each) => each === reason);
  const byInstance = Map.groupBy(
    findings.filter(isJoined),
    ({ instanceId, reason }) => `${instanceId}/${reason}`,
  );
  const joined = [...byInstance.values()].flatMap((all) => {
    const kinds = [...new Set(all.flatMap((each) => each.kinds ?? []))];
    return all[0] ? { ...all[0], kinds, why: all.map(({ why }) => why).join("; ") } : [];
  });
  return [...findings.filter((finding) => !isJoined(finding)), ...joined];
}

/** Hints sent in one sweep; the next sweep finds the others. */
const MAX_NEW_HINTS = 1_000;
const FINDINGS_AT_ONCE = 500;

const UNCLAIMED =
  "Drover can't tell whose nodes these were: purge them if they belonged to this account";
const MAX_NAMED = 10;

interface NewHint {
  readonly flow: FlowName;
  readonly hint: Hint;
}

/**
 * The findings that their flows do not know yet, the most urgent first.
 * @returns at most `MAX_NEW_HINTS` hints.
 */
export async function selectNewHints(
  findings: readonly Finding[],
  told: RecentHints,
  { records, log, clock }: Pick<SweepPorts, "records" | "log" | "clock">,
  config: Config,
  look: Look,
): Promise<NewHint[]> {
  const news: NewHint[] = [];
  const unclaimed: Finding[] = [];
  const open = [...findings];
  while (open.length > 0 && news.length < MAX_NEW_HINTS) {
    const some = open.splice(0, FINDINGS_AT_ONCE);
    const ids = [...new Set(some.map(({ instanceId }) => instanceId))];
    // Without the records, every finding would be sent again every minute.
    const known = await look("the node records", () => records.records(ids));
    if (!known) break;
    const now = clock.now();
    for (const finding of some) {
      const { flow } = finding;
      const record = known.get(finding.instanceId);
      if (record === "unreadable") {
        // With an unreadable record, the flow can only hold the hook, and sends one heartbeat for each hint.
        const hint = finding.hook && hintFor(finding, undefined, config, now);
        if (hint) news.push({ flow, hint });
        continue;
      }
      const hint = hintFor(finding, record, config, now);
      if (finding.warnsIfUnowned && !isConfigured(config, record?.group)) unclaimed.push(finding);
      if (hint && !told.has(flow, hint, now)) news.push({ flow, hint });
    }
  }
  if (unclaimed.length > 0) {
    const some = unclaimed.slice(0, MAX_NAMED);
    const found = some.map(({ instanceId, why }) => `${instanceId}: ${why}`);
    log.warn(UNCLAIMED, { count: unclaimed.length, found });
  }
  const left = news.length - MAX_NEW_HINTS + open.length;
  if (left > 0) log.warn("too many problems for one sweep: the next one continues", { left });
  return news.slice(0, MAX_NEW_HINTS);
}

/** Reasons that are sent even if the flow is already handling the node. */
const URGENT: ReadonlySet<HintReason> = new Set<HintReason>([
  "spot-interruption",
  "state-change",
  "health",
]);

/** When the work has ended but the problem persists, the hint is sent again after this time. */
const PAUSE_SECONDS = 3_600;
/** The shorter pause that applies when heal-node found nothing wrong. */
const DISAGREED_SECONDS = 300;

/**
 * Makes the hint for a finding.
 * @param record the instance's node record.
 * @returns undefined if the node's flow already knows the finding, or the instance is not Drover's.
 */
function hintFor(
  finding: Finding,
  record: NodeRecord | undefined,
  config: Config,
  now: Date,
): Hint | undefined {
  const { instanceId, reason, group, hook, deadlineAt, why } = finding;
  if (finding.isUnowned && !isConfigured(config, record?.group)) return undefined;
  const { cordonOwner, lastProbe } = record ? statusOf(record) : {};
  if (finding.jobs && !isProbeDue(lastProbe, finding.jobs, now)) return undefined;
  if (finding.needsJoinCordon && cordonOwner !== "join") return undefined;
  const before = record && workBefore(record, finding);
  const key = keyOf(finding, before);
  if (before && isKnown(finding, key, before, config, now)) return undefined;
  return {
    nodeId: instanceId,
    hint: {
      key,
      reason,
      occurredAt: now,
      why,
      ...(group && { group }),
      ...(hook && { hook }),
      ...(deadlineAt && { deadlineAt }),
    },
  };
}

// A waiting voluntary drain yields to other flows, so the finding is compared with the flow that ran before that drain.
function workBefore(record: NodeRecord, { flow }: Finding): NodeRecord | undefined {
  if (!preemptsPendingDrain(flow, record)) return record;
  const { after, ...rest } = record;
  if (!after) return undefined;
  const { outcome, at } = after;
  return { ...rest, flow: after.flow, finished: { outcome, at, why: "" } };
}

// The key changes only when a flow on the node has finished, so that a repeated hint is recognised.
function keyOf(finding: Finding, record: NodeRecord | undefined): string {
  const { once, reason, kinds = [] } = finding;
  const about = [finding.about, ...kinds].join("/");
  // A join is retried after a repair, and after a drain that interrupted the join and was then cancelled.
  const { outcome } = record?.finished ?? {};
  const isRetry = reason === "late-join" && (outcome === "recovered" || outcome === "cancelled");
  if (once && !isRetry) return about;
  const end = record?.finished && `${record.finished.at.toISOString()}/${record.drainId}`;
  return `${about}/after/${end ?? "nothing"}`;
}

function isKnown(
  finding: Finding,
  key: string,
  record: NodeRecord,
  config: Config,
  now: Date,
): boolean {
  if (hasSeen(record, key)) return true;
  if (finding.hook) return knowsHook(finding, record, now);
  return statusOf(record).activity === "none"
    ? wasDone(finding, record, config, now)
    : isBeingHandled(finding, record);
}

// Another tool's hook may still hold the instance after Drover has completed its own.
function knowsHook({ hook, flow }: Finding, record: NodeRecord, now: Date): boolean {
  const isInProgress = statusOf(record).activity !== "none";
  if (isInProgress && RANK[record.flow] > RANK[flow]) return true;
  const known = record.intents.filter((intent) => intent.hook?.name === hook?.name);
  if (isInProgress) return known.length > 0;
  return known.some(
    (intent) => !intent.hook?.over || isRecent(intent.hook.over.at, PAUSE_SECONDS, now),
  );
}

function isBeingHandled({ reason, flow }: Finding, record: NodeRecord): boolean {
  if (URGENT.has(reason) && record.flow === flow) {
    return record.intents.some((intent) => intent.reason === reason);
  }
  // A drained node is only left over if no flow works on it.
  return reason === "left-over" || RANK[record.flow] >= RANK[flow];
}

function wasDone(
  { reason, kinds = [] }: Finding,
  record: NodeRecord,
  config: Config,
  now: Date,
): boolean {
  const { finished, intents } = record;
  if (URGENT.has(reason)) return statusOf(record).isGone;
  if (!finished) return false;
  if (reason === "unhealthy") {
    const isPaused = isRecent(finished.at, healingPause(record, config), now);
    return isPaused && kinds.every((kind) => wasAbout(record, kind));
  }
  const isSame = reason === "gone" && intents.some((intent) => intent.reason === reason);
  return isSame && isRecent(finished.at, PAUSE_SECONDS, now);
}

/** Whether the last healing dealt with this kind of finding. Any other kind is sent without waiting for the pause to end. */
function wasAbout(record: NodeRecord, kind: string): boolean {
  const { intents, heard = [] } = record;
  // If a drain was waiting for the healing, the record keeps only the keys of the healing's intents.
  const isHealing = intents.some(({ reason }) => reason === "unhealthy");
  const keys = isHealing ? intents.map(({ key }) => key) : heard;
  const verdict = conditionNamed(statusOf(record).condition?.verdict);
  return verdict?.finding?.key === kind || keys.some((key) => key.includes(`/${kind}/`));
}

// A problem that heal-node can't solve or does not see is not sent every minute.
function healingPause(record: NodeRecord, config: Config): number {
  const { flow, finished, group } = record;
  if (flow !== "heal-node") return 0;
  const { condition, isOnlySuspected } = statusOf(record);
  if (isOnlySuspected) return DISAGREED_SECONDS;
  if (finished?.outcome === "reported") return policiesOf(config, group).heal.restartWindowSeconds;
  return finished?.outcome === "recovered" && !condition ? DISAGREED_SECONDS : 0;
}

function isRecent(at: Date, seconds: number, now: Date): boolean {
  return secondsBetween(at, now) < seconds;
}
