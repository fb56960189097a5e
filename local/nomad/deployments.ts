import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { Cancel } from "../clock.ts";
import { groupKey, groupsOf, jobKey, type ModelJob } from "./job.ts";
import { type ModelAllocation, type State, terminal } from "./state.ts";

/** The roll-out of one version of a task group. A system job has one only with canaries. */
interface Deployment {
  readonly job: ModelJob;
  status: "running" | "successful" | "failed" | "cancelled";
  failure?: string;
  /** The version that serves until the canaries are promoted; null without canaries. */
  stable: ModelJob | null;
  /**
   * Nomad finds that version by its deployment, which it collects once none of the allocations that this has placed is left.
   * The replacements of that version's allocations then get the new one.
   */
  readonly isStableCollected: boolean;
  readonly createdAt: Date;
  endedAt?: Date;
  /** The node on which a system job's canary takes the place of its replica. */
  readonly canaryNode?: string;
  healthy: number;
  cancelDeadline?: Cancel;
}

/** Nomad's collector runs this often. */
const COLLECTION_SECONDS = 300;

/** The deployments of each service (`nomad/deploymentwatcher`). */
export class Deployments {
  readonly #state: State;
  readonly #evaluate: (key: string) => void;
  /** By task group, the latest first. */
  readonly #kept = new Map<string, Deployment[]>();
  readonly #collected = new WeakSet<ModelJob>();
  readonly #awaitingCollection = new Set<string>();
  /** The healthy allocations and the failed versions of system jobs that have had their evaluation. */
  readonly #concluded = new WeakSet<ModelAllocation | ModelJob>();
  readonly #stable = new WeakSet<ModelJob>();
  /** Called when the deployment of a version has failed. */
  onFailure: (job: ModelJob) => void = () => {};

