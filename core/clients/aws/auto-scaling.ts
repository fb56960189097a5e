import {
  type AutoScalingClient,
  type AutoScalingGroup,
  CancelInstanceRefreshCommand,
  CompleteLifecycleActionCommand,
  DescribeAutoScalingInstancesCommand,
  DescribeInstanceRefreshesCommand,
  DescribeLifecycleHooksCommand,
  DescribeScalingActivitiesCommand,
  type InstanceRefresh,
  type InstanceRefreshStatus,
  PutLifecycleHookCommand,
  paginateDescribeAutoScalingGroups,
  RecordLifecycleActionHeartbeatCommand,
  type LifecycleHook as SdkHook,
  SetInstanceHealthCommand,
  TerminateInstanceInAutoScalingGroupCommand,
} from "@aws-sdk/client-auto-scaling";
import type {
  AutoScaling,
  GroupInstance,
  LifecycleAction,
  LifecycleHook,
  ScalingGroup,
} from "../../cluster/ports/aws.ts";
import { isPattern, selects } from "../../contracts/config/group-names.ts";
import type { TerminateHook } from "../../contracts/config/hooks.ts";
import { GroupName, type InstanceId } from "../../contracts/ids.ts";
import { oneLine } from "../../contracts/util/text.ts";
import { type Clock, PortError } from "../../engine/ports/index.ts";
import { type BatchScheduler, inBatches, TtlCache } from "../cache.ts";
import { readScalingGroup } from "./scaling-group.ts";
import { chunksOf, isValidationError, NO_SUCH_GROUP, sdkCall, sdkCallOr } from "./sdk.ts";

const SYSTEM = "auto-scaling";
/** The most ids that DescribeAutoScalingInstances takes. */
const MAX_INSTANCES_PER_CALL = 50;
/** The most names that DescribeAutoScalingGroups takes. */
const MAX_GROUPS_PER_CALL = 50;
const HOOKS_TTL_SECONDS = 60;
/** Many passes read the same groups, and the account's API rate limit is only a few calls a second. */
const GROUPS_TTL_SECONDS = 15;

const NO_ACTIVE_ACTION = /No active Lifecycle Action found/i;
/** Matches `Instance Id not found - No managed instance found for instance ID i-…`, and the variant that names a group. */
const NOT_IN_A_GROUP = /Instance Id not found|is not part of Auto Scaling group/i;
/** Matches `The age of the instance (12 seconds) is less than the configured grace period of 300 seconds`. */
const WITHIN_GRACE_PERIOD = /grace period/i;

