import type { DisruptionPolicy, SingleReplica } from "../contracts/config/disruption.ts";
import type { JobRef, TaskGroupOutline } from "./ports/workloads.ts";

/** What the disruption policy and the job's `meta` together say about a task group. */
export interface Rules {
  readonly singleReplica: SingleReplica;
  readonly leaveData: boolean;
  readonly keepNode: boolean;
  readonly mayBeDown: boolean;
}

/** Precedence for each setting: the `meta` of the task group or job, then the first rule that sets it, then the policy. */
export function rulesFor(
  { namespace, jobId, overrides }: JobRef & Pick<TaskGroupOutline, "overrides">,
  policy: DisruptionPolicy,
): Rules {
  const sources = [overrides, ...matchingRules({ namespace, jobId }, policy)];
  const first = <Key extends keyof Rules>(key: Key): (typeof overrides)[Key] =>
    sources.find((source) => source[key] !== undefined)?.[key];
  return {
    singleReplica: first("singleReplica") ?? policy.singleReplica,
    leaveData: first("leaveData") ?? false,
    keepNode: first("keepNode") ?? false,
    mayBeDown: first("mayBeDown") ?? false,
  };
}

/** Whether this host path or volume may be deleted with its node, because it matches `leavePaths` in a rule for the job. */
export function isDisposablePath(job: JobRef, source: string, policy: DisruptionPolicy): boolean {
  const patterns = matchingRules(job, policy).flatMap(({ leavePaths = [] }) => leavePaths);
  return patterns.some((pattern) => matches(pattern, source));
}

function matchingRules(
  { namespace, jobId }: JobRef,
  { rules }: DisruptionPolicy,
): DisruptionPolicy["rules"] {
  return rules.filter((rule) => matches(rule.namespace, namespace) && matches(rule.job, jobId));
}

/** `*` matches any text. Uses no regular expression, which could backtrack catastrophically on a long name. */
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
