import type { ModelJob } from "../../local/nomad/job.ts";
import { type ModelAllocation, terminal } from "../../local/nomad/state.ts";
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
 * `auto` also restarts a service whose surge may not fit into a group that can't grow. Nomad places in any order, so the
 * largest allocation may come last, and find the free memory split evenly.
 */
export function mayLackRoomForSurge(world: World, { job, nodeId }: ModelAllocation): boolean {
  const { nomad } = world.cluster;
  const { desiredCapacity, maxSize } = world.group;
  if (choiceFor(world, nomad.job(job.id)) !== "auto" || desiredCapacity < maxSize) return false;
  const sizesOn = (id: string) => nomad.runningOn(id).map((each) => each.job.memoryMb);
  const sum = (sizes: number[]) => sizes.reduce((all, size) => all + size, 0);
  const others = [...nomad.state.nodes.values()].filter((node) => node.eligible);
  const free = sum(others.map(({ id, resources }) => resources.memoryMb - sum(sizesOn(id))));
  const moving = [...sizesOn(nodeId), job.memoryMb];
  return free - sum(moving) < (others.length - 1) * Math.max(...moving);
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
  const waiting = world.cluster.nomad
    .allocationsOn(world.findNode(id)?.id ?? "")
    .filter((each) => each.starts > 0 && (awaitsRescheduling(each) || !terminal(each)));
  const jobs = [...world.running(id), ...waiting].map(({ job }) => job);
  return [...jobs, ...(world.dataOn.get(id) ?? [])].some((job) => hasLocalData(world, job));
}

/** A failed allocation keeps its sticky disk until Nomad has replaced it. */
export function awaitsRescheduling(each: ModelAllocation): boolean {
  return each.clientStatus === "failed" && each.desiredStatus === "run" && each.nextId === null;
}
