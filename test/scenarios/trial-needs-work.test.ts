// An image passes only on services that have run on it, also where Nomad places them on old nodes first.
import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { patch, rollByOwner } from "../helpers/image-trial.ts";

const SERVICE = { check: true, warmUpSeconds: 10, restarts: { attempts: 2 } };
const RUN = { type: "batch", runsSeconds: 30, cpu: 10, memoryMb: 10 };
const DATABASE = { id: "db", ...SERVICE, memoryMb: 16_000, dockerVolumes: ["/srv/db:/data"] };

/** Single replicas, spread over the first nodes. */
const spread = (count: number, nodes: number, memoryMb: number) =>
  Array.from({ length: count }, (_, n) => [n % nodes, { id: `app${n}`, ...SERVICE, memoryMb }]);

/** A periodic job whose last run has succeeded on an old node, and whose next run is during the trial. */
const backup =
  (next = {}) =>
  ({ nomad, clock, world }) => {
    nomad.registerJob({ id: "backup/periodic-1", ...RUN });
    const isTrial = () => world.history().some((line) => line.includes("stays as a fallback"));
    const poll = () =>
      isTrial()
        ? nomad.registerJob({ id: "backup/periodic-2", ...RUN, ...next })
        : clock.in(120, poll);
    poll();
  };
const cannotStart = (job: string) => ({ how: "driver", jobs: [job] });
const withoutCordon = ({ world }) => Object.assign(world.pool().tags, { nomad_autoscaler: "true" });

const STORIES = {
  "at the maximum, all tasks crash after four minutes": {
    size: 3,
    story: { pool: { maxSize: 3 }, jobs: spread(6, 3, 15_000) },
    fault: { how: "crash", afterSeconds: 240 },
    lost: 1,
  },
  "without a cordon, all tasks crash after three minutes": {
    size: 4,
    story: { play: withoutCordon, jobs: spread(16, 4, 10_000) },
    fault: { how: "crash", afterSeconds: 180 },
  },
  "a service can't start, and returns beside a database": {
    size: 3,
    story: {
      jobs: [
        [undefined, { id: "web", count: 3, distinctHosts: true, memoryMb: 8_000, ...SERVICE }],
        [0, DATABASE],
        [1, { id: "shop", memoryMb: 1_000, ...SERVICE }],
      ],
    },
    fault: cannotStart("shop"),
    staying: 1,
  },
  "a batch run can't start": {
    size: 1,
    story: { play: backup(), jobs: spread(1, 1, 1_000) },
    fault: cannotStart("backup"),
  },
  "a batch run can't start, and then succeeds on an old node": {
    size: 2,
    story: { play: backup(), jobs: spread(3, 2, 22_000) },
    fault: cannotStart("backup"),
  },
};

it.each(gateRow(Object.entries(STORIES)))(
  "an image is rejected: %s",
  async (_, { size, story, fault, lost = 0 }) => {
    const { why, ...result } = await patch(size, { ...story, fault });
    expect(result, why).toMatchObject({ isRejected: true, oldNodesLost: lost });
  },
);

outsideGate(() => {
  it.each(Object.entries(STORIES))(
    "a good image passes in the pool of this story: %s",
    async (_, { size, story, staying = 0 }) => {
      const { why, ...result } = await patch(size, story);
      expect(result, why).toMatchObject({ isRejected: false, oldNodesLost: size - staying });
      expect(why).not.toContain("no service ran");
    },
  );

  it("a batch run that exits with an error rejects no image", async () => {
    const result = await patch(1, { play: backup({ fails: true }), jobs: spread(1, 1, 1_000) });
    expect(result).toMatchObject({ outcome: "done", isRejected: false });
  });

  it("without a cordon, empty nodes go first, so a single replica restarts once", async () => {
    const story = { play: withoutCordon, jobs: spread(1, 1, 1_000) };
    const { world } = await rollByOwner(5, story, { settle: "3m" });
    expect(world.runs).toMatchObject([{ outcome: "done", restarts: [{ job: "app0" }] }]);
    expect(world.mails).toEqual([]);
  });

  it("a roll without a service says that its image is untried", async () => {
    const { world } = await rollByOwner(2, { jobs: [] }, { settle: "1m" });
    expect(world.runs[0].why).toBe(
      "2 instances were replaced, and none is outdated; no service ran on a new node during the trial",
    );
  });

  it("after its time limit, a trial begins no further drain, and its fallbacks return", async () => {
    const play = (tools) => {
      withoutCordon(tools);
      tools.world.setImage("default", { bootSeconds: 480 });
    };
    const story = { play, jobs: spread(1, 1, 1_000) };
    const { world, old } = await rollByOwner(12, story, { within: "10m" });
    expect(world.runs[0].why).toContain("time limit");
    expect(world.serving()).toEqual(old);
    expect(old.filter((id) => !world.nomad.node(world.nodeId(id)).eligible)).toEqual([]);
  });

  it("`settle` begins when a long drain has brought a replica to the new node", async () => {
    const times = {};
    const play = (tools) => {
      const { world, nomad, clock, every, isNew } = tools;
      withoutCordon(tools);
      const [first] = world.serving();
      every(5, () => {
        if (times.ended) return;
        if (nomad.node(world.nodeId(first)).drain) times.drained ??= clock.now();
        if (nomad.serving("slow").some(({ nodeName }) => isNew(nodeName)))
          times.served ??= clock.now();
        if (world.aws.ec2.get(first).state !== "running") times.ended ??= clock.now();
      });
    };
    // The first replica fits beside the database. The second replica moves once the first is healthy.
    const slow = { id: "slow", count: 2, memoryMb: 20_000, migrate: { minHealthySeconds: 200 } };
    const jobs = [
      [0, slow],
      [1, { ...DATABASE, memoryMb: 35_000 }],
    ];
    await rollByOwner(
      2,
      { play, jobs, pool: { disruption: { rebalance: false } } },
      { settle: "10m" },
    );
    expect(times.served - times.drained).toBeGreaterThan(190_000);
    expect(times.ended - times.served).toBeGreaterThan(570_000);
  });

  // The window of production.yaml, moved to the hour at which the models begin.
  const patching = { maxAgeDays: 21, windows: [{ from: "00:00", to: "08:00" }] };
  const pools = [3, 50].flatMap((size) => [
    [size, "below its maximum", { pool: { patching } }],
    [size, "at its maximum", { pool: { patching, maxSize: size } }],
    [size, "without a cordon", { pool: { patching }, play: withoutCordon }],
  ]);
  it.each(pools)(
    "a pool of %i %s is patched in a window of eight hours",
    async (size, _, story) => {
      const jobs = [[undefined, { id: "web", count: size, memoryMb: 25_000, ...SERVICE }]];
      const { why, ...result } = await patch(size, { ...story, jobs });
      expect(result, why).toMatchObject({ outcome: "done", oldNodesLost: size, downSeconds: 0 });
    },
  );
});
