import { type Cancel, plusSeconds } from "../clock.ts";
import { groupsOf, jobKey, type ModelJob } from "./job.ts";
import type { Scheduler } from "./scheduler.ts";
import {
  clientTerminal,
  type ModelAllocation,
  type ModelDrain,
  type ModelLastDrain,
  type ModelNode,
  type State,
  takesWork,
  terminal,
} from "./state.ts";

/** Nomad's `BatchUpdateInterval`: allocations to drain are collected for so long. */
const BATCH_SECONDS = 1;
/** Nomad looks at its draining jobs at most a hundred times a second. */
const LOOK_SECONDS = 0.01;
/** Nomad's `NodeDeadlineCoalesceWindow`: deadlines this close are handled with the last of them. */
const WINDOW_MILLISECONDS = 5_000;
/** A forced drain's deadline: long ago, and far from every real one. */
const FORCED = 0;

/**
 * The writes on a node's eligibility and drain (`nomad/node_endpoint.go`), and Nomad's node drainer
 * (`nomad/drainer`), with its habits: service allocations go by their group's pace, batch ones are
 * waited for, system ones and CSI plugins are stopped last and not waited for, and at the deadline everything is told
 * to stop and the drain is called complete while tasks still stop.
 */
export class Drainer {
  readonly #state: State;
  readonly #scheduler: Scheduler;
  readonly #jobs = new Set<string>();
  readonly #changed = new Set<string>();
  /** Nodes with an allocation that ended since the last look. */
  readonly #touched = new Set<string>();
  #looking = false;
  /** Counts the leaders: what one has begun, the next one does not finish. */
  #term = 0;
  /** The drainer does one batch after the other. */
  #busyUntil = 0;
  /** When draining nodes must be empty, in milliseconds. */
  readonly #deadlines = new Map<string, number>();
  #timer: { readonly at: number; readonly cancel: Cancel } | undefined;

  constructor(state: State, scheduler: Scheduler) {
    this.#state = state;
    this.#scheduler = scheduler;
    state.onChange((change) => {
      if (change.kind === "allocation") this.#allocationChanged(change.allocation);
    });
    state.leadership.onGain = () => this.#startAnew();
  }

  setEligibility(node: ModelNode, eligible: boolean): void {
    if (node.eligible === eligible) return;
    const word = eligible ? "eligible" : "ineligible";
    this.#state.updateNode(node, { eligible }, `Node marked as ${word} for scheduling`);
    if (eligible) this.#scheduler.nodeChanged(node.id);
    if (takesWork(node)) this.#scheduler.nodeTakesWork();
  }

  /** Starts, replaces (the start stays, the deadline moves) or, with null, cancels a drain. */
  drain(
    node: ModelNode,
    spec: Pick<ModelDrain, "deadlineNanoseconds" | "ignoreSystemJobs"> | null,
    by: { markEligible: boolean; meta: Readonly<Record<string, string>> | null },
  ): void {
    const now = this.#state.now();
    const before = node.drain;
    const seconds = (spec?.deadlineNanoseconds ?? 0) / 1e9;
    const forceAt = seconds > 0 ? plusSeconds(now, seconds) : null;
    const drain = spec && { ...spec, startedAt: before?.startedAt ?? now, forceAt };
    const eligible = drain ? false : by.markEligible || node.eligible;
    const isUncordon = eligible && !node.eligible;
    if (drain || before) {
      const last = before && node.lastDrain;
      const lastDrain: ModelLastDrain = {
        status: drain ? "draining" : "canceled",
        startedAt: last?.startedAt ?? now,
        updatedAt: now,
        meta: Object.keys(by.meta ?? {}).length > 0 ? by.meta : (last?.meta ?? null),
      };
      const what = drain ? `strategy ${before ? "updated" : "set"}` : "disabled";
      this.#state.updateNode(node, { drain, eligible, lastDrain }, `Node drain ${what}`);
    } else this.#state.updateNode(node, { eligible });
    if (!drain) this.forget(node.id);
    else if (!before || !isSameStrategy(before, drain)) this.#watch(node);
    if (isUncordon) this.#scheduler.nodeChanged(node.id);
    if (takesWork(node)) this.#scheduler.nodeTakesWork();
  }

