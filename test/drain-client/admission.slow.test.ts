import { AsyncLocalStorage } from "node:async_hooks";
import { expect, it } from "vitest";
import { aroundPortCalls, Crashes } from "../helpers/crash.ts";
import { Delays } from "../helpers/delays.ts";
import { Services } from "../helpers/services.ts";

it("does not count an admission that was only a dry run in observe", async () => {
  const world = await Services.atWork(
    { policies: { budget: { pool: 1 } } },
    { id: "web", count: 3 },
  );
  const [, second] = world.instances;
  world.askFor("Cordon", { for: "1h" });
  await world.clock.advance(30);
  world.ask("Replace Nodes", { nodes: [second] });
  await world.clock.advance(30);

  world.control.turn("observe");
  await world.clock.advance(120);
  world.control.turn("act");
  await world.clock.advance(120);

  expect([...world.witness.ineligibleAt.keys()]).toEqual([world.cluster.nodeId(world.first)]);
  expect((await world.record(second)).finished).toBeUndefined();
});

it("admits a drain within a function's time limit if each request to Nomad takes 3 s", async () => {
  const invocations = new Crashes();
  const beganAt = new WeakMap();
  const current = new AsyncLocalStorage();
  let longestSeconds = 0;
  const slowly = async (carryOut, _args, name) => {
    const since = beganAt.get(invocations.current) ?? world.clock.now();
    beganAt.set(invocations.current, since);
    const call = { hasRequest: false };
    const answer = await current.run(call, carryOut);
    if (name.startsWith("nomad.") && call.hasRequest) await delays.sleep(3);
    longestSeconds = Math.max(longestSeconds, (world.clock.now() - since) / 1_000);
    return answer;
  };
  const world = new Services({
    invoke: invocations.invoke,
    ports: (ports) => aroundPortCalls(ports, slowly),
    onCall(system) {
      if (system === "nomad" && current.getStore()) current.getStore().hasRequest = true;
    },
  });
  const delays = new Delays(world.clock);
  await world.startWork({ id: "queue", count: 3, check: true, disk: { migrate: true } });
  world.askFor("Replace");
  await world.until(() => Boolean(world.node().drain), 600);

  expect(longestSeconds).toBeLessThan(30);
});

it("surges a service whose count has only just been lowered to 1", async () => {
  const wiki = { id: "wiki", count: 2, check: true, meta: { drover_surge: "true" } };
  // The node's allocations still show the former version of the job.
  const outdated = async (carryOut, _args, name) => {
    const answer = await carryOut();
    if (name !== "nomad.allocations") return answer;
    return answer.map((each) => ({ ...each, outline: { ...each.outline, count: 2 } }));
  };
  const world = await Services.atWork({ ports: (all) => aroundPortCalls(all, outdated) }, wiki);
  world.nomad.scaleJob(world.nomad.job("wiki"), 1);
  await world.clock.advance(30);
  const fewest = world.watch("wiki");
  world.askFor("Replace");

  expect(await world.finished()).toBe("drained");
  expect(fewest()).toBe(1);
});

it.each(["observe", "pause"])(
  "cordons no node once the mode has become %s during a slow check",
  async (mode) => {
    const slowly = async (carryOut, _args, name) => {
      if (name === "nomad.hiddenNamespaces") {
        world.control.turn(mode);
        await delays.sleep(6);
      }
      return carryOut();
    };
    const world = await Services.atWork(
      { ports: (all) => aroundPortCalls(all, slowly) },
      { id: "web", count: 3 },
    );
    const delays = new Delays(world.clock);
    world.askFor("Replace");
    await world.clock.advance(120);

    expect(world.witness.ineligibleAt.size).toBe(0);
    expect((await world.record()).finished).toBeUndefined();
  },
);

it("counts the capacity that a job takes whose downtime is accepted", async () => {
  const world = new Services({ group: { instances: 2 } });
  await world.clock.advance(1);
  const other = world.node(world.instances[1]);
  world.nomad.writes.setEligibility(other, false);
  const memoryMb = other.resources.memoryMb / 4;
  await world.startWork({ id: "shop", count: 2, memoryMb }, { id: "cache", memoryMb });
  world.nomad.writes.setEligibility(other, true);
  await world.startWork({ id: "filler", memoryMb: 1.5 * memoryMb });
  world.askFor("Replace", { acceptDowntime: ["cache"] });
  await world.clock.advance(120);

  expect((await world.record()).progress.blockers).toMatchObject([
    { jobId: "shop", blocker: "no-capacity" },
  ]);
  expect(world.witness.drainsBegun.size).toBe(0);
});

