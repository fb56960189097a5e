import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { CAPACITY_ITEM } from "../../core/contracts/stored/capacity.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { capacity as countedIn } from "../../local/aws/auto-scaling/group.ts";
import { clientTerminal, type ModelNode } from "../../local/nomad/state.ts";
import { Scaling } from "../helpers/scaling.ts";
import { GROUP } from "../helpers/scenario.ts";
import { percentile, round } from "./measure.ts";

/** A day of services and batch bursts beside target tracking and the lower bound, and the cost of a decision. */
export async function capacity(): Promise<Record<string, unknown>[]> {
  const [drover, tracking] = [await playDay("capacity"), await playDay("target tracking")];
  const [small, large] = [await decide(1_000), await decide(10_000)];
  return [
    { ...drover, toTargetTracking: round(drover.nodeHours / tracking.nodeHours) },
    tracking,
    small,
    { ...large, toSmaller: round(large.seconds / small.seconds) },
    await idleMonth(),
  ];
}

/** In a process of its own, so that its memory is that of the decision. */
async function decide(nodes: number): Promise<{ readonly seconds: number }> {
  const script = `${import.meta.dirname}/capacity-decision.ts`;
  // The heap of a function with 256 MB for each 1,000 nodes. Without a limit, Node collects garbage late.
  const heap = [`--max-old-space-size=${nodes * 0.2}`, `--max-semi-space-size=${nodes * 0.012}`];
  const { stdout } = await promisify(execFile)(process.execPath, [...heap, script, `${nodes}`]);
  return JSON.parse(stdout);
}

const HOUR = 3_600;
const NODE = { cpu: 16_000, memoryMb: 32_000 };
const ZONES = ["a", "b", "c"].map((letter) => `eu-central-1${letter}`);

/** Their counts at night, and at the peak in the afternoon. */
const SERVICES = [
  { id: "web", cpu: 1_000, memoryMb: 2_000, night: 16, peak: 64 },
  { id: "api", cpu: 1_500, memoryMb: 4_000, night: 12, peak: 36 },
  { id: "search", cpu: 2_000, memoryMb: 6_000, night: 6, peak: 12 },
  { id: "worker", cpu: 500, memoryMb: 1_000, night: 20, peak: 20 },
];

/** One every hour, in turn, at a time that moves against the checks. */
const BURSTS = [
  { count: 40, memoryMb: 4_000, runsSeconds: 1_200 },
  { count: 12, memoryMb: 8_000, runsSeconds: 2_400 },
  { count: 60, memoryMb: 2_000, runsSeconds: 600 },
  { count: 24, memoryMb: 6_000, runsSeconds: 1_800 },
];

const SAMPLE_SECONDS = 10;

async function playDay(by: "capacity" | "target tracking") {
  const world = new Scaling({
    instances: 6,
    capacity: by === "capacity" && {},
    group: { zones: ZONES, minSize: 3, maxSize: 60 },
    image: { resources: NODE, bootSeconds: 60 },
  });
  const { clock, cluster } = world;
  const { nomad, aws } = cluster;
  if (by === "target tracking") trackTarget(world);
  const requests = timeRequests(world);
  const stopped = new Set<string>();
  nomad.onAllocationChange(({ id, job, desiredStatus }) => {
    if (job.type === "batch" && desiredStatus === "stop") stopped.add(id);
  });

  nomad.registerJob({ id: "agent", type: "system", cpu: 200, memoryMb: 500 });
  for (let at = 0; at < 24 * HOUR; at += HOUR / 2) {
    const share = (1 - Math.cos((2 * Math.PI * (at - 3 * HOUR)) / (24 * HOUR))) / 2;
    clock.in(at + (((at / 1_800) * 7) % 60), () => {
      for (const { night, peak, ...job } of SERVICES) {
        nomad.registerJob({ ...job, count: Math.round(night + (peak - night) * share) });
      }
    });
  }
  for (let hour = 0; hour < 23; hour++) {
    const burst = {
      id: `batch-${hour}`,
      type: "batch",
      cpu: 1_000,
      ...BURSTS[hour % BURSTS.length],
    } as const;
    clock.in(hour * HOUR + 300 + ((hour * 433) % 1_200), () => nomad.registerJob(burst));
  }

  const seconds = { nodes: 0, bound: 0, waiting: 0 };
  for (let at = 0; at < 24 * HOUR; at += SAMPLE_SECONDS) {
    await clock.advance(SAMPLE_SECONDS);
    const billed = aws.ec2.list().filter(({ state }) => state !== "terminated").length;
    const jobs = [...nomad.state.jobs.values()];
    if (at % (3 * HOUR) === 0 && at > 0) {
      console.error(`${by}: ${at / HOUR} h, ${round(seconds.nodes / seconds.bound)} of the bound`);
    }
    seconds.nodes += billed * SAMPLE_SECONDS;
    seconds.bound += nodesReserved(world) * SAMPLE_SECONDS;
    seconds.waiting +=
      jobs.reduce((sum, job) => sum + (nomad.backlogOf(job)?.queued ?? 0), 0) * SAMPLE_SECONDS;
  }
  return {
    by,
    nodeHours: round(seconds.nodes / HOUR),
    boundNodeHours: round(seconds.bound / HOUR),
    toBound: round(seconds.nodes / seconds.bound),
    allocationHoursWaited: round(seconds.waiting / HOUR),
    requests: requests.length,
    secondsToRequestP95: round(percentile(requests, 0.95)),
    tasksKilled: stopped.size + cluster.killed.flatMap(({ allocations }) => allocations).length,
  };
}