/** The Auto Scaling client. Instance and group lookups are batched; hooks and groups are cached. */
export function createAutoScaling(
  client: AutoScalingClient,
  clock: Clock,
  batchScheduler?: BatchScheduler,
): AutoScaling {
  const readGroup = inBatches(
    MAX_GROUPS_PER_CALL,
    (names: readonly string[]) => describeGroups(client, names),
    batchScheduler,
  );
  const groups = new TtlCache(clock, GROUPS_TTL_SECONDS, readGroup);
  const refreshes = new TtlCache(
    clock,
    GROUPS_TTL_SECONDS,
    async (group) => (await runningRefresh(client, group)) !== undefined,
  );
  const names = new TtlCache(clock, GROUPS_TTL_SECONDS, () => listNames(client));
  const hooks = new TtlCache(clock, HOOKS_TTL_SECONDS, (group) => describeHooks(client, group));
  return {
    instance: inBatches(
      MAX_INSTANCES_PER_CALL,
      (ids: readonly InstanceId[]) => describeInstances(client, ids),
      batchScheduler,
    ),
    group: (name, fresh) => (fresh ? groups.refresh(name) : groups.get(name)),
    resolve: (entryNames) => resolveNames(entryNames, () => names.get("all")),
    isRefreshing: (name) => refreshes.get(name),
    async cancelRefresh(AutoScalingGroupName, launchedAt) {
      const refresh = await runningRefresh(client, AutoScalingGroupName);
      const begunAt = refresh?.StartTime;
      if (!begunAt || begunAt > launchedAt || refresh.Status === "RollbackInProgress")
        return "none";
      return doneOr("none", isNotRefreshing, "autoscaling:CancelInstanceRefresh", () =>
        client.send(new CancelInstanceRefreshCommand({ AutoScalingGroupName })),
      );
    },
    hooks: (group) => hooks.get(group),
    heartbeat: (action) =>
      doneOr(
        "no-active-action",
        isActionInactive,
        "autoscaling:RecordLifecycleActionHeartbeat",
        () => client.send(new RecordLifecycleActionHeartbeatCommand(referenceOf(action))),
      ),
    complete: (action, LifecycleActionResult) =>
      doneOr("no-active-action", isActionInactive, "autoscaling:CompleteLifecycleAction", () => {
        const input = { ...referenceOf(action), LifecycleActionResult };
        return client.send(new CompleteLifecycleActionCommand(input));
      }),
    setUnhealthy: (InstanceId, { respectGracePeriod: ShouldRespectGracePeriod }) =>
      doneOr(undefined, isInNoGroup, "autoscaling:SetInstanceHealth", () => {
        const input = { InstanceId, HealthStatus: "Unhealthy", ShouldRespectGracePeriod };
        return client.send(new SetInstanceHealthCommand(input)).catch((error: unknown) => {
          // Within the grace period Auto Scaling ignores the request or refuses it. The caller repeats it in both cases.
          if (!isValidationError(error, WITHIN_GRACE_PERIOD)) throw error;
        });
      }),
    setHealthy: (InstanceId) =>
      doneOr(undefined, isInNoGroup, "autoscaling:SetInstanceHealth", () =>
        client.send(new SetInstanceHealthCommand({ InstanceId, HealthStatus: "Healthy" })),
      ),
    terminate: (InstanceId, options) =>
      doneOr(undefined, isInNoGroup, "autoscaling:TerminateInstanceInAutoScalingGroup", () => {
        const input = { InstanceId, ShouldDecrementDesiredCapacity: options?.decrement ?? false };
        const command = new TerminateInstanceInAutoScalingGroupCommand(input);
        if (options?.decrement) sendOnlyOnce(command);
        return client.send(command);
      }),
  };
}

/**
 * Keeps the SDK from sending the request again: each retry gets the result of the first attempt. The call has no idempotency
 * token, so a real retry after a timeout could lower the desired capacity twice.
 */
function sendOnlyOnce({ middlewareStack }: TerminateInstanceInAutoScalingGroupCommand): void {
  middlewareStack.add(
    (next) => {
      let sent: ReturnType<typeof next> | undefined;
      return (request) => (sent ??= next(request));
    },
    { step: "finalizeRequest", priority: "low" },
  );
}

/** Runs an SDK call. @returns "done", or `answer` if the call fails with an expected error. */
function doneOr<Answer>(
  answer: Answer,
  isExpected: (error: unknown) => boolean,
  action: string,
  call: () => Promise<unknown>,
): Promise<"done" | Answer> {
  return sdkCallOr(SYSTEM, action, isExpected, answer, async () => {
    await call();
    return "done" as const;
  });
}

/** Whether the error says that the lifecycle action is no longer active, or that its group no longer exists. */
function isActionInactive(error: unknown): boolean {
  return isValidationError(error, NO_ACTIVE_ACTION) || isGroupNotFound(error);
}

function isGroupNotFound(error: unknown): boolean {
  return isValidationError(error, NO_SUCH_GROUP);
}

function isInNoGroup(error: unknown): boolean {
  return isValidationError(error, NOT_IN_A_GROUP);
}

function isNotRefreshing(error: unknown): boolean {
  const { name } = error as Error;
  return /^ActiveInstanceRefreshNotFound(Fault)?$/.test(name) || isGroupNotFound(error);
}

