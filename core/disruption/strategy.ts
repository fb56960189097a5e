import type { GroupOutline, JobRef, TaskGroup } from "../cluster/ports/workloads.ts";
import type { DisruptionPolicy, SingleReplica } from "../contracts/config/disruption.ts";

/** What the disruption policy and the job's `meta` together say about a task group. */
export interface Rules {
  readonly singleReplica: SingleReplica;
  readonly leaveData: boolean;
  readonly keepNode: boolean;
}

export type Strategy = { readonly how: "migrate" | "surge" | "restart" } | Blocked;

export type Blocker =
  | "local-data"
  | "last-replica"
  | "no-capacity"
  | "no-migration"
  | "pinned"
  | "dependency"
  | "degraded"
  | "unknown";

export interface Blocked {
  readonly how: "blocked";
  readonly blocker: Blocker;
  /** The particulars, as a clause. */
  readonly cause?: string | undefined;
  /** A rule of the disruption policy would lift it. */
  readonly isByPolicy?: boolean;
}

/** The `meta` of a task group or its job counts most, then the first rule that has the setting, then the policy. */
export function rulesFor(
  { namespace, jobId, overrides }: JobRef & Pick<GroupOutline, "overrides">,
  policy: DisruptionPolicy,
): Rules {
  const sources = [overrides, ...matchingRules({ namespace, jobId }, policy)];
  const first = <Key extends keyof Rules>(key: Key): (typeof overrides)[Key] =>
    sources.find((source) => source[key] !== undefined)?.[key];
  return {
    singleReplica: first("singleReplica") ?? policy.singleReplica,
    leaveData: first("leaveData") ?? false,
    keepNode: first("keepNode") ?? false,
  };
}

function matchingRules(
  { namespace, jobId }: JobRef,
  { rules }: DisruptionPolicy,
): DisruptionPolicy["rules"] {
  return rules.filter((rule) => matches(rule.namespace, namespace) && matches(rule.job, jobId));
}

/** `*` is any text. A regular expression could take for ever on a long name. */
function matches(pattern: string, name: string): boolean {
  const [head = "", ...parts] = pattern.split("*");
  const tail = parts.pop();
  if (tail === undefined) return name === head;
  let position = head.length;
  for (const part of parts) {
    const found = name.indexOf(part, position);
    if (found < 0) return false;
    position = found + part.length;
  }
  return name.startsWith(head) && name.slice(position).endsWith(tail);
}

/** The data of a task group that would be lost with its node, and that nobody has given up. */
export function localDataOf(
  group: JobRef & Pick<GroupOutline, "overrides" | "localData">,
  policy: DisruptionPolicy,
): readonly string[] {
  if (rulesFor(group, policy).leaveData) return [];
  if (group.overrides.leaveData === false) return group.localData;
  const patterns = matchingRules(group, policy).flatMap(({ leavePaths = [] }) => leavePaths);
  return group.localData.filter((data) => {
    const source = /^\w+ (?:path|volume) (.+)$/s.exec(data)?.[1];
    return !source || !patterns.some((pattern) => matches(pattern, source));
  });
}

/** Nomad accepts `migrate { max_parallel = 0 }`, and then stops the allocations only at a drain's deadline. */
export function migrationBlocker({ maxParallel }: TaskGroup): Blocked | undefined {
  return maxParallel === 0 ? { how: "blocked", blocker: "no-migration" } : undefined;
}

export function localDataBlocker(group: TaskGroup, policy: DisruptionPolicy): Blocked | undefined {
  const data = localDataOf(group, policy);
  return data.length > 0 ? byPolicy("local-data", data.join(" and ")) : undefined;
}

function byPolicy(blocker: Blocker, cause?: string): Blocked {
  return { how: "blocked", blocker, cause, isByPolicy: true };
}

/** How a task group leaves a node, apart from its local data. */
export function singleReplicaStrategy(group: TaskGroup, policy: DisruptionPolicy): Strategy {
  if (group.count !== 1) return { how: "migrate" };
  const cause = whyNoSurge(group);
  switch (rulesFor(group, policy).singleReplica) {
    case "auto":
      // An autoscaler would remove the second replica just when the drain begins.
      if (group.isAutoscaled) return { how: "restart" };
      return { how: group.hasCanary && !cause && !group.localData.length ? "surge" : "restart" };
    case "surge":
      return cause ? byPolicy("last-replica", cause) : { how: "surge" };
    case "restart":
      return { how: "restart" };
    case "block":
      return byPolicy("last-replica");
  }
}

function whyNoSurge({ volumes, disk, maxCount }: TaskGroup): string | undefined {
  const volume = volumes.find(({ isExclusive }) => isExclusive);
  if (volume) return `a second replica can't share its volume ${volume.source}`;
  if (disk !== "plain") return "a second replica would not have its sticky disk";
  return maxCount < 2 ? "its scaling block allows no second replica" : undefined;
}

/** The entry of `disruption.rules` that lifts a blocker, as YAML. Undefined if no rule would. */
export function ruleThatAllows({ namespace, jobId }: JobRef, blocker: string): string | undefined {
  const setting = { "local-data": "leaveData: true", "last-replica": "singleReplica: restart" }[
    blocker
  ];
  return (
    setting &&
    `{ namespace: ${JSON.stringify(namespace)}, job: ${JSON.stringify(jobId)}, ${setting} }`
  );
}