  constructor(state: State, evaluate: (key: string) => void) {
    this.#state = state;
    this.#evaluate = evaluate;
    state.onChange((change) => {
      if (change.kind !== "allocation") return;
      const { job, health, inDeployment } = change.allocation;
      const deployment: Deployment | undefined = this.of(job);
      // The progress deadline begins with the group's first allocation.
      if (inDeployment && deployment && !deployment.cancelDeadline) this.#awaitProgress(deployment);
      if (inDeployment && terminal(change.allocation)) this.#collectSoon(job);
      if (health === null) return;
      if (this.#kept.get(groupKey(job))?.[0]?.status === "running") evaluate(jobKey(job));
      if (this.#continuesSystemUpdate(change.allocation)) evaluate(jobKey(job));
    });
  }

  /** That of this version of the job, once the scheduler has seen the version. */
  of(job: ModelJob): Readonly<Deployment> | undefined {
    return this.#kept.get(groupKey(job))?.find((each) => each.job === job);
  }

  /** The job's versions whose deployments Nomad still has, the latest first. */
  versionsOf(job: ModelJob): ModelJob[] {
    return (this.#kept.get(groupKey(groupsOf(job)[0])) ?? []).map((each) => each.job);
  }

  /** A job's deployment is successful when that of each task group is. */
  statusOf(job: ModelJob): Deployment["status"] | undefined {
    const all = groupsOf(job).map((group) => this.of(group)?.status);
    return all.find((status) => status !== "successful") ?? all[0];
  }

  /** Whether a deployment of this version has succeeded. */
  isStable(job: ModelJob): boolean {
    return this.#stable.has(groupsOf(job)[0]);
  }

  /** A version made by scaling a stable one, or by an automatic revert, is stable, even if its deployment fails. */
  inheritStability(from: ModelJob, scaled: ModelJob): void {
    if (this.isStable(from)) this.#stable.add(groupsOf(scaled)[0]);
  }

  fail(job: ModelJob, failure: string): void {
    for (const group of groupsOf(job)) {
      const part = this.of(group);
      if (part) Object.assign(part, { status: "failed", failure, endedAt: this.#state.now() });
    }
    this.#evaluate(jobKey(job));
    this.#collectSoon(job);
    this.onFailure(job);
  }

  /**
   * Forgets the deployments that have ended, unless one of their own allocations still runs.
   * @param thresholdSeconds spares those that have ended more recently.
   */
  collectGarbage(keys: Iterable<string> = this.#kept.keys(), thresholdSeconds = 0): void {
    const now = this.#state.now();
    for (const key of keys) {
      const all = this.#kept.get(key) ?? [];
      const unused = all.filter(
        ({ job, endedAt = now }) =>
          this.#isUnused(job) && secondsBetween(endedAt, now) >= thresholdSeconds,
      );
      for (const { job } of unused) this.#collected.add(job);
      this.#kept.set(
        key,
        all.filter((each) => !unused.includes(each)),
      );
    }
  }

  #isUnused(job: ModelJob): boolean {
    return groupsOf(job).every(
      (group) =>
        this.of(group)?.status !== "running" &&
        !this.#live(group).some((each) => each.job === group && each.inDeployment),
    );
  }

  #collectSoon(job: ModelJob): void {
    if (!this.of(job) || !this.#isUnused(job) || this.#awaitingCollection.has(jobKey(job))) return;
    this.#awaitingCollection.add(jobKey(job));
    this.#state.clock.in(COLLECTION_SECONDS, () => {
      this.#awaitingCollection.delete(jobKey(job));
      // The threshold counts from `ModifyTime`, which earlier releases leave empty when a deployment ends.
      const thresholdSeconds = this.#state.isAtLeast("2.0.5") ? this.#state.deploymentGcSeconds : 0;
      this.collectGarbage(groupsOf(job).map(groupKey), thresholdSeconds);
      for (const spared of this.versionsOf(job)) this.#collectSoon(spared);
    });
  }

  /** Begins the version's deployment, or takes it further. @returns the allocations that it stops now. */
  advance(job: ModelJob): ModelAllocation[] {
    if (job.stopped) this.#cancel(job);
    if (job.type === "system") return this.#advanceSystemJob(job);
    if (job.type !== "service" || job.stopped) return [];
    const live = this.#live(job);
    // After a collection, any evaluation deploys the version again, unless it has run and there is nothing to update.
    const hasRun = (): boolean => this.#state.ofGroup(job).some((each) => each.job === job);
    if (
      !this.of(job) &&
      this.#collected.has(job) &&
      live.every((each) => each.job === job) &&
      hasRun()
    )
      return [];
    const deployment: Deployment = this.of(job) ?? this.#begin(job, live);
    if (deployment.status !== "running") return live.filter(({ canary }) => canary);
    const current = live.filter((each) => each.job === job);
    const healthy = this.#countHealthy(deployment, current);
    const outdated = live.filter((each) => each.job !== job);
    if (deployment.stable) return outdated.filter(({ canary }) => canary);
    if (healthy >= job.count) this.#end(deployment, "successful");
    if (this.statusOf(job) === "successful") this.#stable.add(groupsOf(job)[0]);
    const superseded = outdated.filter(
      (old) => old.canary || current.some(({ number }) => number === old.number),
    );
    if (superseded.length > 0) this.#evaluate(jobKey(job));
    // An allocation that has failed holds the update up, until its replacement is healthy.
    const hasFailed = this.#state
      .ofGroup(job)
      .some((each) => each.job === job && each.clientStatus === "failed" && !each.nextId);
    if (superseded.length > 0 || healthy < current.length || hasFailed) return superseded;
    const due = outdated.filter((old) => old.job.image !== job.image);
    return due.sort((a, b) => a.number - b.number).slice(0, 1);
  }

  #countHealthy(deployment: Deployment, current: readonly ModelAllocation[]): number {
    const healthy = current.filter(({ health }) => health).length;
    if (healthy > deployment.healthy) this.#awaitProgress(deployment);
    deployment.healthy = healthy;
    return healthy;
  }

