import * as fc from "fast-check";
import type { Hint } from "../../core/contracts/events/messages.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { ModelJob, TaskFault } from "../../local/nomad/job.ts";
import { isCandidate, misfit } from "../../local/nomad/placement.ts";
import { type ModelNode, terminal } from "../../local/nomad/state.ts";
import type { NodeFault } from "../../local/nomad/task-faults.ts";
import { ask } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";
import { wasOnHungHost } from "./hangs.ts";
import type { Happening } from "./operations.ts";
import { awaitsRescheduling, hasLocalData, holdsData } from "./policy.ts";
import type { Broken, Invariant, World } from "./world.ts";

// Faults that no agent reports: tasks fail because of an image, a node or their job.

/**
 * Tasks fail on the machines of a new image, until its owner takes it back.
 * @param jobs only these fail.
 * @param afterSeconds for `crash`: so long they serve first.
 */
export function badImage(
  how: TaskFault,
  seconds: number,
  jobs?: readonly string[],
  afterSeconds?: number,
): Happening {
  return (world) => {
    const release = (failure: World["image"]["failure"]) => {
      world.image.failure = failure;
      world.group.launchTemplate.latest += 1;
      ask(world, "Roll Group", { group: GROUP });
    };
    // A probe has ended long before a late crash.
    release({
      kind: "tasks-fail",
      how,
      jobs,
      afterSeconds,
      sparesProbe: afterSeconds !== undefined,
    });
    world.later(seconds, () => release(undefined));
    return `the group is rolled to an image on which tasks fail (${how}${afterSeconds ? " late" : ""}), and back after ${seconds} s`;
  };
}

/** From now on tasks fail on the node. Unless the fault hits those that run, its services start again. */
export function nodeFailsTasks(
  fault: NodeFault,
  pick: (world: World) => string | undefined,
): Happening {
  return (world) => {
    const id = pick(world);
    const node = id && world.findNode(id);
    if (!node) return undefined;
    world.giveReason(id);
    world.brokenNodes.add(node.id);
    world.cluster.nomad.setFault(node.id, fault);
    for (const allocation of fault.hitsRunning ? [] : world.running(id))
      world.cluster.nomad.stopAllocation(allocation);
    return `tasks fail on ${id} (${JSON.stringify(fault)})`;
  };
}

/** The services' database, secrets or Vault are away, and meanwhile the services of one node start again. */
export function dependencyFails(
  how: TaskFault,
  seconds: number,
  pick: (world: World) => string | undefined,
): Happening {
  return (world) => {
    const { nomad } = world.cluster;
    for (const { id } of world.setting.jobs) {
      nomad.setJobFault(id, { how, hitsRunning: how === "check" });
      world.later(seconds, () => nomad.setJobFault(id, undefined));
    }
    const id = pick(world);
    world.operatorActs = true;
    for (const allocation of id ? world.running(id) : []) nomad.stopAllocation(allocation);
    world.operatorActs = false;
    return `all services fail (${how}) for ${seconds} s, and those of ${id} start again`;
  };
}

/** Three jobs that run nowhere, until their owner stops them. */
export function badJobs(fault: TaskFault, seconds: number): Happening {
  return (world) => {
    const { nomad } = world.cluster;
    for (const count of [1, 2, 3]) {
      const id = `bad-${count}`;
      nomad.registerJob({ id, count, fault, memoryMb: 100, check: true });
      world.later(seconds, () => nomad.stopJob(id));
    }
    return `three jobs fail everywhere (${fault}) for ${seconds} s`;
  };
}

export const taskFault = fc.constantFrom<TaskFault>("setup", "driver", "crash", "check");

export const nodeFault: fc.Arbitrary<NodeFault> = fc.oneof(
  { weight: 4, arbitrary: taskFault.map((how) => ({ how })) },
  { weight: 1, arbitrary: fc.constant({ how: "hang" }) },
  { weight: 1, arbitrary: fc.constant({ how: "check", hitsRunning: true }) },
);

/** Nomad's verdict on a failing check takes five minutes. The way back is a drain, and one more start. */
const THERE_AND_BACK_SECONDS = 300 + 240;
const LOOK_SECONDS = 10;

export const TASK_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "a bad image takes no service down for longer than one restart there and back": {
    watch: downForLong,
  },
  "no roll is done with an image on which services crash late": { watch: passesLateCrashes },
  "trouble of a job or of a dependency terminates no node": { watch: blamesGoodNode },
  "a node's fault leaves no service down for more than 30 minutes where the policy lets it move": {
    watch: downOnBrokenNode,
  },
  "in the end no service fails because of its node": {
    atEnd: (world) =>
      world.setting.jobs.flatMap(({ id }) => {
        const { nomad } = world.cluster;
        const job = nomad.job(id);
        const { length } = nomad.serving(id);
        return length + keptByData(world, id) < job.count && !nomad.blockedBy(job)
          ? `${id} has ${length} of ${job.count}`
          : [];
      }),
  },
};

/** No eligible node has capacity for a replica, and the pool is at its maximum. */
function fitsNowhere({ cluster: { nomad }, group }: World, job: ModelJob): boolean {
  const fits = (node: ModelNode) => isCandidate(job, node) && !misfit(nomad.state, job, node);
  return group.desiredCapacity >= group.maxSize && ![...nomad.state.nodes.values()].some(fits);
}

/**
 * The replicas of a job that only a person can save, by giving up the data on a broken node: those with that data,
 * those that fit nowhere else, and those whose start hangs there, since a replacement waits until the node is gone.
 */
