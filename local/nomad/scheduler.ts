import { isDeepStrictEqual } from "node:util";
import { plusSeconds } from "../clock.ts";
import { BatchQueues } from "./batch-queues.ts";
import { Deployments } from "./deployments.ts";
import { coreMhzOf } from "./fingerprint.ts";
import { groupKey, groupsOf, jobKey, type ModelJob, onEveryNode } from "./job.ts";
import { binPack, isCandidate, type Misfit, misfit } from "./placement.ts";
import {
  clientTerminal,
  type ModelAllocation,
  type ModelNode,
  mayReturnUntil,
  type State,
  terminal,
} from "./state.ts";
import { isNodePlugin } from "./volumes.ts";

/** Nomad's default `reschedule.delay` of services: an `unknown` allocation is replaced after it. */
const RESCHEDULE_SECONDS = 30;

/** An allocation that is still to be placed. */
type Placement = Pick<ModelAllocation, "job" | "number" | "previous" | "canary">;

/** A blocked evaluation, and the job's summary. */
export interface Backlog {
  /** Nomad does not update these while the job waits. */
  readonly evaluation: {
    readonly index: number;
    readonly at: Date;
    readonly misfits: readonly Misfit[];
  };
  readonly queued: number;
}

/** Decides what runs where: stops what must go, places what is missing. */
export class Scheduler {
  readonly deployments: Deployments;
  readonly queues = new BatchQueues();
  readonly #state: State;
  /** Jobs to look at, in one go and a moment after what made it necessary. */
  readonly #due = new Set<string>();
  /** Jobs with something that found no place, and what was wrong with each candidate, by task group. */
  readonly #blocked = new Map<string, Map<string, readonly Misfit[]>>();
  readonly #backlogs = new Map<string, Backlog>();
  /** The last placement that has failed for each version of a task group. Its evaluation outlives the blocked one. */
  readonly failedPlacements = new WeakMap<ModelJob, readonly Misfit[]>();
  /**
   * Jobs whose evaluations end with `max-plan-attempts` and change nothing. Nomad 1.11.3 does that at times, if a failed
   * allocation awaits rescheduling on a node that goes down.
   */
  readonly failingJobs = new Set<string>();
  readonly #binPacking: boolean;
  #cursor = 0;

  constructor(state: State, binPacking: boolean) {
    this.#binPacking = binPacking;
    this.#state = state;
    this.deployments = new Deployments(state, (key) => this.evaluate(key));
    state.onChange((change) => {
      if (change.kind !== "allocation") return;
      this.#planReschedule(change.allocation);
      if (clientTerminal(change.allocation) || isNodePlugin(change.allocation)) this.#unblock();
    });
  }

  #planReschedule(allocation: ModelAllocation): void {
    const at = rescheduleAt(allocation);
    if (!at) return;
    const seconds = Math.max(0, (at.getTime() - this.#state.now().getTime()) / 1_000);
    this.#state.clock.in(seconds, () => this.evaluate(jobKey(allocation.job)));
  }

  /** Undefined unless the task group has a blocked evaluation. */
  blockedBy(job: ModelJob): readonly Misfit[] | undefined {
    return this.#blocked.get(jobKey(job))?.get(job.group);
  }

  backlogOf(job: ModelJob): Backlog | undefined {
    return this.blockedBy(job) && this.#backlogs.get(groupKey(job));
  }

  #unblock(): void {
    for (const key of this.#blocked.keys()) this.evaluate(key);
  }

  /** Looks at a job soon. */
  evaluate(key: string): void {
    if (this.#due.size === 0)
      this.#state.clock.in(0, () => this.#state.leadership.whenLed(() => this.#run()));
    this.#due.add(key);
  }

  /** Replaces a job's failed allocations now, unless their task group has turned rescheduling off. */
  forceReschedule(key: string): void {
    for (const each of this.#state.ofJob(key))
      if (hasFailed(each) && each.job.reschedule.attempts > 0) each.isForced = true;
    this.evaluate(key);
  }

  /**
   * A node has come (back) or takes work again. Of the jobs on every node only system ones come to
   * it: sysbatch ones stay on the nodes they found when registered (hashicorp/nomad#23858).
   */
  nodeTakesWork(): void {
    this.#unblock();
    // Each node causes its own evaluations, and each of them advances an update.
    this.#state.clock.in(0, () =>
      this.#state.leadership.whenLed(() => {
        for (const job of this.#state.jobs.values())
          if (job.type === "system") this.#reconcileJob(job);
      }),
    );
  }

  /** A job is no longer in the state: what still runs of it has to stop. */
  jobPurged(key: string): void {
    this.#blocked.delete(key);
    this.#dequeue(key);
    for (const allocation of [...this.#state.ofJob(key)]) {
      if (clientTerminal(allocation)) this.#state.remove(allocation);
      else this.#stop(allocation);
    }
  }

  /** A node is silent, down, gone, back or eligible again. Nobody looks at sysbatch jobs then (hashicorp/nomad#23858). */
  nodeChanged(nodeId: string): void {
    for (const allocation of this.#state.onNode(nodeId)) {
      const { job } = allocation;
      if (!clientTerminal(allocation) && job.type !== "sysbatch") this.evaluate(jobKey(job));
    }
  }

  /** Whether a silent node runs something that may still come back: then it is not down yet. */
  waitsFor(nodeId: string): boolean {
    const now = this.#state.now();
    return this.#state.onNode(nodeId).some((allocation) => {
      if (allocation.clientStatus === "running")
        return allocation.job.disconnect !== null && allocation.desiredStatus === "run";
      const until = mayReturnUntil(allocation);
      return until !== undefined && until > now;
    });
  }

