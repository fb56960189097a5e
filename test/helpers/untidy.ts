import { RunEvent } from "../../core/contracts/events/outcomes.ts";
import type { AwsModel } from "../../local/aws/model.ts";
import type { Clock } from "../../local/clock.ts";
import type { JobInput } from "../../local/nomad/job.ts";
import type { NomadModel } from "../../local/nomad/model.ts";
import type { ModelAllocation } from "../../local/nomad/state.ts";

// What ordinary applications do on a healthy day.

interface World {
  readonly nomad: NomadModel;
  readonly aws: AwsModel;
  readonly clock: Clock;
}

/** The fault of a task that exits when it can't reach its dependency. */
export const LOSES_DEPENDENCY = { how: "crash", hitsRunning: true, afterSeconds: 2 } as const;

/** Calls `act` once for each allocation of these jobs, when it is placed. */
export function onPlaced(
  { nomad, clock }: World,
  jobs: readonly string[],
  act: (allocation: ModelAllocation) => unknown,
): void {
  const seen = new WeakSet();
  nomad.onAllocationChange((each) => {
    if (!jobs.includes(each.job.id) || seen.has(each)) return;
    seen.add(each);
    clock.in(0, () => act(each));
  });
}

/** Registers a service. After its first start, these jobs exit for as long as it is away. */
export function addDependency(
  { nomad, clock }: World,
  jobs: readonly string[],
  service: JobInput,
): void {
  let wasAway: boolean | undefined;
  const check = () => {
    const isAway = nomad.serving(service.id).length === 0;
    if (isAway === (wasAway ?? true)) return;
    wasAway = isAway;
    for (const id of jobs) nomad.setJobFault(id, isAway ? LOSES_DEPENDENCY : undefined);
  };
  nomad.onAllocationChange(({ job }) => {
    if (job.id === service.id)
      for (const seconds of [0, job.warmUpSeconds]) clock.in(seconds, check);
  });
  nomad.registerJob({ check: true, ...service });
}

const SMALL = { cpu: 10, memoryMb: 10 };
/** A season skips the hours in which nothing happens, so a habit shows only this long after a placement. */
const TIMES = [300, 600, 900, 1_200];

/** Each starts a workload in the node pool `default`. None of them is a reason to reject an image, or to call anybody. */
export const UNTIDY: Readonly<Record<string, (world: World) => void>> = {
  "a worker exits when its queue moves"(world) {
    addDependency(world, ["worker"], { ...SMALL, id: "queue", warmUpSeconds: 11 });
    world.nomad.registerJob({ ...SMALL, id: "worker" });
  },
  "a service is sometimes killed for memory"(world) {
    const { nomad, clock } = world;
    onMoved(world, "search", (each) =>
      clock.in(240, () => nomad.exitTask(each, { isOutOfMemory: true })),
    );
    nomad.registerJob({ ...SMALL, id: "search", count: 2, check: true });
  },
  "a service needs one restart at each start"(world) {
    const { nomad, clock } = world;
    onPlaced(world, ["legacy"], (each) => clock.in(4, () => nomad.exitTask(each)));
    nomad.registerJob({ ...SMALL, id: "legacy" });
  },
  "a worker exits with 0 every five minutes"(world) {
    const { nomad, clock } = world;
    onPlaced(world, ["mailer"], (each) => {
      for (const seconds of TIMES) clock.in(seconds, () => nomad.exitTask(each, { exitCode: 0 }));
    });
    nomad.registerJob({ ...SMALL, id: "mailer", restarts: { attempts: 10 } });
  },
  "some batch runs fail"(world) {
    const { nomad, clock } = world;
    let count = 0;
    const dispatch = (fails: boolean) =>
      nomad.registerJob({
        ...SMALL,
        id: `export/dispatch-${count++}`,
        type: "batch",
        runsSeconds: 10,
        fails,
      });
    onMoved(world, "exporter", () => {
      dispatch(true);
      for (const seconds of TIMES) clock.in(seconds, () => dispatch(false));
    });
    nomad.registerJob({ ...SMALL, id: "exporter", count: 2 });
    dispatch(false);
  },
  "a registry is away for a minute"(world) {
    const { nomad, clock } = world;
    onMoved(world, "gallery", () => {
      nomad.setJobFault("gallery", { how: "pull" });
      clock.in(60, () => nomad.setJobFault("gallery", undefined));
    });
    nomad.registerJob({ ...SMALL, id: "gallery", count: 2, check: true });
  },
};

/**
 * Calls `act` when a roll first moves a replica of the job. Overlapping rolls count as one: otherwise the start of another pool's
 * roll would aim the fault at the replica's second try, and a failure at both tries is how a bad image shows.
 */
function onMoved(world: World, job: string, act: (replacement: ModelAllocation) => unknown): void {
  const rolls = new Set<string>();
  let hasActed = false;
  world.aws.eventBridge.onEvent((event) => {
    const { run, runbook, outcome } = RunEvent.safeParse(event).data?.detail ?? {};
    if (runbook === "Roll Group" && outcome === "started") rolls.add(run);
    else rolls.delete(run);
    if (rolls.size === 0) hasActed = false;
  });
  onPlaced(world, [job], (each) => {
    if (hasActed || rolls.size === 0 || !each.previous?.migrate) return;
    hasActed = true;
    act(each);
  });
}
