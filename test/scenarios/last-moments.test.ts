// Things that happen within seconds of each other, or just before a deadline.
import { expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { aroundPortCalls, Crashes } from "../helpers/crash.ts";
import { Services } from "../helpers/services.ts";

const LOST = new PortError("nomad", "unavailable", "no answer");
const SINGLE = { id: "shop", count: 1, check: true, meta: { drover_surge: "true" } };

it.each([0, 0.5, 1])(
  "a release %d s after the drain began keeps a single replica serving",
  async (after) => {
    const world = await Services.atWork({}, SINGLE);
    const fewest = world.watch("shop");
    world.askFor("Drain");
    await world.until(() => world.node().drain !== null);
    await world.clock.advance(after);
    expect((await world.ended(world.askFor("Release"))).outcome).toBe("done");
    await world.clock.advance(60);
    expect([fewest(), world.nomad.job("shop").count]).toEqual([1, 1]);
  },
);

it.each(["Cordon Nodes", "Drain Nodes", "Replace Nodes", "Restart Agents"])(
  "%s is not done if the mode has let Drover change nothing",
  async (runbook) => {
    const world = new Services();
    world.control.turn("observe");
    await world.clock.advance(10);
    const { outcome, why } = await world.ended(
      world.ask(runbook, { nodes: [world.first] }),
      86_400,
    );
    expect([outcome, why]).toEqual(["incomplete", expect.stringMatching(/not (begun|done)/)]);
  },
);

it("a run that began in the mode observe is done if Drover may act before its end", async () => {
  const world = await Services.atWork({}, { id: "shop", count: 2 });
  world.control.turn("observe");
  await world.clock.advance(10);
  const run = world.askFor("Replace");
  await world.until(async () => (await world.record())?.progress.would !== undefined);
  world.control.turn("act");
  expect((await world.ended(run)).outcome).toBe("done");
  expect(world.cluster.aws.ec2.find(world.first).state).toBe("terminated");
});

it.each([
  ["Replace Nodes", (world) => world.askFor("Replace")],
  ["a scale-in", (world) => world.scaleIn()],
])("%s waits for a disk that an operator's drain has begun to move", async (_how, end) => {
  const disk = { migrate: true, sticky: true, copySeconds: 200 };
  const world = await Services.atWork({}, { id: "shop", count: 2, disk });
  drainByHand(world, world.first);
  await world.until(() => world.running().length === 0 && world.node().drain === null);
  world.nomad.writes.setEligibility(world.node(), true);
  await world.clock.advance(5);
  end(world);
  await world.until(() => world.cluster.aws.ec2.find(world.first).state !== "running");
  expect(world.nomad.disksLeftBehind()).toEqual([]);
});

it("a disk gets the time of the hook if a scale-in follows a voluntary drain", async () => {
  const disk = { migrate: true, sticky: true, copySeconds: 350 };
  const options = { drain: { timeoutSeconds: 300 } };
  const world = await Services.atWork(options, { id: "shop", count: 2, disk });
  world.askFor("Drain");
  await world.clock.advance(200);
  world.scaleIn();
  expect(await world.finished()).toBe("drained");
  expect(world.nomad.disksLeftBehind()).toEqual([]);
});

it.each([
  ["the function dies", (crashes, call) => crashes.dieIn(1) ?? call()],
  ["the answer is lost", (_crashes, call) => call().then(() => Promise.reject(LOST))],
])(
  "a node is eligible again after its cordon, even if %s as the cordon begins",
  async (_what, mishap) => {
    const crashes = new Crashes();
    let mishaps = 0;
    const around = (carryOut, args, name) => {
      const call = () => crashes.around(carryOut, args);
      return name === "nomad.setEligibility" && mishaps++ === 0 ? mishap(crashes, call) : call();
    };
    const ports = (all) => aroundPortCalls(all, around);
    const world = await Services.atWork({ ports, invoke: crashes.invoke });
    world.askFor("Cordon", { for: "10m" });
    await world.until(() => !world.node().eligible);
    await world.clock.advance(700);
    expect(world.node().eligible).toBe(true);
  },
);

it("a recommendation gets its group's patience, even if Auto Scaling does not answer at first", async () => {
  const events = { rebalance: "replace", patienceSeconds: 1_800 };
  const options = { group: { template: { spot: true } }, policies: { events } };
  const world = await Services.atWork(options, { id: "single", count: 1 });
  const { ec2, faults } = world.cluster.aws;
  faults.throttle("autoscaling:DescribeAutoScalingInstances");
  ec2.recommendRebalance(world.first);
  await world.clock.advance(10);
  faults.heal("autoscaling:DescribeAutoScalingInstances");
  expect(await world.finished(world.first, 1_800)).toBe("held-off");
});

it("an instance does not wait for a disk that has left it and moves on", async () => {
  const disk = { migrate: true, sticky: true, copySeconds: 400 };
  const world = await Services.atWork({ drain: { timeoutSeconds: 120 } }, { id: "shop", disk });
  drainByHand(world, world.first);
  await world.clock.advance(500);
  drainByHand(world, world.hostsOf("shop")[0]);
  await world.clock.advance(20);
  world.scaleIn();
  expect(await world.finished()).toBe("drained");
});

function drainByHand(world, id) {
  const spec = { deadlineNanoseconds: 0, ignoreSystemJobs: false };
  world.nomad.writes.drain(world.node(id), spec, { markEligible: false, meta: null });
}