  /** A disconnected node is back: where an allocation was replaced, one of the two has to stop. */
  nodeReconnected(nodeId: string): void {
    for (const original of this.#state.onNode(nodeId)) {
      const replacement = this.#state.allocations.get(original.nextId ?? "");
      if (!mayReturnUntil(original) || !replacement || terminal(replacement)) continue;
      const keepsReplacement = original.job.disconnect?.reconcile === "keep_replacement";
      this.#stop(keepsReplacement ? original : replacement);
    }
  }

  #run(): void {
    const keys = [...this.#due];
    this.#due.clear();
    for (const key of keys) {
      const job = this.#state.jobs.get(key);
      if (!job || this.failingJobs.has(key) || this.queues.holds(job)) continue;
      this.#reconcileJob(job);
      if (!this.#blocked.has(key)) this.#dequeue(key);
    }
  }

  #dequeue(key: string): void {
    const next = this.queues.remove(key);
    if (next) this.evaluate(next);
  }

  #reconcileJob(job: ModelJob): void {
    const groups = groupsOf(job);
    for (const group of groups) if (!this.blockedBy(group)) this.#backlogs.delete(groupKey(group));
    for (const allocation of this.#state.ofJob(jobKey(job))) {
      const isRemoved = !groups.some(({ group }) => group === allocation.job.group);
      if (isRemoved && !terminal(allocation)) this.#stop(allocation);
    }
    this.#blocked.delete(jobKey(job));
    for (const group of groups) this.#reconcile(group, this.#state.ofGroup(group));
  }

  #reconcile(job: ModelJob, allocations: readonly ModelAllocation[]): void {
    const replaced: ModelAllocation[] = [];
    const outdated = this.deployments.advance(job);
    for (const allocation of allocations) {
      this.#loseIfStopping(allocation);
      if (allocation.desiredStatus === "stop" || clientTerminal(allocation)) continue;
      if (this.#isCutOff(allocation)) this.#awaitReturn(allocation);
      const isLost = this.#isLost(allocation);
      // A drain does not move what a disconnected client may come back with (seen on Nomad 2.0).
      const migrates = allocation.migrate && !mayReturnUntil(allocation);
      const isWanted =
        !job.stopped && allocation.number < job.count && !outdated.includes(allocation);
      if (!isLost && !migrates && isWanted) continue;
      if (isLost) this.#state.update(allocation, { desiredStatus: "stop", clientStatus: "lost" });
      else this.#stop(allocation);
      replaced.push(allocation);
    }
    if (job.stopped || job.parameterized) return;
    if (onEveryNode(job)) this.#fillNodes(job, allocations);
    else this.#fillCount(job, allocations, replaced);
  }

  /** It runs on a disconnected node, and its job wants it kept. */
  #isCutOff({ nodeId, clientStatus, job }: ModelAllocation): boolean {
    const isDisconnected = this.#state.nodes.get(nodeId)?.status === "disconnected";
    return isDisconnected && job.disconnect !== null && clientStatus === "running";
  }

  #awaitReturn(allocation: ModelAllocation): void {
    const { job } = allocation;
    this.#state.update(allocation, { clientStatus: "unknown", unknownSince: this.#state.now() });
    for (const seconds of [RESCHEDULE_SECONDS, job.disconnect?.lostAfterSeconds ?? 0])
      this.#state.clock.in(seconds, () => this.evaluate(jobKey(job)));
  }

  // One that was to stop when its node went down (`updateNonTerminalAllocsToLost` of Nomad's scheduler).
  #loseIfStopping(allocation: ModelAllocation): void {
    const node = this.#state.nodes.get(allocation.nodeId);
    const isStopping = allocation.desiredStatus === "stop" && !clientTerminal(allocation);
    if (isStopping && (!node || node.status === "down")) {
      this.#state.update(allocation, { clientStatus: "lost" });
    }
  }

  #stop(allocation: ModelAllocation): void {
    this.#state.update(allocation, { desiredStatus: "stop" });
  }

  #isLost(allocation: ModelAllocation): boolean {
    const node = this.#state.nodes.get(allocation.nodeId);
    if (!node || node.status === "down") return true;
    const until = mayReturnUntil(allocation);
    return until ? until <= this.#state.now() : node.status === "disconnected";
  }

  #fillCount(
    job: ModelJob,
    allocations: readonly ModelAllocation[],
    replaced: readonly ModelAllocation[],
  ): void {
    const used = new Set(allocations.filter((a) => !terminal(a)).map(({ nodeId }) => nodeId));
    const { stable, status, isStableCollected } = this.deployments.of(job) ?? {};
    const copies = this.#missing(
      stable && !isStableCollected ? stable : job,
      job.count,
      false,
      replaced,
    );
    const canaries = stable ? this.#missing(job, job.canaries, true, replaced) : [];
    // A deployment that has failed or has canaries only replaces what is moved or lost just now.
    const isHeld = status === "failed" || Boolean(stable);
    const placements = [
      ...copies.filter(({ previous }) => (previous && !hasFailed(previous)) || !isHeld),
      ...(status === "failed" ? [] : canaries),
    ];
    for (const [placed, placement] of placements.entries()) {
      const pick = (avoided: readonly string[]): ModelNode | undefined =>
        this.#binPacking
          ? binPack(this.#state, placement.job, avoided, replaced)
          : this.#pick(placement.job, used, avoided, replaced);
      // Nomad penalizes the nodes on which the replica has failed, and takes one of them if no other fits.
      const penalized = failedNodesOf(placement.previous);
      const node = pick(penalized) ?? (penalized.length > 0 ? pick([]) : undefined);
      if (!node) {
        this.failedPlacements.set(job, this.#block(placement.job, placements.length - placed));
        return;
      }
      used.add(node.id);
      this.#place(placement, node);
    }
  }

  /** What finds its place only in a later evaluation has no predecessor, and so gets no disk. */
  #missing(
    job: ModelJob,
    count: number,
    canary: boolean,
    replaced: readonly ModelAllocation[],
  ): Placement[] {
    const alike = this.#state
      .ofGroup(job)
      .filter((each) => each.canary === canary && !each.isOfEarlierRun);
    const now = this.#state.now();
    const kept = alike.filter((each) =>
      hasFailed(each)
        ? awaitsReschedule(each, job, now)
        : (holdsPlace(each, this.#state) || this.#countsAsDone(each)) && !this.#isReplaceable(each),
    );
    const taken = new Set(kept.map(({ number }) => number));
    const free = [...Array(count).keys()].filter((number) => !taken.has(number));
    return free.map((number) => {
      const previous = alike.findLast(
        (each) =>
          each.number === number && (!terminal(each) || hasFailed(each) || replaced.includes(each)),
      );
      return { job, number, canary, previous: previous ?? null };
    });
  }

  /** Before 1.11, Nomad takes a stopped batch run for a successful one as soon as its task has ended. */
  #countsAsDone({ job, migrate, clientStatus, nextId }: ModelAllocation): boolean {
    const isStoppedRun = job.type === "batch" && migrate && clientStatus === "complete";
    return !this.#state.isAtLeast("1.11.0") && isStoppedRun && !nextId;
  }

  #block(job: ModelJob, queued: number): readonly Misfit[] {
    const candidates = [...this.#state.nodes.values()].filter((node) => isCandidate(job, node));
    const misfits = candidates.flatMap((node) => misfit(this.#state, job, node) ?? []);
    this.#blocked.set(jobKey(job), new Map(this.#blocked.get(jobKey(job))).set(job.group, misfits));
    const first = this.#backlogs.get(groupKey(job))?.evaluation;
    const { modifyIndex: index } = job;
    const evaluation = first?.index === index ? first : { index, at: this.#state.now(), misfits };
    this.#backlogs.set(groupKey(job), { evaluation, queued });
    return misfits;
  }

  /** It has been unknown for long enough to run elsewhere too, until its node is back. */
  #isReplaceable({ nodeId, clientStatus, unknownSince, job }: ModelAllocation): boolean {
    if (clientStatus !== "unknown" || !unknownSince || !job.disconnect?.replace) return false;
    const isDisconnected = this.#state.nodes.get(nodeId)?.status === "disconnected";
    return isDisconnected && plusSeconds(unknownSince, RESCHEDULE_SECONDS) <= this.#state.now();
  }

  #fillNodes(job: ModelJob, allocations: readonly ModelAllocation[]): void {
    const holding = allocations.filter((each) => holdsPlace(each, this.#state));
    const taken = new Set(holding.map(({ nodeId }) => nodeId));
    const failed = new Map(
      allocations.flatMap((each) =>
        each.clientStatus === "failed" && !each.nextId ? [[each.nodeId, each]] : [],
      ),
    );
    for (const node of this.#state.nodes.values()) {
      if (taken.has(node.id) || !this.#fits(job, node)) continue;
      const canary = this.deployments.isCanaryNode(job, node.id);
      this.#place({ job, number: 0, previous: failed.get(node.id) ?? null, canary }, node);
    }
  }

  #fits(job: ModelJob, node: ModelNode, stopped: readonly ModelAllocation[] = []): boolean {
    return isCandidate(job, node) && !misfit(this.#state, job, node, [], stopped);
  }

  #place({ job, number, previous, canary }: Placement, node: ModelNode): void {
    const id = this.#state.newId();
    const failedOn = onEveryNode(job) ? [] : failedNodesOf(previous);
    if (previous) previous.nextId = id;
    if (previous?.clientStatus === "failed" && !onEveryNode(job)) this.#stop(previous);
    this.#state.add({
      id,
      number,
      nodeId: node.id,
      nodeName: node.name,
      coreMhz: coreMhzOf(node),
      job,
      previous,
      desiredStatus: "run",
      clientStatus: "pending",
      unknownSince: null,
      migrate: false,
      migrateDisablePlacement: false,
      health: null,
      inDeployment:
        job.type === "system"
          ? this.#state
              .ofGroup(job)
              .some(
                (each) =>
                  each.nodeId === node.id && each.job.image !== job.image && !clientTerminal(each),
              )
          : this.deployments.of(job)?.status === "running",
      canary,
      nextId: null,
      failedOn,
    });
  }

  /** The nodes take turns; one that has nothing of this job yet comes first. */
  #pick(
    job: ModelJob,
    used: ReadonlySet<string>,
    avoided: readonly string[],
    stopped: readonly ModelAllocation[],
  ): ModelNode | undefined {
    const nodes = [...this.#state.nodes.values()];
    let second: ModelNode | undefined;
    for (let i = 0; i < nodes.length; i++) {
      const node = nodes[(this.#cursor + i) % nodes.length];
      if (!node || avoided.includes(node.id)) continue;
      if ((second && used.has(node.id)) || !this.#fits(job, node, stopped)) continue;
      if (!used.has(node.id)) {
        this.#cursor = (this.#cursor + i + 1) % nodes.length;
        return node;
      }
      second ??= node;
    }
    return second;
  }
}

/** It has failed, and no other allocation has taken its place. */
function hasFailed({ clientStatus, desiredStatus, nextId }: ModelAllocation): boolean {
  return clientStatus === "failed" && desiredStatus === "run" && !nextId;
}

/** When a failed allocation is replaced (`NextRescheduleTime`); undefined if its attempts are used up. */
function rescheduleAt(allocation: ModelAllocation): Date | undefined {
  const { job, failedOn, failedAt } = allocation;
  const { attempts, delaySeconds, maxDelaySeconds } = job.reschedule;
  if (!hasFailed(allocation) || !failedAt || failedOn.length >= attempts) return undefined;
  return plusSeconds(failedAt, Math.min(delaySeconds * 2 ** failedOn.length, maxDelaySeconds));
}

/** A failed allocation keeps its place until its delay is over, or a version with other tasks or another `meta` replaces it. */
function awaitsReschedule(allocation: ModelAllocation, job: ModelJob, now: Date): boolean {
  const at = rescheduleAt(allocation);
  const isSame =
    allocation.job.image === job.image && isDeepStrictEqual(allocation.job.meta, job.meta);
  return isSame && !allocation.isForced && (!at || at > now);
}

function failedNodesOf(previous: ModelAllocation | null): string[] {
  return previous?.clientStatus === "failed" ? [...previous.failedOn, previous.nodeId] : [];
}

/** Its place needs nobody else: it runs, or was a batch task that is over. */
function holdsPlace(allocation: ModelAllocation, state: State): boolean {
  if (!terminal(allocation)) return true;
  if (allocation.migrateDisablePlacement)
    return allocation.clientStatus !== "lost" || state.isAtLeast("2.0.4");
  const { type } = allocation.job;
  const mayEnd = type === "batch" || type === "sysbatch";
  const ended = allocation.clientStatus === "complete" || allocation.clientStatus === "failed";
  return mayEnd && ended && allocation.desiredStatus === "run";
}