it("releases a node whose cordon Nomad's answers do not show yet", async () => {
  const stale = async (carryOut, _args, name) => {
    const answer = await carryOut();
    return name === "nomad.node" ? { ...answer, eligible: true } : answer;
  };
  const world = await Services.atWork(
    { ports: (all) => aroundPortCalls(all, stale) },
    { id: "web", count: 3 },
  );
  world.askFor("Cordon");
  await world.until(() => !world.node().eligible);
  await world.ended(world.askFor("Release"));

  expect(world.node().eligible).toBe(true);
});

it("reports no restart for a replica that a lower count has stopped as the drain began", async () => {
  const world = await Services.atWork({}, { id: "shop", count: 2, stopTakesSeconds: 20 });
  const { nodeName } = world.nomad.serving("shop").find(({ number }) => number === 1);
  const end = world.nomad.onChange(({ node }) => {
    if (!node?.drain) return;
    end();
    world.clock.in(0.5, () => world.nomad.scaleJob(world.nomad.job("shop"), 1));
  });
  world.askFor("Replace", { nodes: [nodeName] });

  expect(await world.finished(nodeName)).toBe("drained");
  expect((await world.record(nodeName)).progress.restarts).toBeUndefined();
});

it("does not count on a small allocation going to the fuller of two nodes", async () => {
  const world = new Services();
  await world.clock.advance(1);
  const nodes = world.instances.map((id) => world.node(id));
  const tenth = nodes[0].resources.memoryMb / 10;
  const jobs = [
    [
      { id: "small", memoryMb: 4 * tenth },
      { id: "large", memoryMb: 6 * tenth },
    ],
    [{ id: "some", memoryMb: tenth }],
    [{ id: "most", memoryMb: 6 * tenth }],
  ];
  for (const [index, some] of jobs.entries()) {
    for (const node of nodes) world.nomad.writes.setEligibility(node, node === nodes[index]);
    await world.startWork(
      ...some.map((job) => ({ ...job, meta: { drover_single_replica: "restart" } })),
    );
  }
  for (const node of nodes) world.nomad.writes.setEligibility(node, true);
  world.askFor("Replace");
  await world.clock.advance(120);

  expect((await world.record()).progress.blockers).toMatchObject([
    { jobId: "large", blocker: "no-capacity" },
  ]);
  expect(world.witness.drainsBegun.size).toBe(0);
});

it.each([
  ["was empty", []],
  ["did not become empty in time", [{ id: "web", count: 3 }]],
])("needs a slot after observe, in which the node %s", async (_, jobs) => {
  const policies = { budget: { pool: 1 }, events: { health: { action: "drain" } } };
  const world = new Services({ policies, drain: { timeoutSeconds: 300 } });
  await world.startWork(...jobs);
  world.ask("Cordon Nodes", { nodes: [world.instances[1]], for: "1h" });
  await world.clock.advance(30);
  world.control.turn("observe");
  await world.clock.advance(30);
  world.retireIn(86_400);
  await world.clock.advance(400);
  world.control.turn("act");
  await world.clock.advance(120);

  expect(world.witness.ineligibleAt.size).toBe(1);
  expect((await world.record()).waiting.why).toContain("disruption budget");
});

it("resumes a drain that has lost its admission, although the function dies as it lifts the cordon", async () => {
  const crashes = new Crashes();
  const world = await Services.atWork(
    { ports: crashes.ports, invoke: crashes.invoke, policies: { budget: { pool: 3, zone: 3 } } },
    { id: "wiki", count: 2, check: true, warmUpSeconds: 30 },
  );
  world.askFor("Replace");
  await world.until(() => !world.node().eligible);
  await world.clock.advance(1);
  const other = world.scaleIn(world.hostsOf("wiki")[1]);
  // The next change of eligibility after the other node's cordon lifts this node's cordon.
  crashes.diesAfter = (name) =>
    name === "nomad.setEligibility" && crashes.deaths === 0 && !world.node(other).eligible;
  await world.until(() => world.node().eligible, 60);

  expect([crashes.deaths, await world.finished(world.first, 900)]).toEqual([1, "drained"]);
});
