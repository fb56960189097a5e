import type { InstanceState } from "../../../core/cluster/ports/aws.ts";
import { secondsBetween } from "../../../core/contracts/util/time.ts";
import { type AwsContext, validationError } from "../context.ts";
import type { Launch } from "../ec2/instances.ts";
import type { Ec2Model } from "../ec2/model.ts";
import {
  capacity,
  does,
  emptiestZone,
  GROUP_TAG,
  type Group,
  type Member,
  needsRebalancing,
  nextToScaleIn,
  pooled,
  poolSize,
  readyInPool,
  type TargetGroup,
  unitsOf,
} from "./group.ts";
import {
  type AutoScalingTimings,
  activityEvent,
  type Journeys,
  PASSAGES,
} from "./lifecycle-hooks.ts";

/** An instance that waits at a hook is not checked before it is in service, or rests in the pool. */
const CHECKED =
  /^(InService|ReplacingRootVolume:Proceed|RootVolumeReplaced|Warmed:(Stopped|Running|Hibernated))$/;

/** A target group's default health check: every 30 s, and a target is unhealthy after two failures. */
const TARGET_CHECK_SECONDS = 30;

/**
 * Brings groups to their capacities: launches, puts into service, stocks warm pools, takes out of
 * service and lets go, through the lifecycle hooks on the way.
 */
export class Fleet {
  readonly #context: AwsContext;
  readonly #ec2: Ec2Model;
  readonly #journeys: Journeys;
  readonly #timings: AutoScalingTimings;
  /** The groups for which a run of `AZRebalance` is scheduled. */
  readonly #uneven = new Set<Group>();
  /** Hears of a group whose instances have come or gone. */
  onChange: (group: Group) => void = () => {};

  constructor(context: AwsContext, ec2: Ec2Model, journeys: Journeys, timings: AutoScalingTimings) {
    this.#context = context;
    this.#ec2 = ec2;
    this.#journeys = journeys;
    this.#timings = timings;
  }

  /** Starts or ends instances until the group has what it is to have, and then its warm pool. */
  reconcile(group: Group): void {
    const present = unitsOf(
      capacity(group).filter(({ healthy }) => healthy || !group.launchesFirst),
    );
    const [launches, terminates] = [
      does(group, "Launch") && !group.lacksCapacity,
      does(group, "Terminate"),
    ];
    for (let n = present; launches && n < group.desiredCapacity; n += group.weight ?? 1)
      this.#addOne(group);
    const { rebalancing } = group;
    const isAhead =
      rebalancing?.lifecycleState.startsWith("Pending") &&
      group.members.has(rebalancing.instanceId);
    if (!isAhead) group.rebalancing = undefined;
    let surplus = present - group.desiredCapacity - (group.rebalancing?.weight ?? 0);
    while (terminates && surplus > 0) {
      const member = nextToScaleIn(group);
      // With weights, a group stays above its desired capacity rather than fall below it.
      if (!member || member.weight > surplus) break;
      surplus -= member.weight;
      if (rebalancing?.lifecycleState !== "InService")
        member.scaledInAt = this.#context.clock.now();
      if (group.warmPool?.reuseOnScaleIn) this.returnToPool(group, member);
      else this.terminate(group, member);
    }
    if (group.warmPool && launches) this.#stock(group);
    this.#rebalanceSoon(group);
  }

