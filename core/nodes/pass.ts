import { countFailure } from "../cluster/failed-calls.ts";
import type { Allocation, NomadNode } from "../cluster/ports/cluster.ts";
import type { Mode, ModeOf, Ports } from "../cluster/ports/index.ts";
import type { Subject } from "../cluster/subject.ts";
import { type Policies, policiesOf } from "../contracts/config/groups.ts";
import type { Config, DrainPolicy, JoinPolicy } from "../contracts/config/index.ts";
import type { NodeMessage } from "../contracts/events/messages.ts";
import type { GroupName, NodeId } from "../contracts/ids.ts";
import { InstanceId } from "../contracts/ids.ts";
import type { Lifecycle } from "../contracts/lifecycle.ts";
import { type FlowName, METRICS, type MetricName } from "../contracts/names.ts";
import { CODES, type Withheld } from "../contracts/stored/table.ts";
import { redact } from "../contracts/util/text.ts";
import { addSeconds, earlier, later, secondsBetween } from "../contracts/util/time.ts";
import { hasKeptData, policyForNode } from "../data/task-group.ts";
import {
  type Again,
  again,
  finish,
  next,
  OUT_OF_TIME,
  type PassEnd,
  type Result,
  runSteps,
  WorkPass,
  waitFor,
} from "../engine/engine.ts";
import { reserving } from "../engine/ports/deadline.ts";
import { type JournalEntry, PortError } from "../engine/ports/index.ts";
import { summaryOf } from "./last-line.ts";
import type { HookIntent, Intent, NodeRecord, Outcome } from "./record.ts";
import { forgetHeldBack, noteFailedCall, noteGivenUp, noteHeldBack } from "./state.ts";

/** One run of a flow's steps for a node, with its record, cached reads and journal. Each flow's subclass adds its own state. */
export class Pass extends WorkPass<NodeRecord> implements Subject {
  readonly ports: Ports;
  readonly config: Config;
  #modeOf: ModeOf;
  #modeReadAt: Date;
  #isModeOverridden = false;
  /** The pass only reports what the flow would do. */
  isDryRun = false;
  /** The pass's message arrived in a full batch, so many more are probably queued. */
  isCrowded = false;
  /** The instance's lifecycle state in its group, as read in this pass. */
  lifecycle: Lifecycle | undefined;
  /** The instance has passed its hooks and is terminating, or is gone. */
  instanceEnds = false;
  /** EC2 has terminated the instance or does not know it any more. */
  instanceGone = false;
  /** The Nomad node, as read in this pass. */
  node: NomadNode | undefined;
  /** Why the instance's Nomad node is left alone: another instance in service uses it. */
  sharing: string | undefined;
  /** The node's allocations, read at most once in a pass. */
  allocations: readonly Allocation[] | undefined;
  constructor(record: NodeRecord, ports: Ports, config: Config, modeOf: ModeOf) {
    super(record, ports.clock);
    this.ports = ports;
    this.config = config;
    this.#modeOf = modeOf;
    this.#modeReadAt = this.now;
  }

  /** The mode of the node's group, once the group is known. */
  get mode(): Mode {
    return this.#isModeOverridden ? "act" : this.#modeOf(this.record.group);
  }

  /** Lets the rest of this pass act in every mode. Only for what `isInOwnHandover` allows. */
  overrideMode(): void {
    this.#isModeOverridden = true;
  }

  /** The mode that the operator has set, if this pass acts in spite of it. */
  get overriddenMode(): Mode | undefined {
    const mode = this.#modeOf(this.record.group);
    return mode === this.mode ? undefined : mode;
  }

  /** Whether an operator has paused Drover for this node. The result can change once the node's group is known. */
  isPaused(): boolean {
    return this.mode === "pause";
  }

  /** Whether Drover only observes this operation: it is no dry run, and no part of it was carried out in the mode `act`. */
  get isObserving(): boolean {
    return this.mode === "observe" && !this.isDryRun && !this.hasBegun;
  }

  get nodeId(): NodeId {
    return this.record.nodeId;
  }

  get group(): GroupName | undefined {
    return this.record.group;
  }

  /** The node's EC2 instance. @throws for a node outside AWS. */
  get instanceId(): InstanceId {
    return InstanceId.parse(this.record.nodeId);
  }

  get policies(): Policies {
    const policies = policiesOf(this.config, this.record.group);
    const { disruption } = policies;
    if (!disruption.keptMounts || !this.node) return policies;
    return { ...policies, disruption: policyForNode(disruption, this.node.keptMounts) };
  }