function keptByData(world: World, id: string): number {
  const { nomad } = world.cluster;
  return nomad.state.ofJob(`default/${id}`).filter((each) => {
    const { nodeId, job } = each;
    const isKept = nomad.faultOf(nodeId) && holdsData(world, world.instanceOf(nodeId) ?? "");
    if (!isKept || nomad.serves(each)) return false;
    if (hasLocalData(world, job) || fitsNowhere(world, job))
      return !terminal(each) || awaitsRescheduling(each);
    return !terminal(each) && nomad.faultOf(nodeId)?.how === "hang";
  }).length;
}

/** Any other happening may take the old nodes or their capacity away, so only a bad image by itself is judged. */
function downForLong(world: World, broken: Broken): void {
  const servedAt = new Map<string, Date>();
  // Whether the first old node has ended in a group that was at its maximum, and had no new instance yet.
  let hasDrainedFirst: boolean | undefined;
  world.between.add((carryOut, name) => {
    const { members, maxSize, launchTemplate } = world.group;
    if (name === "autoScaling.terminate" && world.image.failure)
      hasDrainedFirst ??=
        members.size >= maxSize &&
        [...members.values()].every((each) => each.templateVersion < launchTemplate.used);
    return carryOut();
  });
  const look = () => {
    if (world.scenes > 1) return;
    const now = world.clock.now();
    for (const { id } of world.setting.jobs) {
      if (
        world.cluster.nomad.serving(id).length > 0 ||
        (hasDrainedFirst && hasNoWayBack(world, id)) ||
        awaitsHungHost(world, id)
      )
        servedAt.set(id, now);
      if (secondsBetween(servedAt.get(id) ?? now, now) > THERE_AND_BACK_SECONDS)
        broken(`${id} is down`);
    }
    if (now <= world.busyUntil) world.clock.in(LOOK_SECONDS, look);
  };
  world.clock.in(0, look);
}

/** While Drover keeps a hung host for its data, a pool at its maximum may have no capacity for that host's other services. */
function awaitsHungHost(world: World, id: string): boolean {
  const { group, cluster } = world;
  if (group.desiredCapacity < group.maxSize || !wasOnHungHost(world, id)) return false;
  return !hasCapacity(world, id, [...cluster.nomad.state.nodes.values()]);
}

/** A cordoned node counts as capacity, since the cordon can be lifted. */
function hasCapacity({ cluster: { nomad } }: World, id: string, nodes: ModelNode[]): boolean {
  return nodes.some((node) => node.status === "ready" && !misfit(nomad.state, nomad.job(id), node));
}

/** A roll that may not add an instance can replace the last old node with capacity for a job before a late crash shows. */
function hasNoWayBack(world: World, id: string): boolean {
  if (!world.image.failure?.afterSeconds) return false;
  const { nomad } = world.cluster;
  const old = [...nomad.state.nodes.values()].filter((node) => !nomad.faultOf(node.id));
  return !hasCapacity(world, id, old);
}

/** A roll leaves a cause outside the nodes two minutes to show on the old ones. */
const BLAMED_SECONDS = 150;

function passesLateCrashes(world: World, broken: Broken): void {
  const { nomad, aws } = world.cluster;
  let crashedAt: Date | undefined;
  nomad.onAllocationChange(({ nodeId, starts }) => {
    if (starts > 1 && nomad.faultOf(nodeId)?.afterSeconds) crashedAt ??= world.clock.now();
  });
  aws.eventBridge.onEvent(({ detail: { runbook, outcome } }) => {
    const isKnown = crashedAt && secondsBetween(crashedAt, world.clock.now()) > BLAMED_SECONDS;
    const isDone = runbook === "Roll Group" && outcome === "done";
    if (isDone && isKnown && world.image.failure && world.scenes <= 1) broken("it is done");
  });
}

const DOWN_SECONDS = 1_800;

/**
 * Counts the time for which a service without data has no replica that serves, and one that sits on a broken node or has
 * failed there. The count pauses while servers are away or new instances broken, since no repair works without them.
 */
function downOnBrokenNode(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  const seconds = new Map<string, number>();
  const look = () => {
    const isHindered = world.away.size > 0 || world.launchFailure || world.cutOff.size > 0;
    for (const { id } of world.setting.jobs) {
      const all = nomad.state.ofJob(`default/${id}`);
      // A replacement that had to wait for capacity is not linked to its predecessor.
      const latest = all.filter(
        (each) =>
          !terminal(each) ||
          !(
            each.nextId ||
            all.some(
              ({ number, createdAt }) => number === each.number && createdAt > each.createdAt,
            )
          ),
      );
      const isStuck =
        latest.some(
          ({ nodeId, job }) => world.brokenNodes.has(nodeId) && !hasLocalData(world, job),
        ) && keptByData(world, id) === 0;
      if (nomad.serving(id).length > 0) seconds.delete(id);
      else if (isStuck && !isHindered) seconds.set(id, (seconds.get(id) ?? 0) + 60);
      if ((seconds.get(id) ?? 0) > DOWN_SECONDS) broken(`${id} is down`);
    }
    world.clock.in(60, look);
  };
  world.clock.in(60, look);
}

function blamesGoodNode(world: World, broken: Broken): void {
  world.between.add((carryOut, name, [, hints]) => {
    for (const { nodeId, hint } of name === "hints.send" ? (hints as Hint[]) : []) {
      const node = world.findNode(nodeId);
      const isForTasks = hint.reason === "replace" && hint.why.startsWith("tasks-");
      if (isForTasks && node && !world.cluster.nomad.faultOf(node.id))
        broken(`${nodeId} is replaced: ${hint.why}`);
    }
    return carryOut();
  });
}
