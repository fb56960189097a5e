import type { ModelJob } from "../../local/nomad/job.ts";
import { isCandidate, misfit } from "../../local/nomad/placement.ts";
import {
  type ModelAllocation,
  type ModelNode,
  type State,
  terminal,
} from "../../local/nomad/state.ts";
import { RULED_PREFIX } from "./setting.ts";
import type { World } from "./world.ts";

// What the disruption policy of a story allows. Drover's own rules are not used here: they are under test.

function ruleFor({ setting }: World, { id }: ModelJob) {
  return id.startsWith(RULED_PREFIX) ? setting.rule : undefined;
}

/** Whether the service would lose data with its node, and nobody has given that up. */
export function hasLocalData(world: World, job: ModelJob): boolean {
  const isGivenUp = job.meta.drover_leave_data || ruleFor(world, job)?.leaveData;
  return job.type === "service" && staysBehind(job) && !isGivenUp;
}

function staysBehind({ disk, hostVolume, dockerVolumes }: ModelJob): boolean {
  return hostVolume !== null || dockerVolumes.length > 0 || (disk.sticky && !disk.migrate);
}

/** Whether Drover may stop the only replica of a service, and have it start elsewhere. */
export function mayRestart(world: World, { id }: ModelJob): boolean {
  const job = world.cluster.nomad.job(id);
  const choice = choiceFor(world, job);
  const twoMayRun = job.canaries > 0 && !job.disk.migrate && !staysBehind(job);
  return choice === "restart" || (choice === "auto" && !twoMayRun);
}

/**
 * `auto` also restarts a service if the group can't grow, and the node's allocations with their surges need not fit on
 * the other nodes. Nomad chooses the order and the nodes, so the model is asked about every choice.
 */
export function mayRestartForCapacity(world: World, { job, nodeId }: ModelAllocation): boolean {
  const { nomad } = world.cluster;
  const { desiredCapacity, maxSize } = world.group;
  const isAuto = ({ id }: ModelJob) => choiceFor(world, nomad.job(id)) === "auto";
  if (!isAuto(job) || desiredCapacity < maxSize) return false;
  const services = nomad
    .runningOn(nodeId)
    .flatMap((each) => (each.job.type === "service" && !terminal(each) ? each.job : []));
  const surges = services.filter((each) => isAuto(each) && !mayRestart(world, each));
  const moving = [...services, ...surges];
  return moving.some((last, index) => {
    const nodes = [...nomad.state.nodes.values()].filter((node) => isCandidate(last, node));
    return canCrowdOut(nomad.state, last, nodes, moving.toSpliced(index, 1));
  });
}

/**
 * Whether some of `others` can be placed so that `job` fits on none of the nodes.
 * @param planned those that the first node has got. It may still get `others` from the index `from` on.
 */
function canCrowdOut(
  state: State,
  job: ModelJob,
  nodes: readonly ModelNode[],
  others: readonly ModelJob[],
  planned: readonly ModelJob[] = [],
  from = 0,
): boolean {
  const [node] = nodes;
  if (!node) return true;
  if (misfit(state, job, node, planned)) return canCrowdOut(state, job, nodes.slice(1), others);
  return others.some(
    (other, index) =>
      index >= from &&
      !misfit(state, other, node, planned) &&
      canCrowdOut(state, job, nodes, others.toSpliced(index, 1), [...planned, other], index),
  );
}

/** The setting `singleReplica` of a service with one replica, unless its job asks for a surge. */
function choiceFor(world: World, job: ModelJob): string | undefined {
  if (job.type !== "service" || job.count !== 1 || job.meta.drover_surge) return undefined;
  return (
    job.meta.drover_single_replica ??
    ruleFor(world, job)?.singleReplica ??
    world.setting.singleReplica
  );
}

/** Whether an instance has data that only a person may give up. */
export function holdsData(world: World, id: string): boolean {
  const allocations = world.cluster.nomad.allocationsOn(world.findNode(id)?.id ?? "");
  // An allocation that never starts still has the sticky disk of its predecessor on the node.
  const started = new Set(allocations.filter(({ starts }) => starts > 0).map(({ job }) => job.id));
  const waiting = allocations.filter(
    (each) => started.has(each.job.id) && (awaitsRescheduling(each) || !terminal(each)),
  );
  const jobs = [...world.running(id), ...waiting].map(({ job }) => job);
  return [...jobs, ...(world.dataOn.get(id) ?? [])].some((job) => hasLocalData(world, job));
}

/** A failed allocation keeps its sticky disk until Nomad has replaced it. */
export function awaitsRescheduling(each: ModelAllocation): boolean {
  return each.clientStatus === "failed" && each.desiredStatus === "run" && each.nextId === null;
}
