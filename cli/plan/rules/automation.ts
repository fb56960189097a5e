import { jobName } from "../../../core/cluster/job-names.ts";
import { groupName, serversGroup } from "../../../core/contracts/config/cluster.ts";
import { entryOf, selects } from "../../../core/contracts/config/group-names.ts";
import type { Group } from "../../../core/contracts/config/groups.ts";
import { listed } from "../../../core/contracts/util/text.ts";
import { confirm, type Edit, type Effect, warning } from "../change.ts";
import { lostVolumesWarning, poolNamed } from "../pools.ts";
import { APPLIES_AT_ONCE, dropped } from "./kinds.ts";

// The verdicts on settings that let Drover terminate machines or restart services by itself.

type DisruptionRule = Group["disruption"]["rules"][number];

/** The group or pool to which an edited field belongs. Undefined for the servers. */
function groupOf({ after, entry }: Edit): Group | undefined {
  const name = poolNamed(after, entry) ? groupName(after.name, entry) : entry;
  return after.groups.find((group) => group.name === name);
}

/** The effect of enabling patching, or of lowering its `maxAgeDays`. */
export function judgeMorePatching(edit: Edit): Effect {
  const group = groupOf(edit);
  const patching = (group ?? edit.after.cluster?.servers)?.patching;
  const when = patching?.windows?.length ? "in its windows" : "at any hour";
  const rolls = `Drover rolls the machines of ${group?.name ?? serversGroup(edit.after)} before they are ${patching?.maxAgeDays} days old, ${when}.`;
  const restarts = group?.disruption.singleReplica !== "block";
  return group
    ? withDataLossWarning(rolls + (restarts ? singleReplicaWarning(group, edit) : ""), edit)
    : warning(rolls);
}

/** The effect of a setting that lets a group shrink further, or sooner. */
export function judgeMoreShrinking(edit: Edit): Effect {
  const group = groupOf(edit);
  if (!group?.capacity || group.capacity.shrink === "never") return APPLIES_AT_ONCE;
  const restarts = group.capacity.restarts === "never" ? "" : singleReplicaWarning(group, edit);
  return withDataLossWarning(
    `Drover drains and terminates the machines of ${group.name} that its jobs don't need.${restarts}`,
    edit,
  );
}

export const REBOOTS =
  "Drover reboots a hung host that has local data. Auto Scaling terminates a host that can't boot again, with that data.";

/** The effect of switching on `heal.enabled` or `heal.replace`. */
export function judgeMoreHealing(edit: Edit): Effect {
  const { name, heal } = groupOf(edit) ?? {};
  if (!heal?.enabled) return APPLIES_AT_ONCE;
  const restarts = `Drover restarts the agents of unhealthy nodes of ${name}, and moves their failing replicas.`;
  if (!heal.replace) return warning(restarts);
  const pool = poolNamed(edit.after, edit.entry);
  return warning(
    `${restarts} It terminates a node that stays down.${pool ? lostVolumesWarning(pool) : ""}${heal.reboot ? ` ${REBOOTS}` : ""}`,
  );
}

/** The effect of adding an existing Auto Scaling group to Drover, which heals its nodes by default. */
export function judgeAddedGroup(edit: Edit): Effect {
  const { prefix } = groupOf(edit) ?? {};
  const healing = judgeMoreHealing(edit);
  if (!prefix) return healing;
  const reach = `Drover manages every group whose name begins with ${prefix}, also later ones, and its functions may terminate their instances.`;
  return warning(healing.verdict === "safe" ? reach : `${reach} ${healing.effect}`);
}

/** The effect of removing an entry from `groups`. */
export function judgeRemovedGroup({ after, entry }: Edit): Effect {
  const selecting = entryOf(after, entry);
  const narrower = after.groups.map(({ name }) => name).filter((name) => selects(entry, name));
  if (narrower.length > 0)
    return warning(
      `The groups of ${listed(narrower)} stay managed, and need their hooks. Drover no longer drains, heals or admits the instances of other groups with this prefix.`,
    );
  return warning(
    selecting
      ? `The entry ${selecting.name} selects the group from now on, so the settings of that entry apply.`
      : "Drover no longer drains, heals or admits the group's instances. Remove the group's lifecycle hooks, or they time out.",
  );
}

/** The effect of switching `keepTerminateHook` on or off. */
export function judgeKeptHook(edit: Edit): Effect {
  return warning(
    groupOf(edit)?.keepTerminateHook
      ? "In the mode act, Drover adds its terminate hook to a group that lacks it. Terminations then wait for the drain."
      : "A group that is created again has no terminate hook unless your code adds one. Existing hooks stay.",
  );
}

/** A sentence to append about restarts of single-replica services. It names the jobs if the list of services is known. */
function singleReplicaWarning({ join }: Group, { facts }: Edit): string {
  const single = (facts.services ?? []).filter(
    ({ nodePool, type, desired }) =>
      [join.nodePool, "all"].includes(nodePool) && type === "service" && desired === 1,
  );
  const jobs = listed([...new Set(single.map(jobName))]);
  return ` That can restart services with one replica${jobs && `: ${jobs}`}.`;
}

/**
 * Adds the loss of local data to an effect that terminates nodes. Local data blocks the termination, unless a disruption
 * rule accepts its loss.
 */
function withDataLossWarning(effect: string, edit: Edit): Effect {
  const jobs = newlyAcceptedLosses([], groupOf(edit)?.disruption.rules ?? []);
  if (!jobs) return warning(effect);
  const pool = poolNamed(edit.after, edit.entry);
  const loss = pool ? lostVolumesWarning(pool) : "";
  return (loss ? confirm : warning)(`${effect} It deletes the local data of ${jobs}.${loss}`);
}

/**
 * The jobs and paths whose local data the wanted rules allow to be deleted, and the old rules did not, as a text.
 * For `leaveData` the first matching rule counts, so removing an earlier `leaveData: false` also allows a new loss.
 */
export function newlyAcceptedLosses(
  old: readonly DisruptionRule[],
  wanted: readonly DisruptionRule[],
): string {
  const jobsOf = ({ namespace, job }: DisruptionRule): string => `${namespace}/${job}`;
  const protectedByEarlierRules = (
    rules: readonly DisruptionRule[],
    rule: DisruptionRule,
  ): string[] =>
    rules
      .slice(0, rules.indexOf(rule))
      .flatMap((each) => (each.leaveData === false ? jobsOf(each) : []));
  const wasLossAccepted = (rule: DisruptionRule): boolean =>
    old.some(
      (each) =>
        each.leaveData &&
        jobsOf(each) === jobsOf(rule) &&
        !dropped(protectedByEarlierRules(old, each), protectedByEarlierRules(wanted, rule)),
    );
  const pathsOf = (rules: readonly DisruptionRule[]): string[] =>
    rules.flatMap((rule) => (rule.leavePaths ?? []).map((path) => `${jobsOf(rule)} in ${path}`));
  return listed([
    ...wanted.filter((rule) => rule.leaveData && !wasLossAccepted(rule)).map(jobsOf),
    ...pathsOf(wanted).filter((path) => !pathsOf(old).includes(path)),
  ]);
}
