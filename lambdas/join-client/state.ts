import type { ConsulNode } from "../../core/cluster/ports/cluster.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import type { Step } from "../../core/nodes/pass.ts";
import { giveUp, Pass } from "../../core/nodes/pass.ts";
import type { Writer } from "../../core/nodes/progress.ts";
import { writeProgress } from "../../core/nodes/progress.ts";
import type { JoinProgress, Progress } from "../../core/nodes/record.ts";

const write: Writer<"lambdas/join-client/state.ts"> = writeProgress;

/** A pass of join-client. */
export class JoinPass extends Pass {
  /** The instance is in service although this operation has not completed its launch hooks. */
  isInService = false;
  /** The node's entry in Consul's catalog, if this pass has read it. */
  consulEntry: ConsulNode | undefined;

  get joining(): JoinProgress {
    return this.record.progress.join ?? {};
  }

  /** The instance is in the warm pool or on its way into it. */
  get isWarmed(): boolean {
    return this.lifecycle?.isWarmed === true && this.lifecycle.stage !== "terminating";
  }

  /** The instance belongs to a pool with kept volumes, and Drover has not let it pass its launch hook. */
  get isLaunchingIntoKeptPool(): boolean {
    if (this.joining.hasOutlastedHook) return this.lifecycle?.stage === "in-service";
    const isLaunching = this.lifecycle?.stage === "launching" && !this.hookCompleted;
    return isLaunching && this.policies.disruption.keptMounts !== undefined;
  }
}

export type JoinStep = Step<JoinPass>;

/** The decision about an instance that did not come up. */
export type JoinVerdict = NonNullable<JoinProgress["verdict"]>;

/** Begins the join of an instance that is already in service. The timeout counts from now, since there is no hook to expire. */
export function beginLateJoin(pass: JoinPass): void {
  pass.allow(pass.joinPolicy.timeoutSeconds);
  write(pass, { join: { lateSince: pass.now } });
}

/** Turns the join of an instance whose launch hook has timed out into a late join, which has no hook to complete or abandon. */
export function continueAsLateJoin(pass: JoinPass): void {
  pass.saw("its launch hook has timed out, so the instance joins while it is in service");
  const intents = pass.record.intents.map(({ hook: _timedOut, ...intent }) =>
    intent.reason === "launch-hook" ? { ...intent, reason: "late-join" as const } : intent,
  );
  pass.record = { ...pass.record, intents };
  write(pass, { join: { hasOutlastedHook: true } });
}

/**
 * Notes the instance's slot in the rate limit of Parameter Store.
 * @param turnAt when the instance's parameters may be written; undefined to request another slot.
 */
export function noteTurn(pass: JoinPass, turnAt: Date | undefined): void {
  write(pass, { join: { turnAt } });
}

/** Notes that credentials may exist that are not in the instance's parameter, so that the next attempt looks for them. */
export function beginIntroduction(pass: JoinPass): void {
  write(pass, { join: { making: true } });
}

export function noteUnansweredWrite(pass: JoinPass): void {
  write(pass, { join: { unansweredAt: pass.now } });
}

/** Notes that a failed attempt has left nothing behind. */
export function cancelIntroduction(pass: JoinPass): void {
  write(pass, { join: { making: undefined } });
}

export function completeIntroduction(pass: JoinPass, nodeName: string): void {
  pass.record = { ...pass.record, nodeName };
  write(pass, { join: { introduced: { at: pass.now }, making: undefined } });
}

export function noteStandby(pass: JoinPass, images: readonly string[]): void {
  write(pass, { join: { standby: { images } } });
}

/** Notes that a machine outside AWS has been told to fetch its introduction. */
export function noteWoken(pass: JoinPass): void {
  write(pass, { join: { isWoken: true } });
}

/** Notes why the instance could not unwrap its secret id. */
export function noteIntercepted(pass: JoinPass, intercepted: string): void {
  write(pass, { join: { intercepted } });
}

/** Notes when the instance has passed a check. */
export function notePassed(
  pass: JoinPass,
  check: "vaultProvenAt" | "nomadReadyAt" | "consulAliveAt" | "smokePassedAt",
): void {
  write(pass, { join: { [check]: pass.now } });
}

export function noteAdmissionDeferred(pass: JoinPass): void {
  write(pass, { join: { admissionDeferredAt: pass.joining.admissionDeferredAt ?? pass.now } });
}

/** @param consulFailedAt undefined if the agent is alive, or an outage explains its failure. */
export function noteConsulFailure(pass: JoinPass, consulFailedAt: Date | undefined): void {
  write(pass, { join: { consulFailedAt } });
}

/** @param volumeWait undefined once nothing keeps the machine from its kept volumes. */
export function noteVolumeWait(pass: JoinPass, volumeWait: JoinProgress["volumeWait"]): void {
  write(pass, { join: { volumeWait } });
}

/** Adds to the instances that have yet to give up the kept volumes. */
export function noteAwaited(pass: JoinPass, id: InstanceId): void {
  const { awaited = [] } = pass.joining;
  if (!awaited.includes(id)) write(pass, { join: { awaited: [...awaited, id] } });
}

/** @returns when this join first saw the instance shutting down. */
export function noteShutdown(pass: JoinPass, id: InstanceId): Date {
  const { shutdowns = [] } = pass.joining;
  const known = shutdowns.find((each) => each.id === id);
  if (!known) write(pass, { join: { shutdowns: [...shutdowns, { id, since: pass.now }] } });
  return known?.since ?? pass.now;
}

export function noteTakeover(pass: JoinPass, change: Progress["takeover"]): void {
  write(pass, { takeover: { ...pass.record.progress.takeover, ...change } });
}

/** Gives up on the join for a cause that the breaker does not count: a dead machine, or a kept volume. */
export function giveUpOnMachine(pass: JoinPass, why: string): void {
  giveUp(pass, why);
  write(pass, { join: { hasOtherCause: true } });
}

export function noteVerdict(pass: JoinPass, verdict: JoinVerdict): void {
  write(pass, { join: { verdict } });
}
