import { isDeepStrictEqual } from "node:util";
import { isServersGroup, serversGroup } from "../../core/contracts/config/cluster.ts";
import { printError } from "../output.ts";
import type { Plan } from "../plan/plan.ts";
import { describeSkipped, updateMachines } from "../sites.ts";
import type { Step } from "../steps.ts";
import { checkQuotas, checkSettings, createServiceLinkedRole } from "./account.ts";
import { isEmpty, type Stack, type StackTemplate } from "./assembly.ts";
import {
  awaitJobsRemoved,
  checkRunbookPermissions,
  emptyGroup,
  groupsOf,
  rollGroup,
} from "./cluster.ts";
import {
  bootstrap,
  copySoftwareIfMissing,
  deployStack,
  importResources,
  type Job,
} from "./stacks.ts";
import { takeSnapshot } from "./upgrade.ts";

/**
 * The revisions of the stacks that a deployment passes through: from `deployed` via `first` to `wanted`. Each list is
 * in dependency order.
 */
export interface Route {
  readonly deployed: readonly StackTemplate[];
  /**
   * The stacks that are deployed first. If nodes or jobs have to be removed, these are the stacks of an intermediate
   * configuration (the plan's `transition`). Otherwise they are the wanted stacks.
   */
  readonly first: readonly Stack[];
  readonly wanted: readonly Stack[];
  /**
   * Set for an upgrade without `--roll`: a configuration with the old versions, which the pools keep until the servers
   * are upgraded.
   */
  readonly oldVersionsConfig?: Pick<Job, "config" | "file"> | undefined;
}

/** A step of a deployment. */
export interface DeployStep extends Step {
  /** The stack that the step changes. */
  readonly stack?: Stack;
}

/** The steps that carry out a plan, in order: additions, the removal of jobs and nodes, the removal of resources, and rolls. */
export function stepsOf(job: Job, plan: Plan, route: Route): DeployStep[] {
  const { groups = [], removesJobs } = plan.transition ?? {};
  const rolls = job.roll ? groupsOf(job.config) : [];
  const steps = [
    step("Bootstrap the account, if it is not", () => prepareAccount(job, plan, route)),
    (groups.length > 0 || (plan.isUpgrade && job.roll)) &&
      step("Check the permissions to start and follow runbooks", () =>
        checkRunbookPermissions(job),
      ),
    plan.needsSnapshot &&
      job.roll &&
      step("Take snapshots of the servers", () => takeSnapshot(job)),
    ...withDetachmentsFirst(route).flatMap((stack) => stepsOfStack(job, plan, route, stack)),
    removesJobs && step("Wait until the platform's jobs are removed", () => awaitJobsRemoved(job)),
    ...groups.map((group) =>
      step(`Drain and terminate the nodes of ${group}`, () => emptyGroup(job, group)),
    ),
    ...removalsOf(route).map((stack) =>
      step(
        `Finish the removal in ${stack.id} (${stack.name})`,
        () => deployStack(job, stack),
        stack,
      ),
    ),
    ...rolls
      .filter((group) => !isServersGroup(job.config, group))
      .map((group) => rollStep(job, group)),
    job.roll &&
      job.config.groups.some(({ site }) => site) &&
      step("Update the machines outside AWS", () => updateSites(job)),
  ];
  return steps.flatMap((each) => each || []);
}

function step(title: string, run: Step["run"], stack?: Stack): DeployStep {
  return { title, run, ...(stack && { stack }) };
}

function rollStep(job: Job, group: string): Step {
  return step(`Roll ${group}, if it is outdated`, () => rollGroup(job, group));
}

/** Only warns about unreachable machines: a machine that is switched off must not fail every deployment. */
async function updateSites(job: Job): Promise<void> {
  const skipped = await updateMachines(job);
  if (skipped.length > 0) printError(`Warning: ${describeSkipped(skipped)}.`);
}

async function prepareAccount(job: Job, { isNew, changes }: Plan, route: Route): Promise<void> {
  const { wanted } = route;
  if (isNew) await checkQuotas(wanted, job.config);
  await checkSettings(route, job.config, changes);
  if (wanted[0]) await bootstrap(job, wanted[0]);
  if (isNew) await createServiceLinkedRole(job.config);
}

function stepsOfStack(
  job: Job,
  plan: Plan,
  { oldVersionsConfig }: Route,
  stack: Stack,
): (DeployStep | false | undefined)[] {
  const { id, name } = stack;
  const retained = plan.retained.filter((each) => each.stack === id);
  return [
    retained.length > 0 &&
      step(
        `Import the retained resources of ${id}`,
        () => importResources(job, stack, retained),
        stack,
      ),
    step(
      `${isEmpty(stack) ? "Empty" : "Deploy"} ${id} (${name})`,
      () => deployStack(job, stack),
      stack,
    ),
    // Foundation has the bucket, and every stack with machines needs the software.
    id === "Foundation" &&
      step("Copy the software, if it is missing", () => copySoftwareIfMissing(job)),
    id === "Foundation" &&
      oldVersionsConfig &&
      step("Copy the software that the pools keep, if it is missing", () =>
        copySoftwareIfMissing(oldVersionsConfig),
      ),
    // Roll the servers before the pools are deployed, so that no new client is newer than the servers.
    id === "Servers" && job.roll && rollStep(job, serversGroup(job.config)),
  ];
}

/** The outputs of Platform that pools attach: a policy and target groups, which can't be deleted while they are attached. */
const ATTACHMENT = /^(NodePolicyArn|TargetGroupArn)/;

/**
 * If the pools lose an attachment and gain none, deploys Pools before Platform, so that the policy or target group is
 * detached before it is deleted.
 */
function withDetachmentsFirst({ deployed, first }: Route): readonly Stack[] {
  const attachmentsOf = (stacks: readonly StackTemplate[]): Set<string> =>
    new Set(stacks.flatMap(({ outputs }) => outputs.filter((output) => ATTACHMENT.test(output))));
  const [before, after] = [attachmentsOf(deployed), attachmentsOf(first)];
  if (after.size === before.size || [...after].some((each) => !before.has(each))) return first;
  return first.toSorted((a, b) => Number(a.id === "Platform") - Number(b.id === "Platform"));
}

/**
 * The wanted stacks that differ from the transition's, and so need a second deployment. They are in reverse dependency
 * order, so that a group is deleted before it leaves the functions' configuration.
 */
function removalsOf({ first, wanted }: Route): Stack[] {
  return first
    .toReversed()
    .flatMap(({ id, resources, outputs }) =>
      wanted.filter(
        (stack) =>
          stack.id === id &&
          !isDeepStrictEqual([stack.resources, stack.outputs], [resources, outputs]),
      ),
    );
}
