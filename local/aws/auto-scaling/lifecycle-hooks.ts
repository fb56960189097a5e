import { type Cancel, plusSeconds } from "../../clock.ts";
import {
  type Announcement,
  type AwsContext,
  arn,
  type Place,
  validationError,
} from "../context.ts";
import type { Group, Hook, HookResult, Member, Transition } from "./group.ts";

/** How long Auto Scaling takes for what it does itself. */
export interface AutoScalingTimings {
  /** From a decision to the wait state. */
  readonly waitBeginsSeconds: number;
  /** From the last hook's end to what it held up. */
  readonly proceedSeconds: number;
  /** How long before the wait state the event goes out: completing is refused meanwhile. */
  readonly eventLeadSeconds: number;
  /** Until a group's health check notices what has become of one of its instances. */
  readonly healthCheckSeconds: number;
  /** How long a status check may fail before the group replaces the instance. AWS says "a few minutes". */
  readonly impairedSeconds: number;
  /** Until `AZRebalance` acts on uneven zones. It has not been measured on AWS. */
  readonly rebalanceSeconds: number;
  /** How long the API still lists a terminated instance. It has not been measured on AWS. */
  readonly listsTerminatedSeconds: number;
  /** Whether an instance whose launch is abandoned passes the terminate hooks. */
  readonly terminateHooksAfterAbandon: boolean;
}

/** Takes instances through their passages: into the wait state, past the hooks, and on. */
export class Journeys {
  readonly #context: AwsContext;
  readonly #timings: AutoScalingTimings;
  /** The passage an instance is in now: one that begins ends the one before. */
  readonly #current = new WeakMap<Member, object>();
  readonly #active = new Set<Active>();

  constructor(context: AwsContext, timings: AutoScalingTimings) {
    this.#context = context;
    this.#timings = timings;
  }