  /** Whether an allocation on the node writes to one of the node's kept volumes. */
  hasKeptData({ outline }: Pick<Allocation, "outline">): boolean {
    const { disruption } = this.policies;
    return disruption.keptMounts !== undefined && hasKeptData(outline, disruption);
  }

  get policy(): DrainPolicy {
    return this.policies.drain;
  }

  get joinPolicy(): JoinPolicy {
    return this.policies.join;
  }

  /** The latest request that an operator has made through a runbook. */
  get request(): Intent["asked"] {
    return this.record.intents.find(({ asked }) => asked)?.asked;
  }

  get pastDeadline(): boolean {
    return this.now >= this.record.deadlineAt;
  }

  /** The only way for a step to move the deadline. The deadline is capped at the hooks' global timeout. */
  setDeadline(at: Date): void {
    const { hookEndsAt = at } = this.record.progress;
    this.record = { ...this.record, deadlineAt: earlier(at, hookEndsAt) };
  }

  /** Gives a joining instance at least `seconds` from now, so that time it could not use does not count against it. */
  allow(seconds: number): void {
    this.setDeadline(later(this.record.deadlineAt, addSeconds(this.now, seconds)));
  }

  /** Seconds since the first event about this operation occurred. */
  get secondsSinceEvent(): number {
    const occurred = this.record.intents.map(({ occurredAt }) => occurredAt);
    return secondsBetween(occurred.reduce(earlier), this.now);
  }

  /** Seconds since the latest message about this operation arrived. */
  get secondsSinceMessage(): number {
    return Math.min(
      ...this.record.intents.map(({ receivedAt }) => secondsBetween(receivedAt, this.now)),
    );
  }

  /** The hooks that still hold the instance for Drover. */
  get openHooks(): readonly HookIntent[] {
    return this.record.intents.flatMap(({ hook }) => (hook && !hook.over ? [hook] : []));
  }

  /** Whether all of the instance's hooks are completed or have timed out. */
  get hookCompleted(): boolean {
    return this.record.intents.some(({ hook }) => hook) && this.openHooks.length === 0;
  }

  get journal(): readonly JournalEntry[] {
    const { nodeId, group, flow } = this.record;
    return this.lines.map((line) => ({
      ...line,
      ...(line.outcome && summaryOf(this.record, line.outcome)),
      nodeId,
      ...(group && { group }),
      flow,
    }));
  }

  /**
   * Makes a change and writes it to the journal. In observe mode, only logs the change, once, as "would have …".
   * @param text the action in the past tense, as in "marked the node ineligible".
   * @param withheld what the report of observe mode lists for this action. By default it lists nothing.
   * @returns what `action` returned, or "held back" in observe mode.
   * @throws {Suspended} if the mode has changed during the pass, since the earlier steps assumed `act`.
   */
  async act<T>(
    text: string,
    action: () => Promise<"done" | T>,
    withheld?: Withheld,
  ): Promise<"done" | "held back" | T> {
    if (this.mode === "act") {
      await this.#confirmMode();
      return this.#do(text, action);
    }
    this.withhold(text, withheld);
    return "held back";
  }

  /** Logs an action that observe mode skips, once. The parameters are those of `act`. */
  withhold(text: string, withheld?: Withheld): void {
    if (this.hasWithheld(text)) return;
    const isReported = withheld && !this.isDryRun;
    const fields = isReported
      ? { code: CODES.observed, withheld: { ...withheld, text: redact(withheld.text) } }
      : {};
    this.note("would", `would have ${text}`, fields);
    noteHeldBack(this, text);
  }

  hasWithheld(text: string): boolean {
    return this.record.progress.would?.includes(text) ?? false;
  }

  /** Like `act`, for a change that only cancels the effect of Drover's own presence, such as completing its hook. */
  async actWhileObserving<T>(text: string, action: () => Promise<"done" | T>): Promise<"done" | T> {
    const result = await action();
    if (result === "done") this.note("did", `${text} at once, since the mode is observe`);
    return result;
  }

