import * as fc from "fast-check";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { HANDOVER_SECONDS, KeptCluster } from "../helpers/kept-cluster.ts";

// Random stories about the replacement of a node with a kept volume.

export const KEPT_INVARIANTS = {
  downtime:
    "a replacement by choice takes a kept job down only for its stop, the handover of the disk, and its start",
  oneNode: "two nodes never offer a kept volume at once",
  atRest: "a kept pool ends with one instance, on which its job serves",
} as const;

/** What a story's happenings have added to the downtime that is Drover's to answer for. */
interface Allowance {
  seconds: number;
}

type Happening = (cluster: KeptCluster, allowance: Allowance) => unknown;

const CAUSES: Record<string, Happening> = {
  "the pool is rolled": (cluster) => cluster.roll(),
  "a replacement is requested": (cluster) => cluster.replace(),
  "a backup is restored": (cluster) => cluster.restore() && cluster.roll(),
  "EC2 schedules a retirement": ({ world: { aws, clock }, first }) =>
    aws.ec2.schedule(first, {
      code: "instance-retirement",
      notBefore: addSeconds(clock.now(), 7_200),
    }),
};

const FAULT_SECONDS = 1_200;

function flawedMachines(failure: object): Happening {
  return (cluster) => {
    cluster.deploy({ failure });
    cluster.world.clock.in(FAULT_SECONDS, () => cluster.deploy());
  };
}

function mode(name: "pause" | "observe"): Happening {
  return ({ world }) => {
    world.turn(name);
    world.clock.in(300, () => world.turn("act"));
  };
}

const FAULTS: Record<string, Happening> = {
  "EC2 has no capacity": ({ world: { aws, clock }, group }) => {
    aws.autoScaling.setLacksCapacity(group.name);
    clock.in(FAULT_SECONDS, () => aws.autoScaling.setLacksCapacity(group.name, false));
  },
  "new machines do not boot": flawedMachines({ kind: "never-boots" }),
  "new machines lack Consul": flawedMachines({ kind: "no-consul" }),
  "the registry is away": (cluster, allowance) => {
    const failure = { kind: "tasks-fail", how: "pull", jobs: ["db"] };
    flawedMachines(failure)(cluster, allowance);
    // Unlike a flaw of the image, the outage also ends for the machines that were launched during the outage.
    cluster.world.clock.in(FAULT_SECONDS, () => Object.assign(failure, { jobs: [] }));
  },
  "the first volume is deployed again": (cluster) => cluster.deploy({}, cluster.firstDisk),
  "the node is released": ({ world, first }) => world.ask("Release Nodes", { nodes: [first] }),
  "the replacement is requested again": (cluster) => cluster.replace(),
  "Drover is paused": mode("pause"),
  "Drover only observes": mode("observe"),
  "a function dies": ({ world }, allowance) => {
    // Until SQS delivers its message again.
    allowance.seconds += 90;
    world.crashes.dieIn(3);
  },
  "somebody terminates the standby": ({ world, standby, host }) =>
    standby && host && world.aws.autoScaling.terminateInstance(standby, false),
};

/** After these the replacement is not by choice. */
const FAILURES: Record<string, Happening> = {
  "Auto Scaling ends the host": ({ world, host }) =>
    host && world.aws.autoScaling.terminateInstance(host, false),
  "the host dies": (cluster) => cluster.host && cluster.kill(cluster.host),
  "the host is cut off": (cluster) => cluster.host && cluster.cutOff(cluster.host),
};

const NEIGHBOURS = [
  { id: "web", count: 3, check: true, warmUpSeconds: 60 },
  { id: "single", check: true, warmUpSeconds: 30 },
  { id: "surged", check: true, meta: { drover_single_replica: "surge" } },
  { id: "dump", type: "batch", runsSeconds: 900 },
  { id: "ingress", type: "system", staticPort: 80, shutdownDelaySeconds: 30 },
];

const STORY = fc.record({
  cause: fc.constantFrom(...Object.keys(CAUSES)),
  bootSeconds: fc.constantFrom(15, 120, 240),
  stopSeconds: fc.constantFrom(1, 20, 150),
  neighbours: fc.subarray(NEIGHBOURS),
  scenes: fc.array(
    fc.record({
      at: fc.oneof(fc.constant(0), fc.nat({ max: 150 }), fc.nat({ max: 900 })),
      name: fc.constantFrom(...Object.keys({ ...FAULTS, ...FAILURES })),
    }),
    { maxLength: 3 },
  ),
});

export async function simulateKept(seed: number) {
  const [story] = await fc.sample(STORY, { seed, numRuns: 1, plugins: [fc.unbiased()] });
  return playKept(story);
}

/** @param prepare changes the cluster before the story begins. */
export async function playKept(
  story: typeof STORY extends fc.Arbitrary<infer Story> ? Story : never,
  prepare?: (cluster: KeptCluster) => void,
): Promise<{ broken: string[]; lines: string[] }> {
  const { cause, bootSeconds, stopSeconds, neighbours, scenes } = story;
  const job = { killTimeoutSeconds: 180, stopTakesSeconds: stopSeconds };
  const cluster = await KeptCluster.started({ job, neighbours });
  const { clock } = cluster.world;
  const allowance = { seconds: stopSeconds + HANDOVER_SECONDS };
  cluster.deploy({ bootSeconds });
  prepare?.(cluster);
  // A retirement forces the drain in its last 20 minutes.
  let choiceEndsAt = addSeconds(clock.now(), 6_000);
  for (const { at, name } of scenes) {
    clock.in(at, async () => {
      if (name in FAILURES && clock.now() < choiceEndsAt) choiceEndsAt = clock.now();
      await (FAULTS[name] ?? FAILURES[name])(cluster, allowance);
    });
  }
  CAUSES[cause](cluster, allowance);
  await clock.advance(Math.max(0, ...scenes.map(({ at }) => at)) + 400);
  for (let minutes = 0; cluster.unrest && minutes < 180; minutes++) await clock.advance(60);

  const { gaps, hadTwoNodes, hadTwoWriters, unrest, journal } = cluster;
  const isTooLong = gaps.some(
    ({ at, seconds }) => at < choiceEndsAt && seconds > allowance.seconds,
  );
  const broken = [
    isTooLong && KEPT_INVARIANTS.downtime,
    (hadTwoNodes || hadTwoWriters) && KEPT_INVARIANTS.oneNode,
    unrest && KEPT_INVARIANTS.atRest,
  ].filter(Boolean);
  const end = JSON.stringify({ story, gaps, unrest });
  return { broken, lines: [...journal, end, ...broken.map((each) => `BROKEN: ${each}`)] };
}