  /**
   * The drainer of a new leader knows only what the state says. A job whose allocations on draining nodes have all
   * been told to stop is not watched any more, so that their end does not end the drain.
   */
  #startAnew(): void {
    this.#term++;
    this.#looking = false;
    this.#busyUntil = 0;
    for (const known of [this.#jobs, this.#changed, this.#touched, this.#deadlines]) known.clear();
    this.#awaitDeadlines();
    for (const node of this.#state.nodes.values()) if (node.drain) this.#watch(node);
  }

  #watch(node: ModelNode): void {
    this.#state.clock.in(0, () => {
      const { drain } = node;
      if (!drain || this.#state.nodes.get(node.id) !== node) return;
      if (drain.deadlineNanoseconds === 0) this.#deadlines.delete(node.id);
      else this.#deadlines.set(node.id, drain.forceAt?.getTime() ?? FORCED);
      this.#awaitDeadlines();
      for (const allocation of this.#state.onNode(node.id)) {
        if (terminal(allocation) || isStoppedLast(allocation)) continue;
        this.#jobs.add(jobKey(allocation.job));
        this.#changed.add(jobKey(allocation.job));
      }
      this.#lookSoon();
      if (this.#isDone(node)) this.#complete(node);
    });
  }

  /** The node's drain was cancelled or is over, or the node is gone. */
  forget(nodeId: string): void {
    if (this.#deadlines.delete(nodeId)) this.#awaitDeadlines();
  }

  #awaitDeadlines(): void {
    const times = [...this.#deadlines.values()].sort((a, b) => a - b);
    const [first = 0] = times;
    const at = times.findLast((time) => time < first + WINDOW_MILLISECONDS);
    if (at === this.#timer?.at) return;
    this.#timer?.cancel();
    this.#timer = undefined;
    if (at === undefined) return;
    this.#timer = { at, cancel: this.#state.clock.at(new Date(at), () => this.#reach(at)) };
  }

  #reach(at: number): void {
    this.#timer = undefined;
    const due = [...this.#deadlines].filter(([, deadline]) => deadline <= at).map(([id]) => id);
    for (const id of due) this.#deadlines.delete(id);
    this.#force(due);
    this.#awaitDeadlines();
  }

  #allocationChanged(allocation: ModelAllocation): void {
    const key = jobKey(allocation.job);
    if (!this.#jobs.has(key)) return;
    this.#changed.add(key);
    const node = this.#state.nodes.get(allocation.nodeId);
    if (node?.drain && clientTerminal(allocation)) this.#touched.add(node.id);
    this.#lookSoon();
  }

  #lookSoon(): void {
    if (this.#looking || this.#changed.size === 0) return;
    this.#looking = true;
    this.#inLed(LOOK_SECONDS, () => this.#look());
  }

  #look(): void {
    const keys = [...this.#changed];
    this.#changed.clear();
    const drain = keys.flatMap((key) => this.#nextOf(key));
    const touched = [...this.#touched];
    const finish = () => {
      // While a batch is collected nothing else is looked at, and the end of an allocation is missed.
      this.#touched.clear();
      this.#mark(drain);
      this.#finish(touched);
      this.#looking = false;
      this.#lookSoon();
    };
    if (drain.length > 0) this.#inLed(this.#batchSeconds(), finish);
    else finish();
  }

  #nextOf(key: string): ModelAllocation[] {
    const job = this.#state.jobs.get(key);
    const isDraining = (nodeId: string) => Boolean(this.#state.nodes.get(nodeId)?.drain);
    const allocations = this.#state.ofJob(key);
    const remaining = allocations.some((a) => isDraining(a.nodeId) && !clientTerminal(a));
    // Without a migrate block nothing is followed: only the deadline ends a sysbatch allocation.
    if (!job || !remaining || job.type === "sysbatch") this.#jobs.delete(key);
    if (job?.type !== "service") return [];
    return groupsOf(job).flatMap((group) =>
      drainable(group, this.#state.ofGroup(group), isDraining),
    );
  }

  #finish(nodeIds: readonly string[]): void {
    for (const nodeId of nodeIds) {
      const node = this.#state.nodes.get(nodeId);
      if (node?.drain && this.#isDone(node)) this.#complete(node);
    }
  }

  #isDone(node: ModelNode): boolean {
    return this.#state
      .onNode(node.id)
      .every((allocation) => isStoppedLast(allocation) || clientTerminal(allocation));
  }

  #force(nodeIds: readonly string[]): void {
    const known = nodeIds.flatMap((id) => this.#state.nodes.get(id) ?? []);
    const nodes = known.filter(({ drain }) => drain);
    const stop = nodes.flatMap((node) => this.#remaining(node));
    this.#inLed(this.#batchSeconds(), () => {
      this.#mark(stop);
      for (const node of nodes) if (node.drain) this.#end(node, { deadline_reached: "true" });
    });
  }

  /** The drainer runs on the leader, and ends with it. */
  #inLed(seconds: number, action: () => void): void {
    const term = this.#term;
    this.#state.clock.in(seconds, () => {
      if (this.#state.leadership.isLed && this.#term === term) action();
    });
  }

  #batchSeconds(): number {
    const now = this.#state.now().getTime();
    this.#busyUntil = Math.max(now, this.#busyUntil) + BATCH_SECONDS * 1_000;
    return (this.#busyUntil - now) / 1_000;
  }

  #remaining(node: ModelNode): ModelAllocation[] {
    const ignoreSystem = node.drain?.ignoreSystemJobs;
    return this.#state
      .onNode(node.id)
      .filter((a) => !terminal(a) && !(a.job.type === "system" && ignoreSystem));
  }

  #complete(node: ModelNode): void {
    this.#mark(this.#remaining(node));
    this.#end(node, null);
  }