  /** `AZRebalance` launches first, even above the maximum size. Once that instance is in service, `reconcile` ends the surplus. */
  #rebalanceSoon(group: Group): void {
    if (this.#uneven.has(group) || !needsRebalancing(group)) return;
    this.#uneven.add(group);
    this.#context.clock.in(this.#timings.rebalanceSeconds, () => {
      this.#uneven.delete(group);
      if (needsRebalancing(group)) group.rebalancing = this.launch(group, {});
    });
  }

  /** Launches an instance into the group, or into its warm pool; one that runs is in service. */
  launch(group: Group, launch: Launch, into: "group" | "pool" = "group"): Member {
    const zone = launch.zone ?? emptiestZone(group);
    const id = launch.id ?? this.#context.ids.instanceId();
    const pending = into === "pool" ? "Warmed:Pending" : "Pending";
    const member: Member = {
      instanceId: id,
      group: group.name,
      zone: zone ?? `${this.#context.region}a`,
      launchedAt: this.#context.clock.now(),
      templateVersion: group.launchTemplate.used,
      lifecycleState: launch.running ? "InService" : pending,
      healthy: true,
      weight: group.weight ?? 1,
      protectedFromScaleIn: group.protectsNewInstances,
      origin: "EC2",
    };
    group.members.set(id, member);
    const tags = {
      ...group.template.tags,
      ...launch.tags,
      [GROUP_TAG]: group.name,
      "aws:ec2launchtemplate:id": group.launchTemplate.id,
      "aws:ec2launchtemplate:version": String(member.templateVersion),
    };
    const imageId = group.launchTemplate.imageOf();
    this.#ec2.run({ ...group.template, imageId, ...launch, id, zone: member.zone, tags });
    return member;
  }

  /** EC2 says that an instance runs: now it comes to its launch hooks. */
  welcome(group: Group, member: Member): void {
    if (member.lifecycleState === "Warmed:Pending") {
      this.#journeys.start(group, member, PASSAGES.intoWarmPool, (result) => {
        if (result === "ABANDON") this.#abandoned(group, member);
        else this.#rest(group, member);
      });
    }
    if (member.lifecycleState !== "Pending") return;
    const passage = member.origin === "WarmPool" ? PASSAGES.outOfWarmPool : PASSAGES.launch;
    this.#journeys.start(group, member, passage, (result) => {
      if (result === "ABANDON") this.#abandoned(group, member);
      else {
        this.#announce("Launch", "Successful", member);
        this.#serve(group, member);
      }
    });
  }

  /**
   * Ends an instance of the group or its pool, through the terminate hooks. One that is retained has been
   * through them.
   */
  terminate(group: Group, member: Member): void {
    if (member.lifecycleState.endsWith(":Retained")) {
      this.#leave(group, member, "Proceed");
      return;
    }
    const isWarmed = member.lifecycleState.startsWith("Warmed:");
    const passage = isWarmed ? PASSAGES.terminateWarmed : PASSAGES.terminate;
    this.#journeys.start(group, member, passage, (result) => {
      const isRetained = group.retainOnAbandon && result === "ABANDON";
      this.#leave(group, member, isRetained ? "Retained" : "Proceed");
    });
  }

  /** Takes an instance out of service into the warm pool, through the same terminate hooks. */
  returnToPool(group: Group, member: Member): void {
    member.returns = true;
    this.#journeys.start(group, member, PASSAGES.toWarmPool, () => this.#rest(group, member));
  }

  /**
   * Gives an instance a new root volume, through the same terminate hooks, whatever their result. One
   * that can't get it is replaced.
   */
  replaceRootVolume(group: Group, member: Member): void {
    this.#journeys.start(group, member, PASSAGES.replaceRootVolume, () => {
      if (this.#ec2.find(member.instanceId)?.state !== "running") {
        this.checkSoon(group, member);
        return;
      }
      this.#ec2.replaceRootVolume(member.instanceId, () => {
        member.lifecycleState = "RootVolumeReplaced";
        this.#journeys.after(member, this.#timings.proceedSeconds, () =>
          this.#serve(group, member),
        );
      });
    });
  }

  /** An instance ended without its group's doing. */
  lost(group: Group, member: Member): void {
    if (/^(Warmed:)?Pending$/.test(member.lifecycleState)) {
      this.#announce("Launch", "Unsuccessful", member);
      this.#forget(group, member);
    } else this.checkSoon(group, member);
  }

  /** Something may have happened to an instance: the next health check looks at it. */
  checkSoon(group: Group, member: Member): void {
    const { healthCheckSeconds } = this.#timings;
    this.#context.clock.in(healthCheckSeconds, () => this.#check(group, member));
  }

  /**
   * Somebody says how an instance is.
   * @param respectGracePeriod refuse it when an instance is called unhealthy within the grace period.
   */
  setHealth(group: Group, member: Member, healthy: boolean, respectGracePeriod: boolean): void {
    const [age, grace] = [this.#ageOf(member), group.healthCheckGraceSeconds];
    if (!healthy && respectGracePeriod && age < grace) {
      throw validationError(
        `The age of the instance (${Math.floor(age)} seconds) is less than the configured grace period of ${grace} seconds`,
      );
    }
    member.healthy = healthy;
    // A replacement that was launched for the instance is now a surplus.
    if (healthy) this.reconcile(group);
    else this.checkSoon(group, member);
  }

  /** The group's own health check fails an instance that stays impaired. The check of attached volumes is opt-in. */
  watchImpaired(group: Group, member: Member): void {
    this.#context.clock.in(this.#timings.impairedSeconds, () => {
      const instance = this.#ec2.find(member.instanceId);
      const checks = ["system", "instance"] as const;
      if (!instance || checks.every((each) => this.#ec2.check(instance, each) !== "impaired"))
        return;
      this.failHealthCheck(group, member);
      this.watchImpaired(group, member);
    });
  }

  /** It does the same at the date of any scheduled event. Scale-in protection does not keep the instance. */
  failHealthCheck(group: Group, member: Member): void {
    const isChecked =
      does(group, "HealthCheck") && this.#ageOf(member) >= group.healthCheckGraceSeconds;
    if (isChecked && member.healthy) this.setHealth(group, member, false, false);
  }

  /** Registers the instances in service, and from now on each that enters service. */
  attach(group: Group, targetGroup: TargetGroup): void {
    group.targetGroup = targetGroup;
    for (const member of group.members.values())
      if (member.lifecycleState === "InService") member.target = "registered";
    if (targetGroup.passesCheck) this.#checkTargets(group, targetGroup.passesCheck, []);
  }

  /** @param failedBefore the targets that have failed the previous check. */
  #checkTargets(
    group: Group,
    passes: (id: string) => boolean,
    failedBefore: readonly Member[],
  ): void {
    const failed = [...group.members.values()].filter(
      ({ target, instanceId }) => target === "registered" && !passes(instanceId),
    );
    for (const member of failed)
      if (failedBefore.includes(member)) this.failHealthCheck(group, member);
    this.#context.clock.in(TARGET_CHECK_SECONDS, () => this.#checkTargets(group, passes, failed));
  }

  /** Seconds in service. The grace period does not cover an instance that has never been in service. */
  #ageOf({ inServiceAt }: Member): number {
    return inServiceAt
      ? secondsBetween(inServiceAt, this.#context.clock.now())
      : Number.POSITIVE_INFINITY;
  }

  #check(group: Group, member: Member): void {
    const isThere = group.members.get(member.instanceId) === member;
    if (!isThere || !CHECKED.test(member.lifecycleState)) return;
    if (does(group, "HealthCheck") && !this.#isUp(member)) member.healthy = false;
    if (member.healthy || !does(group, "ReplaceUnhealthy", "Terminate")) return;
    const serving = capacity(group).filter(
      (each) => each.healthy && each.lifecycleState === "InService",
    );
    const isNeeded = unitsOf(serving) < group.desiredCapacity && this.#isUp(member);
    if (group.launchesFirst && isNeeded) this.checkSoon(group, member);
    else this.terminate(group, member);
    this.reconcile(group);
  }

  /** One that does not run is unhealthy whatever the grace period says. */
  #isUp({ instanceId, lifecycleState }: Member): boolean {
    const state = this.#ec2.find(instanceId)?.state;
    const rests = /^Warmed:(Stopped|Hibernated)$/.test(lifecycleState);
    return state === "pending" || state === "running" || (rests && state === "stopped");
  }

  /** Ends an instance, or keeps it outside the desired capacity until somebody ends it or EC2 does. */
  #leave(group: Group, member: Member, how: "Proceed" | "Retained"): void {
    const { instanceId, lifecycleState } = member;
    const pool = lifecycleState.startsWith("Warmed:") ? "Warmed:" : "";
    member.lifecycleState = `${pool}Terminating:${how}`;
    const ended = () => {
      if (!group.members.has(instanceId)) return;
      this.#announce("Terminate", "Successful", member);
      group.terminated.set(instanceId, { ...member, lifecycleState: `${pool}Terminating:Proceed` });
      const { listsTerminatedSeconds } = this.#timings;
      this.#context.clock.in(listsTerminatedSeconds, () => group.terminated.delete(instanceId));
      this.#forget(group, member);
    };
    if ((this.#ec2.find(instanceId)?.state ?? "terminated") === "terminated") {
      ended();
      return;
    }
    this.#whenEc2Says(instanceId, "terminated", ended);
    if (how === "Proceed") this.#ec2.terminate(instanceId);
    this.#changed(group);
  }

  #forget(group: Group, member: Member): void {
    group.members.delete(member.instanceId);
    this.#changed(group);
  }

  #changed(group: Group): void {
    this.reconcile(group);
    this.onChange(group);
  }

  #whenEc2Says(instanceId: string, state: InstanceState, then: () => void): void {
    const stop = this.#ec2.onStateChange((instance) => {
      if (instance.id !== instanceId || instance.state !== state) return;
      stop();
      then();
    });
  }

  #addOne(group: Group): void {
    const member = readyInPool(group).find(({ instanceId }) => this.#lives(instanceId));
    if (!member) {
      this.launch(group, {});
      return;
    }
    member.origin = "WarmPool";
    const { lifecycleState } = member;
    member.lifecycleState = "Pending";
    if (lifecycleState === "Warmed:Running") this.welcome(group, member);
    else this.#ec2.start(member.instanceId);
  }

  #stock(group: Group): void {
    const missing = poolSize(group) - pooled(group).length;
    for (let n = 0; n < missing; n++) this.launch(group, {}, "pool");
    for (const member of readyInPool(group).slice(0, Math.max(0, -missing))) {
      this.terminate(group, member);
    }
  }

  #serve(group: Group, member: Member): void {
    member.lifecycleState = "InService";
    member.inServiceAt = this.#context.clock.now();
    if (group.targetGroup && does(group, "AddToLoadBalancer")) member.target = "registered";
    // What became of it on the way was not looked at.
    if (!member.healthy || !this.#lives(member.instanceId)) this.checkSoon(group, member);
    this.#changed(group);
  }

  /** Lets an instance rest in the pool as the pool's instances do. */
  #rest(group: Group, member: Member): void {
    const rest = () => {
      member.lifecycleState = `Warmed:${group.warmPool?.state ?? "Stopped"}`;
      member.returns = undefined;
      this.reconcile(group);
    };
    if (!this.#lives(member.instanceId)) this.#leave(group, member, "Proceed");
    else if (group.warmPool?.state === "Running") rest();
    else {
      this.#whenEc2Says(member.instanceId, "stopped", rest);
      this.#ec2.stop(member.instanceId);
    }
  }

  /**
   * AWS documents that the instance is terminated and replaced, and not whether its terminate hooks
   * run: both can be chosen.
   */
  #abandoned(group: Group, member: Member): void {
    this.#announce("Launch", "Unsuccessful", member);
    if (this.#timings.terminateHooksAfterAbandon) this.terminate(group, member);
    else this.#leave(group, member, "Proceed");
    this.reconcile(group);
  }

  #lives(instanceId: string): boolean {
    const state = this.#ec2.find(instanceId)?.state;
    return state === "running" || state === "stopped";
  }

  #announce(
    kind: "Launch" | "Terminate",
    outcome: "Successful" | "Unsuccessful",
    member: Member,
  ): void {
    this.#context.announce(activityEvent(this.#context, kind, outcome, member));
  }
}