  /** Rereads the mode. With slow servers a pass takes many seconds, and an operator may have paused Drover meanwhile. */
  async #confirmMode(): Promise<void> {
    if (secondsBetween(this.#modeReadAt, this.now) < 1) return;
    this.#modeOf = await this.ports.control.modes();
    this.#modeReadAt = this.now;
    if (this.mode !== "act") throw new Suspended(again(1, `the mode has changed to ${this.mode}`));
  }

  /** Like `act`, for reverting one of Drover's own changes. Neither `pause` nor `observe` blocks the revert. */
  undo<T>(text: string, action: () => Promise<"done" | T>): Promise<"done" | "held back" | T> {
    const isRevertAllowed = this.isPaused() || (this.hasBegun && !this.isDryRun);
    return isRevertAllowed ? this.#do(text, action) : this.act(text, action);
  }

  /** Whether Drover has cordoned or drained the node, has scaled a job or its group for it, or has begun to introduce its instance. */
  get hasBegun(): boolean {
    const { cordoned, drain, movingSince, surges, standby, join } = this.record.progress;
    const hasDrained = drain ? drain.by === "drover" : movingSince;
    return Boolean(cordoned || hasDrained || surges?.length || standby || join?.turnAt);
  }

  async #do<T>(text: string, action: () => Promise<"done" | T>): Promise<"done" | T> {
    const result = await action();
    if (result === "done") this.note("did", text);
    if (this.record.progress.would) forgetHeldBack(this);
    return result;
  }

  /** Writes the reasons that are new since the last pass to the journal. */
  noteIntents(): void {
    this.begin("read the event");
    const intents = this.record.intents.map((intent) => {
      if (!intent.found || intent.told) return intent;
      this.saw(`${intent.reason}: ${intent.found}`);
      return { ...intent, told: true };
    });
    this.record = { ...this.record, intents };
  }

  /** Updates the stored state of a lifecycle hook in the record. */
  hook(hook: HookIntent, change: Partial<HookIntent>): void {
    const intents = this.record.intents.map((intent) =>
      intent.hook && intent.hook.token === hook.token && intent.hook.name === hook.name
        ? { ...intent, hook: { ...intent.hook, ...change } }
        : intent,
    );
    this.record = { ...this.record, intents };
  }
}

/** Ends a pass with a wait. Thrown from within an action that is not allowed right now. */
export class Suspended extends Error {
  readonly wait: Again;

  constructor(wait: Again) {
    super(wait.why);
    this.wait = wait;
  }
}

/** The result of a step of a flow. */
export type StepResult = Result<Outcome>;

/** A step of a flow. Steps are idempotent: each checks whether its goal is already reached before it acts. */
export interface Step<Of extends Pass = Pass> {
  readonly name: string;
  /** Identifies the step for code that checks where a record waits. The id is stored, so never change it. */
  readonly id?: string;
  run(pass: Of): Promise<StepResult>;
  /** Handles a failed call. @returns undefined to retry. */
  onError?(error: PortError, pass: Of): Promise<StepResult | undefined> | StepResult | undefined;
  /** If true, the flow skips the step when a system that the step needs is still failing at the deadline. */
  readonly skippedAtDeadline?: boolean;
  /** If true, the flow skips the step whenever a system that the step needs fails. */
  readonly isOptional?: boolean;
}

/** An ordered list of steps; every pass starts at the first. */
export interface Flow<Of extends Pass = Pass> {
  readonly name: FlowName;
  readonly passClass: new (...args: ConstructorParameters<typeof Pass>) => Of;
  readonly startedBy: readonly NodeMessage["kind"][];
  /** Counted when the flow gives up waiting at its deadline. */
  readonly deadlineMetric?: MetricName;
  /** A generator can choose the later steps from the findings of the earlier ones. */
  steps(pass: Of): Iterable<Step<Of>>;
  /** Steps that run whenever a pass waits or fails. Their `again` can shorten the delay until the next pass. */
  readonly whileWaiting: readonly Step<Of>[];
  /**
   * Steps that run when the flow has finished, before its record is stored. Errors of other systems are ignored.
   * @default nothing
   */
  readonly atEnd?: readonly Step<Of>[];
  /** Runs on the function's schedule. @default the function has no schedule */
  readonly onSchedule?: (worker: { ports: Ports; config: Config }) => Promise<void>;
}

export { PERSIST_BEFORE_ACTING } from "../contracts/stored/table.ts";

/** The code of the wait after a failed call. Time under this code does not count toward any other wait. */
export const FAILED_CALL = CODES.failedCall;

/**
 * Runs a flow's steps from the first, until one waits or finishes.
 * @throws what a step threw, except a port error that may be transient.
 */
export async function runFlow(flow: Flow, pass: Pass): Promise<PassEnd<Outcome>> {
  const { metrics } = pass.ports;
  metrics.count(METRICS.pass);
  const wasGivenUp = pass.record.progress.gaveUp !== undefined;
  const end = await runSteps(flow.steps(pass), pass, (each) => attempt(each, pass));
  const { step, result } = end;
  const isGivenUp = pass.record.progress.gaveUp !== undefined && pass.pastDeadline;
  if (flow.deadlineMetric && isGivenUp && !wasGivenUp) metrics.count(flow.deadlineMetric);
  if (result.kind === "finish") return { step, result };
  // Passes keep running out of time because the servers are slow. No call has failed, so nothing else would raise an alarm.
  if (result.code === OUT_OF_TIME && pass.isStuck) metrics.count(METRICS.nomadUnavailable);
  if (hasWaitedTooLong(pass, step)) {
    metrics.count(METRICS.heldOff);
    return { step, result: finish("gave-up", `Drover has waited for too long: ${result.why}`) };
  }
  return { ...end, result: { ...result, afterSeconds: await nextPassDelay(result, flow, pass) } };
}

