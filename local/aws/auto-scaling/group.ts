import { hash } from "node:crypto";
import type { ScalingPolicy, ScheduledUpdateGroupAction } from "@aws-sdk/client-auto-scaling";
import { AwsError, type Place, validationError } from "../context.ts";
import type { Launch } from "../ec2/instances.ts";
import { LaunchTemplate } from "../ec2/launch-template.ts";

/** The tag that Auto Scaling gives to what it launches. */
export const GROUP_TAG = "aws:autoscaling:groupName";

/** An instance of a group, or of its warm pool. */
export interface Member {
  readonly instanceId: string;
  readonly group: string;
  readonly zone: string;
  readonly launchedAt: Date;
  /** The version of the group's launch template that it was launched from. */
  readonly templateVersion: number;
  /** Its units of the group's sizes. */
  readonly weight: number;
  /** Its state in the group's target group. A `draining` target gets no new requests, but has open connections. */
  target?: "registered" | "draining" | undefined;
  /** As Auto Scaling spells it: `InService`, `Terminating:Wait`, `Warmed:Stopped`, … */
  lifecycleState: string;
  healthy: boolean;
  protectedFromScaleIn: boolean;
  /** When Auto Scaling chose the instance for termination, since the group was above its desired capacity. */
  scaledInAt?: Date;
  /** Where it came from when it was put into the group last. */
  origin: "EC2" | "WarmPool";
  /** It leaves the group for its warm pool. */
  returns?: boolean;
  /** When it was put into service last: its grace period begins then. */
  inServiceAt?: Date;
}

/** A group's warm pool. */
export interface WarmPool {
  readonly minSize: number;
  /** What its instances do while they wait. */
  readonly state: "Stopped" | "Running" | "Hibernated";
  /**
   * How many instances the group and its pool have together.
   * @default the group's maximum size, as on AWS
   */
  readonly maxPreparedCapacity?: number;
  /** Whether a scale-in brings instances back into the pool. @default false */
  readonly reuseOnScaleIn?: boolean;
}

/** A load balancer's target group, with which Auto Scaling registers the instances in service. */
export interface TargetGroup {
  /** How long a terminating instance keeps its connections. Its terminate hooks begin afterwards. */
  readonly deregistrationDelaySeconds: number;
  /** The health check type `ELB`: whether an instance passes the load balancer's check now. @default the type `EC2` */
  readonly passesCheck?: ((instanceId: string) => boolean) | undefined;
}

/** An Auto Scaling group. */
export interface Group {
  readonly name: string;
  readonly zones: readonly string[];
  /** What its instances are launched with. */
  readonly template: Pick<Launch, "spot" | "reserved" | "nitro" | "tags">;
  /** Its launch template, and the version that it uses. */
  readonly launchTemplate: LaunchTemplate;
  minSize: number;
  maxSize: number;
  desiredCapacity: number;
  warmPool?: WarmPool;
  /** The `WeightedCapacity` of the instance type that it launches now. Its sizes count these units. @default no weights */
  weight?: number | undefined;
  /** Only described: `weight` says what an instance counts. */
  desiredCapacityType?: string;
  /** `NewInstancesProtectedFromScaleIn`. */
  protectsNewInstances: boolean;
  targetGroup?: TargetGroup;
  /** EC2 has no instances for it, so its launches fail. */
  lacksCapacity?: boolean;
  /** Another reason that its failed launches give, such as a quota. */
  launchError?: string;
  /** EC2 has no instances in these zones, so launches go to the others. For all zones, use `lacksCapacity`. */
  exhaustedZones?: readonly string[];
  /** The instance that `AZRebalance` is launching above the desired capacity. */
  rebalancing?: Member | undefined;
  /** For so long after it was put into service a failing check does not count. */
  readonly healthCheckGraceSeconds: number;
  /** `TerminateHookAbandon=retain`: an instance whose terminate hook is abandoned is kept. */
  readonly retainOnAbandon: boolean;
  /** Its maintenance policy keeps an unhealthy instance that runs until a successor is in service. */
  readonly launchesFirst: boolean;
  readonly suspended: Set<ScalingProcess>;
  /** They are only listed: the model does not follow them. */
  readonly policies: ScalingPolicy[];
  /** Those that its instances do not get. */
  readonly tags: Record<string, string>;
  readonly scheduledActions: ScheduledUpdateGroupAction[];
  readonly hooks: Map<string, Hook>;
  readonly members: Map<string, Member>;
  /** Former members that the API still lists. */
  readonly terminated: Map<string, Member>;
}

/** Whether an instance counts towards the desired capacity. */
export function counts(member: Member): boolean {
  return !/^(Terminating|Warmed)/.test(member.lifecycleState);
}

/** The instances that count towards the desired capacity. */
export function capacity(group: Group): Member[] {
  return [...group.members.values()].filter(counts);
}

/** How much of their group's sizes these instances fill. */
export function unitsOf(members: readonly Member[]): number {
  return members.reduce((sum, { weight }) => sum + weight, 0);
}

/**
 * The zone of the next launch: the one with the fewest instances. The model assumes that an unhealthy instance does not count, so
 * that a replacement keeps the zones even.
 */
