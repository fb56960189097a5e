import { OutcomeEvent, RunEvent } from "../../core/contracts/events/outcomes.ts";
import type { NodeItem } from "../../core/contracts/stored/node-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { jobKey } from "../../local/nomad/job.ts";
import { misfit } from "../../local/nomad/placement.ts";
import { type ModelAllocation, type ModelNode, terminal } from "../../local/nomad/state.ts";
import { endsWithoutSnapshot } from "./final-snapshots.ts";
import { shardLost, terminationLosesData } from "./kept-disks.ts";
import { hasLocalData, mayRestart, mayRestartForCapacity } from "./policy.ts";
import type { Broken, Invariant, World } from "./world.ts";

/** What Drover promises to the jobs on a node. These go by what tasks really do, not by what Nomad says of them. */
export const SERVICE_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "chosen work takes no service down": { watch: serviceDown },
  "chosen work stops nothing that fits nowhere": { watch: leftUnplaced },
  "chosen work moves no good replica during its job's deployment": { watch: movedDuringDeployment },
  "chosen work ends no batch job": { watch: batchEnded },
  "a batch run that may be rescheduled completes, or its owner is told": {
    watch: watchStoppedRuns,
    atEnd: lostRuns,
  },
  "chosen work leaves no data behind": { watch: dataLeft },
  "no local data ends without a snapshot": { watch: endsWithoutSnapshot },
  "no action of Drover loses a shard": { watch: shardLost },
  "no termination by Drover loses data that nobody has given up": { watch: terminationLosesData },
  "no disk is lost while there is time to copy it": { watch: diskLost },
  "a roll's cordon costs no disk": { watch: diskLostToCordon },
  "a second copy blocks others only while a drain needs it": { watch: blockedBySecondCopy },
  "a pause suspends chosen drains": { watch: drainedInPause },
  "an outcome names the jobs that were harmed": { watch: harmUntold },
  "an outcome names exactly the restarts that happened": { watch: restartUntold },
  "a run is done only when its node is empty": { watch: doneTooEarly },
  "in the end every job has its owner's count": {
    watch: keepsSecondReplica,
    atEnd: (world) =>
      [...world.counts].flatMap(([id, wanted]) => {
        const { count } = world.cluster.nomad.job(id);
        return count === wanted ? [] : `${id} has ${count} instead of ${wanted}`;
      }),
  },
};

/** Nomad notices a silent client within this time, and Drover a pause. */
const NOTICE_SECONDS = 45;

/** Calls back when a drain that no operator has started takes an allocation, just before its tasks are told to stop. */
function onEviction(world: World, look: (allocation: ModelAllocation, id: string) => void): void {
  const seen = new Set<ModelAllocation>();
  world.cluster.nomad.onAllocationChange((allocation) => {
    if (!allocation.migrate || seen.has(allocation)) return;
    seen.add(allocation);
    const id = world.instanceOf(allocation.nodeId);
    const isByHand = world.operatorActs || (id && world.drainedByHand.has(id));
    if (id && !isByHand && !terminal(allocation)) look(allocation, id);
  });
}

/** The same, if nothing forces the drain and no request accepts harm to the job. */
export function onChosenEviction(world: World, look: Parameters<typeof onEviction>[1]): void {
  onEviction(world, (allocation, id) => {
    if (!world.isForced(id) && !world.accepted.has(`${id} ${allocation.job.id}`))
      look(allocation, id);
  });
}

function serviceDown(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  onChosenEviction(world, (allocation, id) => {
    const { job } = allocation;
    const serving = nomad.serving(job.id);
    const isLast = serving.includes(allocation) && serving.every(({ migrate }) => migrate);
    if (job.type !== "service" || !isLast || mayRestart(world, job)) return;
    if (!wasHitMeanwhile(world, allocation) && !mayRestartForCapacity(world, allocation))
      broken(`the last copy of ${job.id} is stopped on ${id}`);
  });
}

function movedDuringDeployment(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  onChosenEviction(world, (allocation, id) => {
    const { job, nodeId, canary, health } = allocation;
    const isGood = health && !canary && nomad.serves(allocation);
    if (job.type !== "service" || !isGood || job.image === nomad.job(job.id).image) return;
    if (!isRecentFor(world, nodeId)(world.jobChangedAt.get(job.id)))
      broken(`${job.id} is moved from ${id}`);
  });
}

