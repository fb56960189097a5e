import { UserError } from "../../views/errors.ts";
import type { Configured } from "../deployment.ts";
import { readDeployed } from "../plan/deployed.ts";
import { isSameTemplate } from "../plan/pending.ts";
import { type Deployed, makePlan, type Plan } from "../plan/plan.ts";
import { groupNamesIn, type Stack, type StackTemplate } from "./assembly.ts";
import { LockedError } from "./lock-timeout.ts";

/** The plan that the user has approved, with the deployed state and the wanted stacks from which it was made. */
export interface ApprovedPlan {
  readonly plan: Plan;
  readonly deployed: Deployed;
  readonly stacks: readonly Stack[];
}

/**
 * Detects changes since the plan was made. The lease is not enough for that, since some deployments, such as `drover
 * cdk deploy`, run without it.
 * @returns the check to run before each stack, which throws a `UserError` if the plan is out of date.
 */
export function createRecheck(
  deployment: Configured,
  approved: ApprovedPlan,
): (next: Stack) => Promise<void> {
  let known = approved.deployed.stacks;
  /** The stack that this command deployed last. It is expected to differ from `known`. */
  let previousStackId: string | undefined;
  return async (next) => {
    if (approved.deployed.unread) return;
    const now = await readDeployed(deployment, approved.stacks);
    // A first deployment needs no permission to read the deployed configuration, so it continues if that read fails
    // halfway through.
    if (now.unread && !approved.deployed.config) return;
    const withoutPrevious = (stacks: readonly StackTemplate[]) =>
      stacks.filter(({ id }) => id !== previousStackId);
    const concurrentChange = now.unread
      ? undefined
      : describeStackChange(withoutPrevious(known), withoutPrevious(now.stacks));
    if (concurrentChange && !previousStackId)
      throw new LockedError(
        `the plan is out of date, since ${concurrentChange}`,
        "Run the command again",
      );
    const why = now.unread
      ? `the deployment can't be read any more: ${now.unread}`
      : (concurrentChange ??
        describeUnplannedLoss(deployment, approved, now) ??
        describeNonEmptyGroup(next, now));
    if (why) throw new UserError(`the plan is out of date, so ${next.id} is not deployed: ${why}`);
    [known, previousStackId] = [now.stacks, next.id];
  };
}

/** Names a stack with an operation in progress. No plan is valid then, since the operation may still be rolled back. */
export function describeBusyStack(stacks: readonly StackTemplate[]): string | undefined {
  const busy = stacks.find(({ status }) => status?.endsWith("_IN_PROGRESS"));
  return (
    busy &&
    `the stack ${busy.id} is in ${busy.status}, so another deployment is running or was interrupted`
  );
}

function describeStackChange(
  known: readonly StackTemplate[],
  now: readonly StackTemplate[],
): string | undefined {
  const differing = [...known, ...now].find(({ id }) => {
    const [old, current] = [known, now].map((stacks) => stacks.find((stack) => stack.id === id));
    return !old || !current || !isSameTemplate(old, current);
  });
  return (
    describeBusyStack(now) ??
    (differing && `another deployment has changed the stack ${differing.id}`)
  );
}

/** Plans again with the current sizes, services and versions, and names a loss that the confirmed plan did not have. */
function describeUnplannedLoss(
  { config }: Configured,
  { plan, deployed, stacks }: ApprovedPlan,
  now: Deployed,
): string | undefined {
  if (!deployed.config) return undefined;
  const facts = { ...now.facts, tagged: deployed.facts.tagged };
  const unplanned = makePlan({ ...deployed, facts }, { config, stacks }).changes.find(
    ({ path, verdict, terminates = 0 }) =>
      (terminates > 0 || ["confirm", "refused"].includes(verdict)) &&
      !plan.changes.some(
        (each) =>
          each.path === path && each.verdict === verdict && (each.terminates ?? 0) >= terminates,
      ),
  );
  return unplanned && `${unplanned.path}: ${unplanned.effect}`;
}

/** An instance that Drover retains for its data does not count as terminating. */
const TERMINATING = /^Terminat(?!ing:Retained)/;

/** A group has to be empty before its removal, since CloudFormation deletes its instances without a drain. */
function describeNonEmptyGroup(next: Stack, { stacks, facts }: Deployed): string | undefined {
  const deployed = groupNamesIn(stacks.filter(({ id }) => id === next.id));
  for (const [name, { desired, instances }] of facts.groups ?? []) {
    if (!deployed.includes(name) || groupNamesIn([next]).includes(name)) continue;
    if (desired > 0 || instances.some(({ state }) => !TERMINATING.test(state)))
      return `the group ${name} would be deleted, and is not empty`;
  }
  return undefined;
}