export function emptiestZone(group: Group): string | undefined {
  if (group.zones.length === 1) return group.zones[0];
  const members = [...capacity(group), ...pooled(group)].filter(({ healthy }) => healthy);
  const size = (zone: string) => members.filter((member) => member.zone === zone).length;
  const open = group.zones.filter((zone) => !group.exhaustedZones?.includes(zone));
  return open.sort((a, b) => size(a) - size(b))[0];
}

/** Whether `AZRebalance` would move an instance to the emptiest zone now. It waits for the group's other activities. */
export function needsRebalancing(group: Group): boolean {
  if (group.zones.length === 1 || group.lacksCapacity || !does(group, "AZRebalance", "Launch"))
    return false;
  const members = [...group.members.values()].filter(
    ({ lifecycleState }) => !lifecycleState.startsWith("Warmed:"),
  );
  const isSettled =
    unitsOf(members) === group.desiredCapacity &&
    members.every(({ healthy, lifecycleState }) => healthy && lifecycleState === "InService");
  if (!isSettled) return false;
  const size = zoneSizes(group);
  return size(nextToScaleIn(group)?.zone) - size(emptiestZone(group)) > 1;
}

function zoneSizes(group: Group): (zone: string | undefined) => number {
  const byZone = Map.groupBy(capacity(group), ({ zone }) => zone);
  return (zone = "") => byZone.get(zone)?.length ?? 0;
}

/** The instance a scale-in takes: of those in service that are not protected, the oldest in the fullest zones. */
export function nextToScaleIn(group: Group): Member | undefined {
  const size = zoneSizes(group);
  return [...group.members.values()]
    .filter((member) => member.lifecycleState === "InService" && !member.protectedFromScaleIn)
    .sort(
      (a, b) => size(b.zone) - size(a.zone) || a.launchedAt.getTime() - b.launchedAt.getTime(),
    )[0];
}

/** Sets the desired capacity. @throws {AwsError} ValidationError outside the group's sizes. */
export function setDesired(group: Group, desired: number): void {
  const { minSize, maxSize } = group;
  const what = `New SetDesiredCapacity value ${desired} is`;
  if (desired > maxSize) {
    throw validationError(`${what} above max value ${maxSize} for the AutoScalingGroup.`);
  }
  if (desired < minSize) {
    throw validationError(`${what} below min value ${minSize} for the AutoScalingGroup.`);
  }
  group.desiredCapacity = desired;
}

/** How to make a group. Its `instances` are in service at once; others are launched. */
export interface GroupInput
  extends Partial<Pick<Group, "weight" | "protectsNewInstances" | "targetGroup">> {
  readonly name: string;
  readonly minSize?: number;
  readonly maxSize?: number;
  /** @default as many as there are instances */
  readonly desiredCapacity?: number;
  readonly zones?: readonly string[];
  readonly hooks?: readonly HookInput[];
  /** What its instances are launched with. @default on demand, on Nitro */
  readonly template?: Group["template"];
  readonly instances?: readonly Launch[];
  /** @default 0, as in the API; the console says 300 */
  readonly healthCheckGraceSeconds?: number;
  /** `InstanceLifecyclePolicy.RetentionTriggers.TerminateHookAbandon=retain`. @default false */
  readonly retainOnAbandon?: boolean;
  /** An instance maintenance policy with `MinHealthyPercentage` 100. @default false */
  readonly launchesFirst?: boolean;
}

/** A group without instances. @throws {AwsError} ValidationError for a hook AWS would refuse. */
export function makeGroup({ region }: Place, input: GroupInput): Group {
  const desiredCapacity =
    input.desiredCapacity ?? (input.instances?.length ?? 0) * (input.weight ?? 1);
  return {
    name: input.name,
    zones: input.zones ?? [`${region}a`],
    template: input.template ?? {},
    launchTemplate: new LaunchTemplate(`lt-${hash("sha1", input.name).slice(0, 17)}`),
    minSize: input.minSize ?? 0,
    maxSize: input.maxSize ?? Math.max(desiredCapacity, 1_000),
    desiredCapacity,
    weight: input.weight,
    protectsNewInstances: input.protectsNewInstances ?? false,
    healthCheckGraceSeconds: input.healthCheckGraceSeconds ?? 0,
    retainOnAbandon: input.retainOnAbandon ?? false,
    launchesFirst: input.launchesFirst ?? false,
    suspended: new Set(),
    policies: [],
    tags: {},
    scheduledActions: [],
    hooks: new Map((input.hooks ?? []).map((hook) => [hook.name, makeHook(hook)])),
    members: new Map(),
    terminated: new Map(),
  };
}

/** The groups there are, and their instances. */
export class GroupRegistry {
  readonly #groups = new Map<string, Group>();

  /** @throws {AwsError} when there is one of that name. */
  protected add(group: Group): void {
    if (this.#groups.has(group.name)) {
      throw validationError(`AutoScalingGroup by this name already exists - ${group.name}`);
    }
    this.#groups.set(group.name, group);
  }