/** Maximum wait of a step that is past the deadline. No hook can hold an instance for this long. */
const LONGEST_WAIT_SECONDS = 50 * 3_600;

function hasWaitedTooLong(
  { record: { waiting }, mode, pastDeadline, now }: Pass,
  step: string,
): boolean {
  if (mode !== "act" || !pastDeadline || waiting?.step !== step) return false;
  return secondsBetween(waiting.since, now) > LONGEST_WAIT_SECONDS;
}

const MAX_BACKOFF_SECONDS = 300;

// The delay until the next pass: never past the deadline or the next `whileWaiting`. After the deadline, the delay backs off.
async function nextPassDelay(result: Again, flow: Flow, pass: Pass): Promise<number> {
  const left = secondsBetween(pass.now, pass.record.deadlineAt);
  const wanted = Math.max(result.afterSeconds, Math.min(MAX_BACKOFF_SECONDS, -left / 20));
  const seconds = Math.min(wanted, await upkeep(flow, pass));
  return left > 0 ? Math.min(seconds, left) : seconds;
}

/** Runs the `whileWaiting` steps. @returns the seconds until they are due again. */
export async function upkeep(flow: Flow, pass: Pass): Promise<number> {
  let seconds = Number.POSITIVE_INFINITY;
  for (const step of flow.whileWaiting) {
    const result = await attempt(step, pass);
    if (result.kind === "again") seconds = Math.min(seconds, result.afterSeconds);
  }
  return seconds;
}

/**
 * Runs one step. If a system does not answer, the step waits.
 * @throws what the step threw, except a port error that may be transient.
 */
export async function attempt<Of extends Pass>(step: Step<Of>, pass: Of): Promise<StepResult> {
  pass.begin(step.name);
  try {
    return await reserving(ON_ERROR_SECONDS, () => step.run(pass));
  } catch (error) {
    if (error instanceof Suspended) return error.wait;
    if (!(error instanceof PortError)) throw error;
    return handleFailure(error, step, pass);
  }
}

/** Time reserved for the requests of `onError`, in case the step runs out of time. */
const ON_ERROR_SECONDS = 0.5;

// An error never means that a node or an allocation does not exist. If AWS refuses a call, the deployment is misconfigured:
// an alarm notifies the operator, and after the deadline the message goes to the dead-letter queue.
async function handleFailure(error: PortError, step: Step, pass: Pass): Promise<StepResult> {
  const isRefused = countFailure(error, pass);
  const handled = step.isOptional ? next : await step.onError?.(error, pass);
  if (handled) return handled;
  if (pass.pastDeadline && step.skippedAtDeadline) {
    giveUp(pass, error.message);
    return next;
  }
  if (isRefused && pass.pastDeadline) throw error;
  noteFailedCall(pass, error);
  return waitFor(FAILED_CALL, retrySeconds(pass), error.message);
}

/** Records, once, that Drover stops waiting, unless the node is evacuated, or its hooks are completed or have timed out. */
export function giveUp(pass: Pass, why: string): void {
  const { gaveUp, arrivedAt } = pass.record.progress;
  if (gaveUp || arrivedAt || pass.hookCompleted) return;
  noteGivenUp(pass, why);
  const when = pass.pastDeadline ? "the deadline passed and " : "";
  pass.saw(`${when}Drover stopped waiting: ${why}`);
}

/**
 * The backoff before a step is retried: 2 s at first and 30 s after two minutes, plus up to 50% jitter. The jitter depends
 * on the node, so that nodes do not all retry at once.
 */
export function retrySeconds(pass: Pass): number {
  const since = pass.waitingSince ?? pass.now;
  const waited = secondsBetween(since, pass.now);
  const seconds = Math.min(30, Math.max(2, waited / 4));
  return Math.ceil(seconds * (1 + spread(pass.record.nodeId) / 2));
}

/** A stable jitter from 0 to 1, derived from the last characters of the id, which vary most. */
export function spread(nodeId: string): number {
  const last = nodeId.slice(-2);
  return ((last.charCodeAt(0) * 31 + (last.charCodeAt(1) || 0)) % 256) / 255;
}
