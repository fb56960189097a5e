import fc from "fast-check";
import type { Hint } from "../../core/contracts/events/messages.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { TaskFault } from "../../local/nomad/job.ts";
import { terminal } from "../../local/nomad/state.ts";
import { ask } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";
import type { Happening } from "./operations.ts";
import type { Broken, Invariant, World } from "./world.ts";

// Faults that no agent reports: tasks fail because of an image, a node or their job.

/**
 * Tasks fail on the machines of a new image, until its owner takes it back.
 * @param jobs only these fail.
 */
export function badImage(how: TaskFault, seconds: number, jobs?: readonly string[]): Happening {
  return (world) => {
    const release = (failure: World["image"]["failure"]) => {
      world.image.failure = failure;
      world.group.launchTemplate.latest += 1;
      ask(world, "Roll Group", { group: GROUP });
    };
    release({ kind: "tasks-fail", how, jobs });
    world.later(seconds, () => release(undefined));
    return `the group is rolled to an image on which tasks fail (${how}), and back after ${seconds} s`;
  };
}

/** The node's services start again, and from then on every task fails there. */
export function nodeFailsTasks(
  how: TaskFault,
  pick: (world: World) => string | undefined,
): Happening {
  return (world) => {
    const id = pick(world);
    const node = id && world.findNode(id);
    if (!node) return undefined;
    world.giveReason(id);
    world.cluster.nomad.setFault(node.id, { how });
    for (const allocation of world.running(id)) world.cluster.nomad.stopAllocation(allocation);
    return `tasks fail on ${id} (${how})`;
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

/** Nomad's verdict on a failing check takes five minutes. The way back is a drain, and one more start. */
const THERE_AND_BACK_SECONDS = 300 + 240;
const LOOK_SECONDS = 10;

export const TASK_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "a bad image takes no service down for longer than one restart there and back": {
    watch: downForLong,
  },
  "a bad job costs no node": { watch: blamesGoodNode },
  "in the end no service fails because of its node": {
    atEnd: (world) =>
      world.setting.jobs.flatMap(({ id }) => {
        const { nomad } = world.cluster;
        const job = nomad.job(id);
        const { length } = nomad.serving(id);
        return length + stuckAlone(world, id) < job.count && !nomad.blockedBy(job)
          ? `${id} has ${length} of ${job.count}`
          : [];
      }),
  },
};

/**
 * The replicas of a job that fail their checks on a node where no other job fails, and others work. That can't be told from
 * a fault of the job, and `drover services` reports it: docs/tasks/heal.md, "Limits".
 */
function stuckAlone({ cluster: { nomad } }: World, id: string): number {
  const stuck = nomad.state
    .ofJob(`default/${id}`)
    .filter((each) => !terminal(each) && each.health === false);
  return stuck.filter(({ nodeId }) => {
    const others = nomad
      .runningOn(nodeId)
      .filter(({ job }) => job.id !== id && job.type === "service");
    return others.length > 0 && others.every((each) => nomad.serves(each));
  }).length;
}

/** Any other happening may take the old nodes or their capacity away, so only a bad image by itself is judged. */
function downForLong(world: World, broken: Broken): void {
  const servedAt = new Map<string, Date>();
  const look = () => {
    if (world.scenes > 1) return;
    const now = world.clock.now();
    for (const { id } of world.setting.jobs) {
      if (world.cluster.nomad.serving(id).length > 0) servedAt.set(id, now);
      if (secondsBetween(servedAt.get(id) ?? now, now) > THERE_AND_BACK_SECONDS)
        broken(`${id} is down`);
    }
    if (now <= world.busyUntil) world.clock.in(LOOK_SECONDS, look);
  };
  world.clock.in(0, look);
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
