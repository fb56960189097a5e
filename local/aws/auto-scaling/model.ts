import { type AwsContext, AwsError, validationError } from "../context.ts";
import type { Ec2Model } from "../ec2/model.ts";
import { Fleet } from "./fleet.ts";
import {
  capacity,
  counts,
  does,
  type Group,
  type GroupInput,
  GroupRegistry,
  type HookInput,
  type HookResult,
  type Member,
  makeGroup,
  makeHook,
  processesNamed,
  setDesired,
  type TargetGroup,
  unitsOf,
  type WarmPool,
} from "./group.ts";
import {
  type ActionReference,
  type AutoScalingTimings,
  groupArn,
  Journeys,
  notifyTarget,
} from "./lifecycle-hooks.ts";

const TIMINGS: AutoScalingTimings = {
  waitBeginsSeconds: 1,
  proceedSeconds: 1,
  eventLeadSeconds: 0,
  healthCheckSeconds: 30,
  impairedSeconds: 300,
  rebalanceSeconds: 120,
  listsTerminatedSeconds: 30,
  terminateHooksAfterAbandon: true,
};

const DELETION_POLL_SECONDS = 10;

/** Auto Scaling groups, their instances and lifecycle hooks. */
export class AutoScalingModel extends GroupRegistry {
  readonly refreshes: InstanceRefreshes;
  readonly #context: AwsContext;
  readonly #fleet: Fleet;
  readonly #journeys: Journeys;