/** The share of a node's CPU or memory that is reserved, whichever is higher. */
function reservedOf({ cluster }: Scaling, nodes: readonly ModelNode[]): number {
  const jobs = nodes
    .flatMap(({ id }) => cluster.nomad.allocationsOn(id))
    .flatMap((each) => (clientTerminal(each) ? [] : each.job));
  const sum = (what: keyof typeof NODE) =>
    jobs.reduce((all, job) => all + job[what], 0) / NODE[what];
  return Math.max(sum("cpu"), sum("memoryMb"));
}

/** The lower bound: the whole nodes that all reservations would fill if they could be cut at will. */
function nodesReserved(world: Scaling): number {
  return Math.ceil(reservedOf(world, [...world.cluster.nomad.state.nodes.values()]));
}

/** The seconds from the moment a job finds no place until the size is raised, for jobs that wait until then. */
function timeRequests({ cluster: { aws, nomad }, clock }: Scaling): number[] {
  const seconds: number[] = [];
  const answered = new WeakSet<object>();
  const { autoScaling } = aws;
  const set = autoScaling.setDesiredCapacity.bind(autoScaling);
  autoScaling.setDesiredCapacity = (name, desired) => {
    const isRaised = desired > autoScaling.group(name).desiredCapacity;
    for (const job of isRaised ? nomad.state.jobs.values() : []) {
      const evaluation = nomad.backlogOf(job)?.evaluation;
      if (!evaluation || answered.has(evaluation)) continue;
      answered.add(evaluation);
      seconds.push(secondsBetween(evaluation.at, clock.now()));
    }
    set(name, desired);
  };
  return seconds;
}

const TARGET = 0.7;

/**
 * A model of target tracking on the metric `reserved`. Its alarms need 3 minutes above the target, or 15 minutes below
 * 90 % of it. It then sets the size in proportion, and Auto Scaling chooses the instances that go.
 */
function trackTarget(world: Scaling): void {
  const { autoScaling } = world.cluster.aws;
  const group = autoScaling.group(GROUP);
  const minutes = { above: 0, below: 0 };
  const look = () => {
    world.clock.in(60, look);
    const serving = countedIn(group).filter(({ lifecycleState }) => lifecycleState === "InService");
    const nodes = serving.flatMap(({ instanceId }) => world.node(instanceId) ?? []);
    const sum = nodes.reduce((all, node) => all + reservedOf(world, [node]), 0);
    minutes.above = sum / nodes.length > TARGET ? minutes.above + 1 : 0;
    minutes.below = sum / nodes.length < 0.9 * TARGET ? minutes.below + 1 : 0;
    const size = Math.min(group.maxSize, Math.max(group.minSize, Math.ceil(sum / TARGET)));
    const isDue = size > group.desiredCapacity ? minutes.above >= 3 : minutes.below >= 15;
    if (isDue && size !== group.desiredCapacity) autoScaling.setDesiredCapacity(GROUP, size);
  };
  world.clock.in(60, look);
}

/** What scale-pools does in 30 days in which no job waits, from an hour of it. */
async function idleMonth() {
  const calls = new Map<string, number>();
  const add = (what: string, count = 1) => calls.set(what, (calls.get(what) ?? 0) + count);
  const world = new Scaling({
    instances: 3,
    group: { minSize: 3 },
    onCall: (system) => add(`${system}Requests`),
    invoke(handler) {
      add("invocations");
      return handler();
    },
    scalePorts: (ports) => ({
      ...ports,
      record: {
        get: (id) => ports.record.get(id).finally(() => add("recordReads")),
        put: (record) => ports.record.put(record).finally(() => add("recordWrites")),
      },
    }),
  });
  await world.clock.advance(HOUR - 1);
  calls.clear();
  await world.clock.advance(HOUR);
  const perMonth = [...calls].map(([what, count]) => [what, count * 24 * 30]);
  const recordBytes = JSON.stringify(world.ports.table.get(CAPACITY_ITEM)).length;
  return { by: "an idle month", ...Object.fromEntries(perMonth), recordBytes };
}
