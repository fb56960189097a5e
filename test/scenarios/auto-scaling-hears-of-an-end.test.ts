// Auto Scaling learns of a termination in EC2 from a periodic check, which can lag. Drover gets EC2's event at once.
import { afterEach, expect, it, vi } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { Fleet } from "../../local/aws/auto-scaling/fleet.ts";
import { AwsError } from "../../local/aws/context.ts";
import { aroundPortCalls } from "../helpers/crash.ts";
import { KeptCluster } from "../helpers/kept-cluster.ts";
import { LAUNCH_HOOK, Launches } from "../helpers/launches.ts";
import { Scenario } from "../helpers/scenario.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

afterEach(() => vi.restoreAllMocks());

/** Auto Scaling finds an instance that EC2 has ended only after five minutes. It still acts at once when it is told. */
function noticeLate({ clock }: WholeCluster | Scenario): void {
  const { lost } = Fleet.prototype;
  vi.spyOn(Fleet.prototype, "lost").mockImplementation(function (this: Fleet, group, member) {
    clock.in(300, () => lost.call(this, group, member));
  });
}

async function deployed(pool = "default") {
  const world = await WholeCluster.deployed(SHIPPED.init());
  noticeLate(world);
  const group = world.pool(pool);
  const [id] = group.members.keys();
  const isNoticed = () => group.members.get(id)?.lifecycleState !== "InService";
  return { world, group, id, isNoticed, ec2: world.aws.ec2, clock: world.clock };
}

it("a database is back within 150 s", async () => {
  const cluster = await KeptCluster.started();
  noticeLate(cluster.world);
  cluster.world.aws.ec2.terminate(cluster.first);
  await cluster.until(() => cluster.gaps.length > 0 && cluster.host, 1_200);
  expect(cluster.hadTwoNodes).toBe(false);
  expect(cluster.downSeconds).toBeLessThanOrEqual(150);
});

it.each(["default", "servers"])(
  "the group %s launches at once, and keeps its size",
  async (pool) => {
    const { world, group, id, ec2, clock } = await deployed(pool);
    const size = group.desiredCapacity;
    const before = [...group.members.keys()];
    ec2.terminate(id);
    await clock.until(() => [...group.members.keys()].some((each) => !before.includes(each)), 20);
    await clock.advance(240);
    expect([group.members.has(id), group.members.size, group.desiredCapacity]).toEqual([
      false,
      size,
      size,
    ]);
    expect([...world.counted]).not.toContain(METRICS.hookLost);
  },
);

it.each([
  ["a stopped client", "default", ({ ec2, id }) => ec2.stop(id)],
  ["a stopped server", "servers", ({ ec2, id }) => ec2.stop(id)],
  [
    "an instance that Auto Scaling has terminated itself",
    "default",
    ({ world, id }) => world.aws.autoScaling.setInstanceHealth(id, false, false),
  ],
  [
    "an instance in the mode observe",
    "default",
    ({ world, ec2, id }) => {
      world.turn("observe");
      ec2.terminate(id);
    },
  ],
  [
    "an instance whose group has suspended replacements",
    "default",
    ({ world, group, ec2, id }) => {
      world.aws.autoScaling.suspendProcesses(group.name, ["ReplaceUnhealthy"]);
      ec2.terminate(id);
    },
  ],
])("Drover does not report %s", async (_, pool, happen) => {
  const cluster = await deployed(pool);
  const terminate = vi.spyOn(cluster.world.aws.autoScaling, "terminateInstance");
  happen(cluster);
  await cluster.clock.advance(200);
  expect(terminate).not.toHaveBeenCalled();
});

it("Drover does not report a stopped client that EC2 fails to list", async () => {
  const unlisted = (carryOut, _args, name) =>
    name === "compute.instance" ? Promise.resolve(undefined) : carryOut();
  const world = await Scenario.atWork({ ports: (all) => aroundPortCalls(all, unlisted) });
  noticeLate(world);
  const { autoScaling, ec2 } = world.cluster.aws;
  const terminate = vi.spyOn(autoScaling, "terminateInstance");
  ec2.stop(world.first);
  await world.clock.advance(60);
  expect(terminate).not.toHaveBeenCalled();
});

it.each([
  ["holds nothing up", undefined, false],
  ["is followed by another attempt", 1, true],
])("a refusal raises no alarm, and %s", async (_, times, isToldInTheEnd) => {
  const { world, id, isNoticed, ec2, clock } = await deployed();
  const node = world.nodeId(id);
  world.aws.faults.deny("autoscaling:TerminateInstanceInAutoScalingGroup", times);
  ec2.terminate(id);
  await clock.advance(120);
  expect([world.nomad.node(node), isNoticed()]).toEqual([undefined, isToldInTheEnd]);
  expect([...world.counted]).not.toContain(METRICS.awsRefused);
});

it("a refused report is repeated only every 30 s", async () => {
  const { world, id, ec2, clock } = await deployed();
  const calls = new Set<number>();
  vi.spyOn(world.aws.autoScaling, "terminateInstance").mockImplementation(() => {
    calls.add(clock.now().getTime());
    throw new AwsError("ScalingActivityInProgress", "a scaling activity is in progress");
  });
  ec2.terminate(id);
  await clock.advance(50);
  expect(calls.size).toBe(2);
});

it("the launch of a terminated instance is abandoned, at Drover's hook only", async () => {
  const world = new Launches({
    hooks: [LAUNCH_HOOK, { name: "inventory", transition: "launching" }],
    policies: { launchHooks: [LAUNCH_HOOK.name] },
    image: { bootSeconds: 300 },
  });
  const { clock } = world;
  const { autoScaling, ec2 } = world.cluster.aws;
  const id = world.launchOne();
  await clock.advance(60);
  const complete = vi.spyOn(autoScaling, "complete");
  const terminate = vi.spyOn(autoScaling, "terminateInstance");
  ec2.terminate(id);
  await clock.advance(10);
  expect(terminate).not.toHaveBeenCalled();
  expect(complete.mock.calls.filter(([, result]) => result === "ABANDON")).toMatchObject([
    [{ hook: LAUNCH_HOOK.name, instanceId: id }, "ABANDON"],
  ]);
});