  /**
   * Starts a passage. A target is deregistered first. Each hook of the transition has its own token and event.
   * @param then is called when all hooks have ended, or soon if there is none.
   */
  start(group: Group, member: Member, passage: Passage, then: (result: HookResult) => void): void {
    for (const active of this.waitings(member.instanceId)) this.#remove(active);
    this.#current.set(member, {});
    member.lifecycleState = passage.state;
    if (member.target && group.targetGroup) {
      member.target = "draining";
      this.after(member, group.targetGroup.deregistrationDelaySeconds, () => {
        member.target = undefined;
        this.start(group, member, passage, then);
      });
      return;
    }
    const transition = passage.state.endsWith("Pending") ? "launching" : "terminating";
    const hooks = [...group.hooks.values()].filter((hook) => hook.transition === transition);
    if (hooks.length === 0) {
      this.after(member, this.#timings.proceedSeconds, () => then("CONTINUE"));
      return;
    }
    const waitings = hooks.map((hook) => ({
      group: group.name,
      instanceId: member.instanceId,
      hook,
      token: this.#context.ids.uuid(),
    }));
    const { waitBeginsSeconds, eventLeadSeconds } = this.#timings;
    this.after(member, waitBeginsSeconds, () => this.#wait(member, waitings, passage, then));
    this.after(member, Math.max(0, waitBeginsSeconds - eventLeadSeconds), () => {
      for (const waiting of waitings) {
        const event = lifecycleEvent(this.#context, waiting, passage);
        this.#context.announce(event);
        notifyTarget(this.#context, waiting.hook, group.name, event.detail);
      }
    });
  }

  /** Goes on in a while, unless the instance has begun another passage by then. */
  after(member: Member, seconds: number, action: () => void): void {
    const journey = this.#current.get(member);
    this.#context.clock.in(seconds, () => {
      if (this.#current.get(member) === journey) action();
    });
  }

  /** What an instance waits at. */
  waitings(instanceId: string): Active[] {
    return [...this.#active].filter((active) => active.instanceId === instanceId);
  }

  /** Restarts the heartbeat timeout, never the cap. @throws {AwsError} ValidationError. */
  heartbeat(reference: ActionReference): void {
    this.#restart(this.#find(reference));
  }

  /** @throws {AwsError} ValidationError when nothing waits, any more or yet. */
  complete(reference: ActionReference, result: HookResult): void {
    this.#end(this.#find(reference), result);
  }

  /** Ends whatever waits at a hook. */
  completeAll(group: string, hook: string, result: HookResult): void {
    for (const active of [...this.#active]) {
      if (active.group === group && active.hook.name === hook) this.#end(active, result);
    }
  }

  /**
   * Lets an instance wait at all hooks of a transition, until the last is completed or one is
   * abandoned; a hook nobody completes ends with its default result.
   */
  #wait(
    member: Member,
    waitings: readonly Waiting[],
    passage: Passage,
    then: (result: HookResult) => void,
  ): void {
    member.lifecycleState = `${passage.state}:Wait`;
    const whenOver = (result: HookResult) => {
      member.lifecycleState = `${passage.state}:Proceed`;
      this.after(member, this.#timings.proceedSeconds, () => then(result));
    };
    for (const waiting of waitings) {
      const capAt = plusSeconds(this.#context.clock.now(), waiting.hook.globalTimeoutSeconds);
      const active: Active = { ...waiting, capAt, whenOver, cancelTimeout: () => {} };
      this.#active.add(active);
      this.#restart(active);
    }
  }

  #find({ group, hook, token, instanceId }: ActionReference): Active {
    if (!token && !instanceId) {
      throw validationError("Either a lifecycle action token or an instance ID is required.");
    }
    for (const active of this.#active) {
      if (active.group !== group || active.hook.name !== hook) continue;
      if (token && active.token !== token) continue;
      if (instanceId && active.instanceId !== instanceId) continue;
      return active;
    }
    const named = instanceId ? `instance ID ${instanceId}` : `token ${token}`;
    throw validationError(`No active Lifecycle Action found with ${named}`);
  }

  #restart(active: Active): void {
    active.cancelTimeout();
    const heartbeatEnd = plusSeconds(
      this.#context.clock.now(),
      active.hook.heartbeatTimeoutSeconds,
    );
    const end = heartbeatEnd < active.capAt ? heartbeatEnd : active.capAt;
    active.cancelTimeout = this.#context.clock.at(end, () =>
      this.#end(active, active.hook.defaultResult),
    );
  }

  #end(active: Active, result: HookResult): void {
    if (!this.#active.has(active)) return;
    this.#remove(active);
    const others = [...this.#active].filter((other) => other.whenOver === active.whenOver);
    if (result === "ABANDON") for (const other of others) this.#remove(other);
    else if (others.length > 0) return;
    active.whenOver(result);
  }

  #remove(active: Active): void {
    active.cancelTimeout();
    this.#active.delete(active);
  }
}

/** A way an instance crosses a lifecycle transition, and how its events tell of it. */
interface Passage {
  /** The lifecycle state without its `:Wait` or `:Proceed`. */
  readonly state:
    | "Pending"
    | "Terminating"
    | "Warmed:Pending"
    | "Warmed:Terminating"
    | "ReplacingRootVolume";
  readonly origin: string;
  readonly destination: string;
  readonly action?: string;
}

/**
 * The passages there are. A launch event is not always one into service, and a terminate event not
 * always a termination. Origins and destinations are those of "Warm pool example events and patterns"
 * in the Auto Scaling guide.
 */
export const PASSAGES = {
  launch: { state: "Pending", origin: "EC2", destination: "AutoScalingGroup" },
  intoWarmPool: { state: "Warmed:Pending", origin: "EC2", destination: "WarmPool" },
  outOfWarmPool: { state: "Pending", origin: "WarmPool", destination: "AutoScalingGroup" },
  terminate: { state: "Terminating", origin: "AutoScalingGroup", destination: "EC2" },
  terminateWarmed: { state: "Warmed:Terminating", origin: "WarmPool", destination: "EC2" },
  toWarmPool: { state: "Terminating", origin: "AutoScalingGroup", destination: "WarmPool" },
  replaceRootVolume: {
    state: "ReplacingRootVolume",
    origin: "AutoScalingGroup",
    destination: "AutoScalingGroup",
    action: "ReplaceRootVolume",
  },
} as const satisfies Record<string, Passage>;

/** Names one waiting: by token, or by the instance. */
export interface ActionReference {
  readonly group: string;
  readonly hook: string;
  readonly token?: string;
  readonly instanceId?: string;
}

/** One instance waiting at one hook. */
interface Waiting {
  readonly group: string;
  readonly instanceId: string;
  readonly hook: Hook;
  readonly token: string;
}

interface Active extends Waiting {
  readonly capAt: Date;
  readonly whenOver: (result: HookResult) => void;
  cancelTimeout: Cancel;
}

const TYPES: Record<Transition, { event: string; transition: string }> = {
  launching: {
    event: "EC2 Instance-launch Lifecycle Action",
    transition: "autoscaling:EC2_INSTANCE_LAUNCHING",
  },
  terminating: {
    event: "EC2 Instance-terminate Lifecycle Action",
    transition: "autoscaling:EC2_INSTANCE_TERMINATING",
  },
};

/** A transition in Auto Scaling's own words. */
export function transitionName(transition: Transition): string {
  return TYPES[transition].transition;
}

/** The event of an instance's arrival at a hook. */
function lifecycleEvent(context: AwsContext, at: Waiting, passage: Passage): Announcement {
  const { group, instanceId, token, hook } = at;
  return {
    source: "aws.autoscaling",
    detailType: TYPES[hook.transition].event,
    resources: [groupArn(context, group)],
    detail: {
      LifecycleActionToken: token,
      AutoScalingGroupName: group,
      LifecycleHookName: hook.name,
      EC2InstanceId: instanceId,
      LifecycleTransition: transitionName(hook.transition),
      NotificationMetadata: hook.notificationMetadata,
      Origin: passage.origin,
      Destination: passage.destination,
      Action: passage.action,
    },
  };
}

/** Tells the queue that a hook may have as its notification target. */
export function notifyTarget(context: AwsContext, hook: Hook, group: string, body: object): void {
  if (!hook.notificationTargetArn) return;
  context.sendTo(hook.notificationTargetArn, {
    AccountId: context.account,
    RequestId: context.ids.uuid(),
    AutoScalingGroupName: group,
    Service: "AWS Auto Scaling",
    Time: context.clock.now().toISOString(),
    ...body,
  });
}

/** The event of a launch or termination that has come to its end. */
export function activityEvent(
  context: AwsContext,
  kind: "Launch" | "Terminate",
  outcome: "Successful" | "Unsuccessful",
  member: Member,
): Announcement {
  return {
    source: "aws.autoscaling",
    detailType: `EC2 Instance ${kind} ${outcome}`,
    resources: [
      groupArn(context, member.group),
      arn(context, "ec2", `instance/${member.instanceId}`),
    ],
    detail: {
      AutoScalingGroupName: member.group,
      ActivityId: context.ids.uuid(),
      EC2InstanceId: member.instanceId,
    },
  };
}

/** A group's ARN. */
export function groupArn(context: Place, group: string): string {
  return arn(
    context,
    "autoscaling",
    `autoScalingGroup:00000000-0000-4000-8000-000000000000:autoScalingGroupName/${group}`,
  );
}