  groups(): Group[] {
    return [...this.#groups.values()];
  }

  /** `DeleteAutoScalingGroup` without `ForceDelete`. @throws {AwsError} ResourceInUse while the group has instances. */
  deleteGroup(name: string): void {
    if (this.group(name).members.size > 0)
      throw new AwsError("ResourceInUse", "The group still has instances, and can't be deleted.");
    this.#groups.delete(name);
  }

  findGroup(name: string): Group | undefined {
    return this.#groups.get(name);
  }

  /** @throws {AwsError} ValidationError when there is none. */
  group(name: string): Group {
    const group = this.findGroup(name);
    if (group) return group;
    throw validationError(`AutoScalingGroup name not found - no such group: ${name}`);
  }

  findMember(instanceId: string): Member | undefined {
    return this.#find(instanceId)?.member;
  }

  members(): Member[] {
    return this.groups().flatMap((group) => [...group.members.values()]);
  }

  /** An instance and its group. @throws {AwsError} ValidationError. */
  protected memberOf(instanceId: string): { group: Group; member: Member } {
    const found = this.#find(instanceId);
    if (found) return found;
    throw validationError(
      `Instance Id not found - No managed instance found for instance ID: ${instanceId}`,
    );
  }

  #find(instanceId: string): { group: Group; member: Member } | undefined {
    for (const group of this.#groups.values()) {
      const member = group.members.get(instanceId);
      if (member) return { group, member };
    }
    return undefined;
  }
}

export type Transition = "launching" | "terminating";
export type HookResult = "CONTINUE" | "ABANDON";

/** A lifecycle hook of a group. */
export interface Hook {
  readonly name: string;
  readonly transition: Transition;
  readonly heartbeatTimeoutSeconds: number;
  readonly globalTimeoutSeconds: number;
  readonly defaultResult: HookResult;
  readonly notificationMetadata?: string;
  /** A queue that is told too, besides EventBridge. */
  readonly notificationTargetArn?: string;
}

/** A hook as it is asked for. */
export type HookInput = Pick<Hook, "name" | "transition"> & Partial<Hook>;

const MAXIMUM_WAIT_SECONDS = 48 * 3_600;

/**
 * A hook with Auto Scaling's defaults: 3600 s, ABANDON, and a cap of 48 h or 100 heartbeats,
 * whichever is less.
 * @throws {AwsError} ValidationError for a heartbeat timeout outside 30–7200 s.
 */
export function makeHook(input: HookInput, before?: Hook): Hook {
  const heartbeat = input.heartbeatTimeoutSeconds ?? before?.heartbeatTimeoutSeconds ?? 3_600;
  if (heartbeat < 30 || heartbeat > 7_200) {
    throw validationError("HeartbeatTimeout must be between 30 and 7200 seconds.");
  }
  return {
    defaultResult: "ABANDON",
    ...before,
    ...input,
    heartbeatTimeoutSeconds: heartbeat,
    globalTimeoutSeconds: Math.min(MAXIMUM_WAIT_SECONDS, 100 * heartbeat),
  };
}

/** What an Auto Scaling group does by itself, and can be told not to. */
const PROCESSES = [
  "Launch",
  "Terminate",
  "AddToLoadBalancer",
  "AlarmNotification",
  "AZRebalance",
  "HealthCheck",
  "InstanceRefresh",
  "ReplaceUnhealthy",
  "ScheduledActions",
] as const;
type ScalingProcess = (typeof PROCESSES)[number];

/** The processes of those names, or all of them. @throws {AwsError} ValidationError. */
export function processesNamed(names: readonly string[]): readonly ScalingProcess[] {
  if (names.length === 0) return PROCESSES;
  return names.map((name) => {
    const known = PROCESSES.find((process) => process === name);
    if (known) return known;
    throw validationError(`Process ${name} is not supported.`);
  });
}

/** Whether a group does what all of these processes do. */
export function does(
  { suspended }: { readonly suspended: ReadonlySet<ScalingProcess> },
  ...processes: readonly ScalingProcess[]
): boolean {
  return !processes.some((process) => suspended.has(process));
}

/** The instances in a group's warm pool, or on their way into it. */
export function pooled(group: Group): Member[] {
  return [...group.members.values()].filter(
    ({ lifecycleState, returns }) =>
      returns === true || /^Warmed:(?!Terminat)/.test(lifecycleState),
  );
}

/** The instances of a pool that can be put into service now; the oldest first. */
export function readyInPool(group: Group): Member[] {
  return pooled(group).filter(({ lifecycleState }) =>
    /^Warmed:(Stopped|Running|Hibernated)$/.test(lifecycleState),
  );
}

/** How many instances a group's warm pool is to have. */
export function poolSize({ warmPool, maxSize, desiredCapacity }: Group): number {
  if (!warmPool) return 0;
  const prepared = (warmPool.maxPreparedCapacity ?? maxSize) - desiredCapacity;
  return Math.max(warmPool.minSize, prepared);
}

/** The instances that a group's description lists; those of its warm pool are described apart. */
export function outsidePool(group: Group): Member[] {
  return [...group.members.values(), ...group.terminated.values()].filter(
    ({ lifecycleState }) => !lifecycleState.startsWith("Warmed:"),
  );
}