function referenceOf({ group, hook, token, instanceId }: LifecycleAction) {
  return {
    AutoScalingGroupName: group,
    LifecycleHookName: hook,
    LifecycleActionToken: token,
    InstanceId: instanceId,
  };
}

async function describeInstances(client: AutoScalingClient, ids: readonly InstanceId[]) {
  const InstanceIds = [...new Set(ids)];
  const answer = await sdkCall(SYSTEM, "autoscaling:DescribeAutoScalingInstances", () =>
    client.send(new DescribeAutoScalingInstancesCommand({ InstanceIds })),
  );
  const found = new Map(answer.AutoScalingInstances?.map((each) => [each.InstanceId, each]));
  return ids.map((instanceId): GroupInstance | undefined => {
    const each = found.get(instanceId);
    if (!each?.AutoScalingGroupName || !each.LifecycleState) return undefined;
    const group = GroupName.parse(each.AutoScalingGroupName);
    return { instanceId, group, lifecycleState: each.LifecycleState };
  });
}

/** The lifecycle hooks of a group; empty if the group does not exist. @throws {PortError} of system `auto-scaling`. */
export function describeHooks(client: AutoScalingClient, group: string): Promise<LifecycleHook[]> {
  return sdkCallOr(SYSTEM, "autoscaling:DescribeLifecycleHooks", isGroupNotFound, [], async () => {
    const input = { AutoScalingGroupName: group };
    const { LifecycleHooks = [] } = await client.send(new DescribeLifecycleHooksCommand(input));
    return LifecycleHooks.map(readHook);
  });
}

/**
 * Creates Drover's terminate hook, or overwrites a hook of that name.
 * @returns undefined if the group does not exist.
 */
export function putTerminateHook(
  client: AutoScalingClient,
  group: string,
  { name, heartbeatSeconds }: TerminateHook,
): Promise<"done" | undefined> {
  const command = new PutLifecycleHookCommand({
    AutoScalingGroupName: group,
    LifecycleHookName: name,
    LifecycleTransition: "autoscaling:EC2_INSTANCE_TERMINATING",
    HeartbeatTimeout: heartbeatSeconds,
    DefaultResult: "CONTINUE",
  });
  return doneOr(undefined, isGroupNotFound, "autoscaling:PutLifecycleHook", () =>
    client.send(command),
  );
}

const TRANSITIONS: Record<string, LifecycleHook["transition"]> = {
  "autoscaling:EC2_INSTANCE_LAUNCHING": "launching",
  "autoscaling:EC2_INSTANCE_TERMINATING": "terminating",
};

const DEFAULT_HEARTBEAT_TIMEOUT_SECONDS = 3_600;
const MAX_GLOBAL_TIMEOUT_SECONDS = 48 * 3_600;

/** Converts the SDK's lifecycle hook. @throws {PortError} `invalid` for an unknown transition. */
function readHook(hook: SdkHook): LifecycleHook {
  const transition = TRANSITIONS[hook.LifecycleTransition ?? ""];
  if (!transition || !hook.LifecycleHookName) {
    const text = `autoscaling:DescribeLifecycleHooks: hook ${hook.LifecycleHookName} has the unknown transition ${hook.LifecycleTransition}`;
    throw new PortError(SYSTEM, "invalid", text);
  }
  const heartbeatTimeoutSeconds = hook.HeartbeatTimeout ?? DEFAULT_HEARTBEAT_TIMEOUT_SECONDS;
  return {
    name: hook.LifecycleHookName,
    transition,
    heartbeatTimeoutSeconds,
    globalTimeoutSeconds:
      hook.GlobalTimeout ?? Math.min(MAX_GLOBAL_TIMEOUT_SECONDS, 100 * heartbeatTimeoutSeconds),
  };
}