  #mark(allocations: readonly ModelAllocation[]): void {
    for (const allocation of allocations) {
      const migrateDisablePlacement =
        allocation.job.type === "batch" && this.#state.isAtLeast("1.11.0");
      this.#state.update(allocation, { migrate: true, migrateDisablePlacement });
      this.#scheduler.evaluate(jobKey(allocation.job));
    }
  }

  #end(node: ModelNode, details: Record<string, string> | null): void {
    this.forget(node.id);
    const { lastDrain: last, statusUpdatedAt } = node;
    const updatedAt = this.#state.now();
    const lastDrain: ModelLastDrain | null = last && { ...last, status: "complete", updatedAt };
    const change = { drain: null, lastDrain, statusUpdatedAt };
    this.#state.updateNode(node, change, "Node drain complete", details);
  }
}

/** The drainer overlooks a request that changes nothing (`DrainStrategy.Equal`). A deadline counts from each request. */
function isSameStrategy(before: ModelDrain, now: ModelDrain): boolean {
  return (
    now.deadlineNanoseconds <= 0 &&
    now.deadlineNanoseconds === before.deadlineNanoseconds &&
    now.ignoreSystemJobs === before.ignoreSystemJobs
  );
}

function isStoppedLast({ job }: ModelAllocation): boolean {
  return job.type === "system" || job.isPlugin;
}

/**
 * Which of a service's allocations may go next (`handleTaskGroup` of Nomad's drainer): so many that
 * all but `max_parallel` of the group's count are still there with a known health.
 */
function drainable(
  job: ModelJob,
  allocations: readonly ModelAllocation[],
  isDraining: (nodeId: string) => boolean,
): ModelAllocation[] {
  const stays = (a: ModelAllocation) => a.health !== null && !terminal(a) && !a.migrate;
  const healthy = allocations.filter(stays).length;
  const leaving = allocations.filter(
    (a) => isDraining(a.nodeId) && !clientTerminal(a) && !a.migrate,
  );
  const room = healthy - (job.count - job.migrate.maxParallel);
  return leaving.slice(0, Math.max(0, room));
}