/** Whether something else has hit the job since its node was checked: Nomad goes on faster than anybody could cancel. */
function wasHitMeanwhile(world: World, { job, nodeId }: ModelAllocation): boolean {
  const { nomad } = world.cluster;
  const isRecent = isRecentFor(world, nodeId);
  if (isRecent(world.jobChangedAt.get(job.id))) return true;
  return nomad.state.ofJob(jobKey(job)).some((other) => {
    if (terminal(other) && !isRecent(other.modifiedAt)) return false;
    // Drover has to cancel the drain just before such a verdict.
    if (other.health === false && isRecent(other.createdAt) && world.isHindered) return true;
    const id = world.instanceOf(other.nodeId);
    return (
      !id ||
      world.isForced(id) ||
      world.drainedByHand.has(id) ||
      world.accepted.has(`${id} ${job.id}`)
    );
  });
}

/** A roll may keep nodes ineligible until it sees a blocked evaluation. */
const PLACED_SECONDS = 15;

function leftUnplaced(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  onChosenEviction(world, (allocation, id) => {
    const { job, number } = allocation;
    if (job.type !== "service" || !nomad.serving(job.id).includes(allocation)) return;
    world.clock.in(job.disk.migrate ? 1 : PLACED_SECONDS, () => {
      const copies = nomad.state.ofJob(jobKey(job)).filter((each) => !terminal(each));
      if (!nomad.blockedBy(job) || copies.some((each) => each.number === number)) return;
      if (!hasRoomShrunk(world, allocation)) broken(`${job.id} from ${id}`);
    });
  });
}

/** Whether something else may have taken the room that there was. */
function hasRoomShrunk(world: World, { nodeId }: ModelAllocation): boolean {
  const { state } = world.cluster.nomad;
  const isTaken = ({ id: other }: { id: string }) => {
    const id = world.instanceOf(other);
    return !id || world.isForced(id) || world.touched.has(id);
  };
  if ([...state.nodes.values()].some(isTaken)) return true;
  return [...world.jobChangedAt.values()].some(isRecentFor(world, nodeId));
}

/** Tells the times, by Nomad's clock, of which Drover could not know when it began to drain the node. */
function isRecentFor({ cluster: { nomad } }: World, nodeId: string) {
  const began = nomad.node(nodeId)?.lastDrain?.startedAt ?? nomad.state.now();
  return (at: Date | undefined) => at && secondsBetween(at, began) < NOTICE_SECONDS;
}

function batchEnded(world: World, broken: Broken): void {
  onChosenEviction(world, ({ job }, id) => {
    if (job.type === "batch") broken(`${job.id} is stopped on ${id}`);
  });
}

function dataLeft(world: World, broken: Broken): void {
  onChosenEviction(world, ({ job, nodeId }, id) => {
    const isNew = isRecentFor(world, nodeId)(world.jobChangedAt.get(job.id));
    const hasStarted = world.cluster.nomad
      .allocationsOn(nodeId)
      .some((each) => each.job.id === job.id && each.starts > 0);
    if (hasLocalData(world, job) && hasStarted && !isNew)
      broken(`${job.id} is moved away from its data on ${id}`);
  });
}

/** The nodes that are in the cordon of a roll, and ineligible for no other reason. */
export function cordonedByRolls(world: World): ModelNode[] {
  return world
    .unfinishedRuns()
    .flatMap(({ cordon }) => cordon?.nodes ?? [])
    .filter(({ nodeId }) => !world.isForced(nodeId) && !world.touched.has(nodeId))
    .flatMap(({ nomadNodeId }) => world.cluster.nomad.node(nomadNodeId) ?? [])
    .filter(({ status, eligible, drain }) => status === "ready" && !eligible && !drain);
}

/** `nextId` can still name the stand-in of a copy that was disconnected. */
export function replacementOf({ cluster: { nomad } }: World, { nextId, nodeId }: ModelAllocation) {
  const next = nomad.state.allocations.get(nextId ?? "");
  const drainedAt = nomad.node(nodeId)?.lastDrain?.startedAt;
  return next && drainedAt && terminal(next) && next.createdAt < drainedAt ? undefined : next;
}

function diskLostToCordon(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  onEviction(world, (allocation, id) => {
    const { job } = allocation;
    if (!job.disk.migrate || !world.isForced(id) || world.isHindered) return;
    const free = cordonedByRolls(world).find((node) => !misfit(nomad.state, job, node));
    if (!free) return;
    world.clock.in(1, () => {
      if (!replacementOf(world, allocation) && nomad.disksLeftBehind().includes(allocation))
        broken(`${job.id} from ${id} finds no place, while ${free.name} is cordoned`);
    });
  });
}

function blockedBySecondCopy(world: World, broken: Broken): void {
  let neededAt = new Date(0);
  world.between.add((carryOut, name, [stored]) => {
    if (name !== "nodes.put") return carryOut();
    const { nodeId, waiting, progress } = stored as NodeItem;
    const isBlocked = waiting?.why.includes("is there for the drain of another node");
    if (!isBlocked && !progress.surges) return carryOut();
    const now = world.clock.now();
    if (world.nodes.all().some((each) => !each.finished && each.progress.surges?.length))
      neededAt = now;
    if (isBlocked && secondsBetween(neededAt, now) > LOOK_AGAIN_SECONDS && !world.isHindered)
      broken(`${nodeId}: ${waiting?.why}`);
    return carryOut();
  });
}