async function describeGroups(client: AutoScalingClient, names: readonly string[]) {
  const groups = (await listGroups(client, names)).map(readScalingGroup);
  const found = new Map<string, ScalingGroup>(groups.map((group) => [group.name, group]));
  return names.map((name) => found.get(name));
}

/** Auto Scaling has no filter for a prefix, so a pattern needs the names of all groups. */
async function resolveNames<Name extends string>(
  names: readonly Name[],
  listAll: () => Promise<GroupName[]>,
): Promise<(Name | GroupName)[]> {
  const all = names.some(isPattern) ? await listAll() : [];
  return names.flatMap<Name | GroupName>((name) =>
    isPattern(name) ? all.filter((each) => selects(name, each)) : name,
  );
}

function listNames(client: AutoScalingClient): Promise<GroupName[]> {
  return sdkCall(SYSTEM, "autoscaling:DescribeAutoScalingGroups", async () => {
    const pages = paginateDescribeAutoScalingGroups(
      { client, pageSize: 100 },
      { IncludeInstances: false },
    );
    const groups = (await Array.fromAsync(pages)).flatMap((page) => page.AutoScalingGroups ?? []);
    // An account may have groups whose names Drover does not accept.
    return groups.flatMap((group) => GroupName.safeParse(group.AutoScalingGroupName).data ?? []);
  });
}

/**
 * Describes the groups that have these names, or that these patterns select. Omits names that do not exist.
 * @throws {PortError} of system `auto-scaling`.
 */
export async function listGroups(
  client: AutoScalingClient,
  names: readonly string[],
): Promise<AutoScalingGroup[]> {
  const found: AutoScalingGroup[] = [];
  const resolved = await resolveNames(names, () => listNames(client));
  for (const AutoScalingGroupNames of chunksOf([...new Set(resolved)], MAX_GROUPS_PER_CALL)) {
    await sdkCall(SYSTEM, "autoscaling:DescribeAutoScalingGroups", async () => {
      const pages = paginateDescribeAutoScalingGroups({ client }, { AutoScalingGroupNames });
      for await (const { AutoScalingGroups = [] } of pages) found.push(...AutoScalingGroups);
    });
  }
  return found;
}

/** The statuses of an unfinished refresh. */
const UNFINISHED_STATUSES: ReadonlySet<InstanceRefreshStatus | undefined> = new Set([
  "Pending",
  "InProgress",
  "Cancelling",
  "RollbackInProgress",
  "Baking",
]);

/** Reads only the first page: the newest refreshes come first, and a group runs only one refresh at a time. */
export function runningRefresh(
  client: AutoScalingClient,
  group: string,
): Promise<InstanceRefresh | undefined> {
  const action = "autoscaling:DescribeInstanceRefreshes";
  return sdkCallOr(SYSTEM, action, isGroupNotFound, undefined, async () => {
    const input = { AutoScalingGroupName: group };
    const { InstanceRefreshes } = await client.send(new DescribeInstanceRefreshesCommand(input));
    return (InstanceRefreshes ?? []).find(({ Status }) => UNFINISHED_STATUSES.has(Status));
  });
}

/**
 * The status message of the group's latest failed launch since the given time. Auto Scaling lists the activities in progress
 * first, and then the newest.
 */
export async function readFailedLaunch(
  client: AutoScalingClient,
  group: string,
  since: Date,
): Promise<string | undefined> {
  const command = new DescribeScalingActivitiesCommand({
    AutoScalingGroupName: group,
    MaxRecords: 20,
  });
  const { Activities = [] } = await sdkCall(
    "auto-scaling",
    "autoscaling:DescribeScalingActivities",
    () => client.send(command),
  );
  const failed = Activities.find(
    ({ StatusCode, StatusMessage, StartTime = since, EndTime = StartTime }) =>
      (StatusCode === "Failed" || StatusCode === "Cancelled") && StatusMessage && EndTime >= since,
  );
  return failed?.StatusMessage && oneLine(failed.StatusMessage, 600);
}