  constructor(context: AwsContext, ec2: Ec2Model, timings: Partial<AutoScalingTimings> = {}) {
    super();
    this.#context = context;
    const allTimings = { ...TIMINGS, ...timings };
    this.#journeys = new Journeys(context, allTimings);
    this.#fleet = new Fleet(context, ec2, this.#journeys, allTimings);
    this.refreshes = new InstanceRefreshes(context, this.#fleet, (name) => this.group(name));
    this.#fleet.onChange = (group) => this.refreshes.goOn(group);
    ec2.onTrouble((id, trouble) => {
      const member = this.findMember(id);
      if (!member) return;
      if (trouble === "impaired") this.#fleet.watchImpaired(this.group(member.group), member);
      else this.#fleet.failHealthCheck(this.group(member.group), member);
    });
    ec2.onStateChange(({ id, state }) => {
      const member = this.findMember(id);
      if (!member) return;
      const group = this.group(member.group);
      if (state === "running") this.#fleet.welcome(group, member);
      if (state === "stopping") this.#fleet.checkSoon(group, member);
      if (state === "shutting-down") this.#fleet.lost(group, member);
    });
  }

  createGroup(input: GroupInput): Group {
    const group = makeGroup(this.#context, input);
    this.add(group);
    for (const launch of input.instances ?? [])
      this.#fleet.launch(group, { running: true, ...launch });
    if (input.targetGroup) this.#fleet.attach(group, input.targetGroup);
    this.#fleet.reconcile(group);
    return group;
  }

  attachTargetGroup(groupName: string, targetGroup: TargetGroup): void {
    this.#fleet.attach(this.group(groupName), targetGroup);
  }

  /** What an instance waits at now. */
  waitings(instanceId: string) {
    return this.#journeys.waitings(instanceId);
  }

  putHook(groupName: string, input: HookInput): void {
    const { hooks } = this.group(groupName);
    const hook = makeHook(input, hooks.get(input.name));
    hooks.set(input.name, hook);
    notifyTarget(this.#context, hook, groupName, { Event: "autoscaling:TEST_NOTIFICATION" });
  }

  /** Deletes a hook; who waits at it goes on: CONTINUE when terminating, ABANDON when launching. */
  deleteHook(groupName: string, name: string): void {
    const { hooks } = this.group(groupName);
    const result = hooks.get(name)?.transition === "terminating" ? "CONTINUE" : "ABANDON";
    hooks.delete(name);
    this.#journeys.completeAll(groupName, name, result);
  }

  heartbeat(reference: ActionReference): void {
    this.group(reference.group);
    this.#journeys.heartbeat(reference);
  }

  complete(reference: ActionReference, result: HookResult): void {
    this.group(reference.group);
    this.#journeys.complete(reference, result);
  }

  setDesiredCapacity(groupName: string, desired: number): void {
    this.updateGroup(groupName, { desired });
  }

  /** Changes a group's sizes; the desired capacity follows into the new bounds. */
  updateGroup(name: string, change: { min?: number; max?: number; desired?: number }): void {
    const group = this.group(name);
    group.minSize = change.min ?? group.minSize;
    group.maxSize = change.max ?? group.maxSize;
    const within = Math.min(group.maxSize, Math.max(group.minSize, group.desiredCapacity));
    setDesired(group, change.desired ?? within);
    this.#fleet.reconcile(group);
    this.refreshes.goOn(group);
  }

  /**
   * Deletes a group as Terraform does without `force_delete`: it sets all sizes to 0, removes the scale-in protection, and waits
   * until the group is empty. After its timeout, Terraform fails and the group stays.
   */
  destroyGroup(name: string, timeoutSeconds = 600): void {
    const { members } = this.group(name);
    this.updateGroup(name, { min: 0, max: 0, desired: 0 });
    this.protectInstances(name, [...members.keys()], false);
    const poll = (left: number): void => {
      if (members.size === 0) this.deleteGroup(name);
      else if (left > 0)
        this.#context.clock.in(DELETION_POLL_SECONDS, () => poll(left - DELETION_POLL_SECONDS));
    };
    poll(timeoutSeconds);
  }

  /**
   * Ends an instance of a group, with or without a replacement. It is also how one that is retained
   * ends; that does not count any more, so there is nothing to decrement.
   */
  terminateInstance(instanceId: string, decrement: boolean): Member {
    const { group, member } = this.memberOf(instanceId);
    const isRetained = member.lifecycleState.endsWith(":Retained");
    if (member.lifecycleState.startsWith("Warmed:") && !isRetained) {
      throw validationError(
        `The instance ${instanceId} is in the warm pool and can't be terminated so.`,
      );
    }
    if (!counts(member) && !isRetained) return member;
    if (decrement && !isRetained) {
      if (group.desiredCapacity - member.weight < group.minSize) {
        throw validationError(
          `Currently, desiredSize equals minSize (${group.minSize}). Terminating instance without replacement will violate group's min size constraint.`,
        );
      }
      group.desiredCapacity -= member.weight;
    }
    this.#fleet.terminate(group, member);
    this.#fleet.reconcile(group);
    return member;
  }

  /** Says how an instance is; the health check replaces one that is not well. */
  setInstanceHealth(instanceId: string, healthy: boolean, respectGracePeriod = true): void {
    const { group, member } = this.memberOf(instanceId);
    this.#fleet.setHealth(group, member, healthy, respectGracePeriod);
  }

  /** Keeps instances of a group from being scaled in, and from nothing else. */
  protectInstances(groupName: string, instanceIds: readonly string[], isProtected = true): void {
    const group = this.group(groupName);
    const found = instanceIds.map((id) => group.members.get(id) ?? this.memberOf(id).member);
    for (const member of found) member.protectedFromScaleIn = isProtected;
    this.#fleet.reconcile(group);
  }

  /** EC2 has no instances for a group, or has some again. */
  setLacksCapacity(groupName: string, lacksCapacity = true): void {
    const group = this.group(groupName);
    group.lacksCapacity = lacksCapacity;
    this.#fleet.reconcile(group);
  }

  /** EC2 has no instances for a group in these zones, and has some in the others. */
  setExhaustedZones(groupName: string, zones: readonly string[]): void {
    const group = this.group(groupName);
    group.exhaustedZones = zones;
    this.#fleet.reconcile(group);
  }

  /** Has a group not do what it does by itself: `Launch`, `ReplaceUnhealthy`, … @default all */
  suspendProcesses(groupName: string, names: readonly string[] = []): void {
    const { suspended } = this.group(groupName);
    for (const process of processesNamed(names)) suspended.add(process);
  }

  /** Has a group do it again, and what was left undone meanwhile. @default all */
  resumeProcesses(groupName: string, names: readonly string[] = []): void {
    const group = this.group(groupName);
    for (const process of processesNamed(names)) group.suspended.delete(process);
    this.#fleet.reconcile(group);
    for (const member of group.members.values()) this.#fleet.checkSoon(group, member);
    this.refreshes.goOn(group);
  }

  /**
   * Gives a group a warm pool, or another one. Unless told otherwise the pool is stocked up to the
   * group's maximum size, as on AWS.
   */
  putWarmPool(groupName: string, pool: Partial<WarmPool> = {}): void {
    const group = this.group(groupName);
    group.warmPool = { minSize: 0, state: "Stopped", ...pool };
    this.#fleet.reconcile(group);
  }

  /** A scale-in into the warm pool: the hook is the same, the instance stays. */
  moveToWarmPool(instanceId: string): void {
    const { group, member } = this.memberOf(instanceId);
    group.desiredCapacity = Math.max(group.minSize, group.desiredCapacity - 1);
    this.#fleet.returnToPool(group, member);
  }

  /** A root-volume refresh: the hook is the same, the instance stays with a new disk. */
  replaceRootVolume(instanceId: string): void {
    const { group, member } = this.memberOf(instanceId);
    this.#fleet.replaceRootVolume(group, member);
  }
}

/** The replacement of all instances of a group. */
interface InstanceRefresh {
  readonly id: string;
  readonly group: string;
  readonly startedAt: Date;
  /** Instances that still have to be replaced. */
  readonly old: Set<string>;
  status: "InProgress" | "Successful" | "Failed" | "Cancelled";
}

/** Instance refreshes: a tenth of the group at once, old instances first, without checkpoints and rollback. */
class InstanceRefreshes {
  readonly #context: AwsContext;
  readonly #fleet: Fleet;
  readonly #groupNamed: (name: string) => Group;
  readonly #refreshes: InstanceRefresh[] = [];

  constructor(context: AwsContext, fleet: Fleet, groupNamed: (name: string) => Group) {
    this.#context = context;
    this.#fleet = fleet;
    this.#groupNamed = groupNamed;
  }

  start(name: string): InstanceRefresh {
    const group = this.#groupNamed(name);
    const refresh: InstanceRefresh = {
      id: this.#context.ids.uuid(),
      group: group.name,
      startedAt: this.#context.clock.now(),
      old: new Set(capacity(group).map(({ instanceId }) => instanceId)),
      status: "InProgress",
    };
    this.#refreshes.unshift(refresh);
    this.#announce(refresh, "Started");
    this.goOn(group);
    return refresh;
  }

  /** Replaces no more instances. @throws {AwsError} ActiveInstanceRefreshNotFound when no refresh runs. */
  cancel(name: string): InstanceRefresh {
    if (this.#running(name)) return this.end(name, "Cancelled");
    const text = "No in progress or pending Instance Refresh found for the Auto Scaling group.";
    throw new AwsError("ActiveInstanceRefreshNotFound", text);
  }

  /** Ends the refresh that runs, or ran last: no more instances are replaced. */
  end(name: string, status: "Failed" | "Cancelled" | "Successful"): InstanceRefresh {
    const [refresh] = this.of(name);
    if (!refresh) throw new Error(`group ${name} was never refreshed`);
    refresh.status = status;
    this.#announce(refresh, status === "Successful" ? "Succeeded" : status);
    return refresh;
  }

  /** A group's refreshes, the latest first. */
  of(name: string): InstanceRefresh[] {
    return this.#refreshes.filter(({ group }) => group === name);
  }

  /** Replaces the next instances when the group is complete. */
  goOn(group: Group): void {
    const refresh = this.#running(group.name);
    if (!refresh || !does(group, "InstanceRefresh")) return;
    const present = capacity(group);
    const serving = present.filter(({ lifecycleState }) => lifecycleState === "InService");
    if (unitsOf(serving) < group.desiredCapacity) return;
    const left = present.filter(({ instanceId }) => refresh.old.has(instanceId));
    if (left.length === 0) {
      this.end(group.name, "Successful");
      return;
    }
    const next = left.slice(
      0,
      Math.max(1, Math.floor(group.desiredCapacity / (group.weight ?? 1) / 10)),
    );
    for (const member of next) {
      refresh.old.delete(member.instanceId);
      this.#fleet.terminate(group, member);
    }
    this.#fleet.reconcile(group);
  }

  #running(name: string): InstanceRefresh | undefined {
    return this.of(name).find(({ status }) => status === "InProgress");
  }

  #announce({ id, group }: InstanceRefresh, what: string): void {
    this.#context.announce({
      source: "aws.autoscaling",
      detailType: `EC2 Auto Scaling Instance Refresh ${what}`,
      resources: [groupArn(this.#context, group)],
      detail: { InstanceRefreshId: id, AutoScalingGroupName: group },
    });
  }
}