/** So long Drover waits for a surge's first replica. */
const RESTORE_SECONDS = 1_800;

/**
 * Scaling back removes the second replica as soon as the first is placed, healthy or not. If the first has not been healthy
 * for half an hour, that could take the service down, and the wait has to end: the job keeps both, provided that Drover says so.
 */
function keepsSecondReplica(world: World): void {
  const { nomad } = world.cluster;
  const downSince = new Map<string, Date>();
  world.between.add((carryOut, name, [stored]) => {
    if (name !== "nodes.put") return carryOut();
    const { surges = [], harm = [] } = (stored as NodeItem).progress;
    const now = world.clock.now();
    for (const { jobId } of surges) {
      if (nomad.serving(jobId).some(({ number, health }) => number === 0 && health))
        downSince.delete(jobId);
      else if (!downSince.has(jobId)) downSince.set(jobId, now);
    }
    for (const { kind, job } of harm) {
      const seconds = secondsBetween(downSince.get(job) ?? now, now);
      if (kind === "count-left" && seconds >= RESTORE_SECONDS && downSince.delete(job))
        world.counts.set(job, 2);
    }
    return carryOut();
  });
}

/** A blocked drain looks again within this time. */
const LOOK_AGAIN_SECONDS = 120;

function diskLost(world: World, broken: Broken): void {
  const { nomad, aws } = world.cluster;
  const chosen = new Set<ModelAllocation>();
  // Asked now and in the end: a later drain of the node makes what happened now look old.
  onChosenEviction(world, (each) => {
    if (!wasHitMeanwhile(world, each)) chosen.add(each);
    // One that was placed and is lost later looks like a stand-in after the next drain.
    world.clock.in(1, () => replacementOf(world, each) && chosen.delete(each));
  });
  aws.ec2.onStateChange(({ id, state }) => {
    if (state !== "shutting-down" && state !== "stopping") return;
    if (world.isDue(id) || world.wasSilent.has(id) || !world.isActing) return;
    for (const left of nomad.disksLeftBehind()) {
      if (world.instanceOf(left.nodeId) !== id) continue;
      if (world.replaced.has(id) && world.accepted.has(`${id} ${left.job.id}`)) continue;
      const next = replacementOf(world, left);
      const isCopying = next?.clientStatus === "pending" && !terminal(next);
      const isUnplaced = !next && chosen.has(left) && !wasHitMeanwhile(world, left);
      if (isCopying || isUnplaced) broken(`${id} ends with the disk of ${left.job.id}`);
    }
  });
}

function drainedInPause(world: World, broken: Broken): void {
  onEviction(world, ({ job }, id) => {
    const { is, since } = world.mode;
    if (is !== "pause" || world.isForced(id) || world.hasFault) return;
    if (secondsBetween(since, world.clock.now()) > NOTICE_SECONDS)
      broken(`${job.id} is stopped on ${id}`);
  });
}

/** The batch runs that Drover's drains have stopped and no outcome has told of, with their instances. */
const untoldRuns = new WeakMap<World, Map<ModelAllocation, string>>();

function watchStoppedRuns(world: World): void {
  const untold = new Map<ModelAllocation, string>();
  untoldRuns.set(world, untold);
  onEviction(world, (run, id) => {
    const { type, reschedule, disconnect } = run.job;
    if (type === "batch" && reschedule.attempts > 0 && disconnect?.replace !== false)
      untold.set(run, id);
  });
  world.cluster.aws.eventBridge.onEvent((event) => {
    const { nodeId, why = "" } = event.detail as Record<string, string>;
    const jobs = /a batch job was told to stop[^:]*: ([^;]*)/.exec(why)?.[1]?.split(/,? /) ?? [];
    for (const [run, id] of untold)
      if (id === nodeId && jobs.includes(run.job.id)) untold.delete(run);
  });
}

/** Some of the stories' runs never end, so a replacement counts. If a drain stops that one too, it is judged in turn. */
function lostRuns(world: World): string[] {
  return [...(untoldRuns.get(world) ?? [])].flatMap(([run, id]) => {
    const isWanted = world.cluster.nomad.state.jobs.get(jobKey(run.job))?.stopped === false;
    const isLost = isWanted && run.desiredStatus === "stop" && !runsAgain(world, run);
    return isLost ? `${run.job.id} was stopped on ${id}, and does not run again` : [];
  });
}