  #end(deployment: Deployment, status: "successful" | "cancelled"): void {
    Object.assign(deployment, { status, endedAt: this.#state.now() });
  }

  /**
   * An evaluation stops the job on all cordoned nodes that have an earlier version. It replaces one more outdated
   * allocation unless the last one awaits its verdict, and so also if that has failed.
   */
  #advanceSystemJob(job: ModelJob): ModelAllocation[] {
    const {
      cordoned = [],
      same = [],
      outdated = [],
    } = Object.groupBy(this.#live(job), (each) => {
      const isCordoned = this.#state.nodes.get(each.nodeId)?.eligible === false;
      if (isCordoned && each.job !== job) return "cordoned";
      return each.job.image === job.image ? "same" : "outdated";
    });
    for (const each of same) if (each.job !== job) this.#state.update(each, { job });
    const isWaiting = same.some(({ inDeployment, health }) => inDeployment && health === null);
    const deployment = this.of(job) ?? this.#beginCanaries(job, outdated);
    if (deployment?.status === "running") {
      const healthy = this.#countHealthy(deployment, same);
      const isDone = !deployment.stable && outdated.length === 0 && healthy === same.length;
      if (isDone) this.#end(deployment, "successful");
    }
    const due = outdated.filter(
      ({ nodeId }) => !deployment?.stable || this.isCanaryNode(job, nodeId),
    );
    return [...cordoned, ...due.slice(0, isWaiting ? 0 : 1)];
  }

  /** From 1.11 on, a system job has canaries: at most `max_parallel`, which is 1 in the model. */
  #beginCanaries(job: ModelJob, outdated: readonly ModelAllocation[]): Deployment | undefined {
    this.#cancel(job);
    const [first] = outdated;
    if (!first || job.canaries === 0 || job.stopped || !this.#state.isAtLeast("1.11.0"))
      return undefined;
    const canaryNode = first.nodeId;
    return this.#add(job, { stable: first.job, isStableCollected: false, canaryNode });
  }

  /** Whether this version of a system job is a canary on the node. */
  isCanaryNode(job: ModelJob, nodeId: string): boolean {
    const { stable, canaryNode } = this.of(job) ?? {};
    return Boolean(stable) && canaryNode === nodeId;
  }

  /**
   * A system job's deployment evaluates the job for each updated allocation that is healthy, and once more when it fails.
   * So a broken version reaches two nodes.
   */
  #continuesSystemUpdate(allocation: ModelAllocation): boolean {
    const { job, health, inDeployment } = allocation;
    if (job.type !== "system" || !inDeployment) return false;
    if (this.#concluded.has(job) || this.#concluded.has(allocation)) return false;
    this.#concluded.add(health ? allocation : job);
    return true;
  }

  /** Makes the canaries ordinary allocations. @throws unless all of them are healthy. */
  promote(job: ModelJob): void {
    const deployment: Deployment | undefined = this.of(job);
    if (!deployment || !awaitsPromotion(deployment)) {
      throw new Error(`${job.id} has no healthy canaries`);
    }
    deployment.stable = null;
    this.#awaitProgress(deployment);
    for (const each of this.#live(job))
      if (each.canary) this.#state.update(each, { canary: false });
  }

  #live(job: ModelJob): ModelAllocation[] {
    return this.#state.ofGroup(job).filter((each) => !terminal(each));
  }

  /** An allocation whose tasks stay the same is updated in place, and has to prove its health again. */
  #begin(job: ModelJob, live: readonly ModelAllocation[]): Deployment {
    const staying = live.filter(({ canary }) => !canary);
    const other = staying.find((each) => each.job.image !== job.image);
    const stable = job.canaries > 0 && other ? other.job : null;
    const isStableCollected = !staying.some((each) => each.job === stable && each.inDeployment);
    const deployment = this.#add(job, { stable, isStableCollected });
    for (const each of staying) {
      if (each.job.image !== job.image || each.job === job) continue;
      this.#state.update(each, { job, health: null, inDeployment: true });
    }
    for (const earlier of this.versionsOf(job)) this.#collectSoon(earlier);
    return deployment;
  }

  #add(
    job: ModelJob,
    canaries: Pick<Deployment, "stable" | "isStableCollected" | "canaryNode">,
  ): Deployment {
    const createdAt = this.#state.now();
    const deployment: Deployment = { job, status: "running", createdAt, healthy: 0, ...canaries };
    const earlier = job.version === 0 ? [] : (this.#kept.get(groupKey(job)) ?? []);
    this.#cancel(job);
    this.#kept.set(groupKey(job), [deployment, ...earlier]);
    return deployment;
  }

  #cancel(job: ModelJob): void {
    const [latest] = this.#kept.get(groupKey(job)) ?? [];
    if (latest?.status !== "running") return;
    this.#end(latest, "cancelled");
    this.#collectSoon(latest.job);
  }

  #awaitProgress(deployment: Deployment): void {
    const { job } = deployment;
    deployment.cancelDeadline?.();
    deployment.cancelDeadline = this.#state.clock.in(job.progressDeadlineSeconds, () => {
      if (deployment.status !== "running" || awaitsPromotion(deployment)) return;
      this.fail(job, "Failed due to progress deadline");
    });
  }
}

function awaitsPromotion({ status, stable, healthy, job, canaryNode }: Deployment): boolean {
  const wanted = canaryNode ? 1 : job.canaries;
  return status === "running" && stable !== null && healthy >= wanted;
}
