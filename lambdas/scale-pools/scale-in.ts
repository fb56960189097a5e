import { jobName } from "../../core/cluster/job-names.ts";
import type { CapacityItem } from "../../core/contracts/stored/capacity.ts";
import { listed, oneLine } from "../../core/contracts/util/text.ts";
import { formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import type { ScaleUp } from "./grow.ts";
import type { NodeGroup } from "./node-group.ts";
import type { ScalePass } from "./pass.ts";
import { type Candidate, dueAt, planShrinking, recentRestarts, type Shrinking } from "./shrink.ts";
import type { ShrinkSurvey, Survey } from "./survey.ts";

/**
 * Asks drain-client to remove the nodes that are due, and says in the journal why the others stay.
 * @param scaleUps one for each group with `capacity`.
 * @param gapOf why the survey may be incomplete for a group, which then does not shrink.
 */
export async function scaleIn(
  pass: ScalePass,
  scaleUps: readonly ScaleUp[],
  gapOf: (nodeGroup: NodeGroup) => string | undefined,
  survey: ShrinkSurvey,
): Promise<Pick<Shrinking, "unneeded" | "kept"> & Pick<CapacityItem, "restarted">> {
  const blockedGroups = new Map(
    scaleUps.map((each) => [each.nodeGroup, gapOf(each.nodeGroup) ?? whyShrinkingIsBlocked(each)]),
  );
  const shrinkable = [...blockedGroups].flatMap(([nodeGroup, why]) => (why ? [] : nodeGroup));
  const plan = planShrinking(shrinkable, survey);
  logCancelled(pass, plan, blockedGroups, survey);
  // No node is removed during a roll of its pool: the roll's new nodes may well be empty, and it still has to check
  // them.
  const rolling = plan.due.length > 0 ? await pass.ports.rolling() : new Set();
  const rollingGroups = survey.nodeGroups.filter(({ name }) => rolling.has(name));
  const checks = plan.due.map(async (candidate) => {
    const isPoolRolling = rollingGroups.some(
      ({ config }) => config.join.nodePool === candidate.node.nodePool,
    );
    if (isPoolRolling)
      blockedGroups.set(candidate.nodeGroup, "a roll of its node pool is in progress");
    const since = isPoolRolling ? survey.now : await unneededSince(candidate, pass);
    return [candidate, { ...candidate, since }] as const;
  });
  const changed = new Map<Candidate, Candidate>();
  for (const [candidate, checked] of await Promise.all(checks)) {
    changed.set(candidate, dueAt(checked) > survey.now ? checked : requestRemoval(pass, checked));
  }
  for (const [nodeGroup, why] of blockedGroups)
    logWhyNot(pass, nodeGroup, why ?? whyNoNodeLeaves(nodeGroup, plan, survey.now));
  const restarts = [...changed.values()].flatMap(({ askedAt: at, restarts = [] }) =>
    at ? restarts.map((service) => ({ ...service, at })) : [],
  );
  return {
    unneeded: plan.unneeded.map((each) => changed.get(each) ?? each),
    kept: plan.kept,
    restarted: [...recentRestarts(survey), ...restarts],
  };
}

/** Why the group may not shrink now, whatever runs on its nodes. */
function whyShrinkingIsBlocked({ nodeGroup, isWanted }: ScaleUp): string | undefined {
  if (nodeGroup.config.capacity?.shrink === "never") return "capacity.shrink is never";
  if (nodeGroup.hasWeights) return "it uses instance weights, which Drover can't scale";
  if (nodeGroup.mode === "pause") return "Drover is paused";
  return isWanted ? "a job or a drain waits for capacity" : undefined;
}

function logCancelled(
  pass: ScalePass,
  { unneeded, blockers }: Shrinking,
  blockedGroups: ReadonlyMap<NodeGroup, string | undefined>,
  { before }: Survey,
): void {
  const stillUnneeded = new Set(unneeded.map(({ instanceId }) => instanceId));
  for (const { instanceId, askedAt } of before.unneeded) {
    if (!askedAt || stillUnneeded.has(instanceId)) continue;
    const [, why = blockers.get(instanceId)] =
      [...blockedGroups].find(([{ nodes }]) => nodes.has(instanceId)) ?? [];
    pass.saw(why ? `${instanceId} stays: ${why}` : `${instanceId} has left its group`);
  }
}

/** Why the group does not shrink; undefined while one of its nodes is unneeded and on its way to removal. */
function whyNoNodeLeaves(nodeGroup: NodeGroup, plan: Shrinking, now: Date): string | undefined {
  const { members, desiredCapacity, minSize } = nodeGroup;
  if (desiredCapacity <= minSize) return `it is at its minimum of ${minSize}`;
  const unneeded = plan.unneeded.filter((each) => each.nodeGroup === nodeGroup);
  if (unneeded.some((each) => each.askedAt || plan.due.includes(each))) return undefined;
  const isHeldBack = unneeded.some((each) => dueAt(each) <= now);
  if (isHeldBack) return "the disruption budget of its node pool is used up";
  if (unneeded.length > 0) return undefined;
  const ids = members.map(({ instanceId }) => instanceId).filter((id) => plan.blockers.has(id));
  const byReason = Map.groupBy(ids.sort(), (id) => plan.blockers.get(id));
  const reasons = [...byReason].map(([why, [id, ...others]]) =>
    others.length > 0 ? `${id} and ${others.length} more: ${why}` : `${id}: ${why}`,
  );
  return listed(reasons, "; ");
}

/**
 * The minimum interval between journal lines about why a group does not shrink. It limits changed reasons, which a busy
 * pool has all the time. An unchanged reason is repeated daily, since journal lines expire.
 */
const LOG_SECONDS = { changed: 300, same: 86_400 };
const MAX_TEXT_LENGTH = 1_500;

function logWhyNot(pass: ScalePass, nodeGroup: NodeGroup, reason: string | undefined): void {
  if (!reason) return;
  const { name, desiredCapacity, memory } = nodeGroup;
  const why = oneLine(`at ${desiredCapacity}: ${reason}`, MAX_TEXT_LENGTH);
  const last = memory.notShrinking;
  const seconds = LOG_SECONDS[last?.why === why ? "same" : "changed"];
  if (last && secondsBetween(last.at, pass.now) < seconds) return;
  memory.notShrinking = { why, at: pass.now };
  pass.saw(`group ${name} does not shrink and stays ${why}`);
}

/**
 * Accounts for short batch jobs that ran between two passes.
 * @returns the candidate's `since`, or the end of the node's last batch allocation if that is later.
 */
async function unneededSince({ node, since }: Candidate, { ports }: ScalePass): Promise<Date> {
  const all = await ports.nomad.allocations(node.id);
  const times = all.flatMap(({ jobType, changedAt }) =>
    jobType === "batch" ? changedAt.getTime() : [],
  );
  return new Date(Math.min(ports.clock.now().getTime(), Math.max(since.getTime(), ...times)));
}

function requestRemoval(pass: ScalePass, candidate: Candidate): Candidate {
  const { instanceId: nodeId, nodeGroup, isEmpty, load, since, restarts = [] } = candidate;
  const restarting = restarts.length > 0 ? `; that restarts ${listed(restarts.map(jobName))}` : "";
  const text = `asked drain-client to remove ${nodeId} from group ${nodeGroup.name}`;
  if (nodeGroup.mode !== "act") {
    const why = isEmpty ? "it is empty" : "its services fit on other nodes";
    if (!nodeGroup.memory.would)
      pass.logOnce(nodeGroup, "would", `would have ${text}: ${why}${restarting}`);
    return candidate;
  }
  const state = isEmpty
    ? "it has been empty"
    : `it is ${Math.round(load * 100)}% full, and its services have fitted on other nodes`;
  const why = `${state} since ${formatTime(since)}${restarting}`;
  const { now } = pass;
  const key = `scale-in/${now.toISOString()}`;
  const { name: group } = nodeGroup;
  const hint = { key, reason: "asked", scaleIn: true, group, occurredAt: now, why } as const;
  pass.hints.push({ nodeId, hint });
  pass.did(`${text}: ${why}`);
  return { ...candidate, askedAt: now };
}