/** Whether Nomad has placed or queued a replacement for a stopped batch run. */
function runsAgain({ cluster: { nomad } }: World, run: ModelAllocation): boolean {
  const isReplacement = ({ number, createdAt }: ModelAllocation): boolean =>
    number === run.number && createdAt > run.createdAt;
  const isQueued = !run.migrateDisablePlacement && nomad.backlogOf(run.job) !== undefined;
  return isQueued || nomad.state.ofGroup(run.job).some(isReplacement);
}

function harmUntold(world: World, broken: Broken): void {
  const { nomad, aws } = world.cluster;
  const evicted = new Map<string, ModelAllocation[]>();
  onEviction(world, (allocation, id) => evicted.set(id, [...(evicted.get(id) ?? []), allocation]));
  const missed = new Set<string>();
  nomad.onChange((change) => {
    if (change.kind !== "node" || !/down|disconnected/.test(change.node.status)) return;
    const id = world.instanceOf(change.node.id);
    if (id && world.runs(id)) missed.add(id);
  });
  aws.eventBridge.onEvent((event) => {
    const { nodeId, flow, outcome, why } = event.detail as Record<string, string>;
    if (flow !== "drain-client") return;
    // A copy that breaks off in a silence too short for Nomad to notice leaves no trace: docs/reference/drain-rules.md, "Limits".
    const left = world.wasSilent.has(nodeId) && !missed.has(nodeId) ? [] : nomad.disksLeftBehind();
    for (const each of outcome === "drained" ? (evicted.get(nodeId) ?? []) : []) {
      // An owner who scales a job in gives up the disks of the replicas that go.
      const isWanted = each.number < (world.counts.get(each.job.id) ?? each.job.count);
      const hasLostData =
        hasLocalData(world, each.job) || (left.includes(each) && isWanted && !world.runs(nodeId));
      const isHarmed = (each.job.type === "batch" && !runsAgain(world, each)) || hasLostData;
      if (isHarmed && !why.includes(each.job.id))
        broken(`${nodeId} is drained, without a word of ${each.job.id}: ${why}`);
    }
    evicted.delete(nodeId);
  });
}

function restartUntold(world: World, broken: Broken): void {
  const { nomad, aws } = world.cluster;
  /** `INSTANCE JOB` of each allocation that was evicted, and of each restart that no outcome has named yet. */
  const evicted = new Set<string>();
  const untold = new Set<string>();
  // A pool may shrink while the cluster settles, before anybody looks on.
  for (const { migrate, nodeId, job } of nomad.state.allocations.values())
    if (migrate) evicted.add(`${world.instanceOf(nodeId)} ${job.id}`);
  onEviction(world, ({ job }, id) => evicted.add(`${id} ${job.id}`));
  onChosenEviction(world, (allocation, id) => {
    const { job } = allocation;
    const [only, second] = nomad.serving(job.id);
    const isOnly = only === allocation && !second;
    if (isOnly && mayRestart(world, job) && !wasHitMeanwhile(world, allocation))
      untold.add(`${id} ${job.id}`);
  });
  aws.eventBridge.onEvent((event) => {
    const { nodeId, flow, why, restarts = [] } = OutcomeEvent.safeParse(event).data?.detail ?? {};
    if (flow !== "drain-client") return;
    for (const { job } of restarts) {
      const isMoved = evicted.has(`${nodeId} ${job}`) || world.isForced(nodeId);
      if (!isMoved && !world.drainedByHand.has(nodeId))
        broken(`${job} was not restarted from ${nodeId}`);
      untold.delete(`${nodeId} ${job}`);
    }
    for (const each of untold) {
      const [id, job = ""] = each.split(" ");
      if (id !== nodeId || !untold.delete(each)) continue;
      // Work that has become forced names it among its harm.
      if (!world.isForced(id) || !why.includes(job))
        broken(`not the restart of ${job} from ${id}: ${why}`);
    }
  });
}

function doneTooEarly(world: World, broken: Broken): void {
  const { nomad, aws } = world.cluster;
  aws.eventBridge.onEvent((event) => {
    const { run, outcome, runbook } = RunEvent.safeParse(event).data?.detail ?? {};
    const asked = run && world.asked.get(run);
    if (!asked || outcome !== "done" || !world.runs(asked.id)) return;
    if (runbook !== "Drain Nodes" && runbook !== "Replace Nodes") return;
    const { id, allocations } = asked;
    const left = allocations.filter(
      (each) => each.job.type !== "system" && !terminal(each) && nomad.serves(each),
    );
    if (left.length > 0) broken(`${runbook}: ${left.map(({ job }) => job.id)} still on ${id}`);
    if (
      runbook === "Replace Nodes" &&
      world.isServing(id) &&
      !world.replaced.has(id) &&
      !world.isForced(id)
    ) {
      broken(`${runbook}: ${id} is still in service`);
    }
  });
}
