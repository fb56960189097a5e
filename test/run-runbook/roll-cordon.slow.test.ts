import { expect, it } from "vitest";
import { isReplaced } from "../../core/contracts/stored/run-item.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { liftCordons } from "../../core/nodes/cordons.ts";
import { plusSeconds } from "../../local/clock.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { type RunbookOptions, Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

/** Enough to count how often allocations move: 30 on six nodes. */
const BUSY = { instances: 6, jobs: 10 };

/** Rolls so many nodes, on which each job has three allocations. */
async function rolling(
  detail = {},
  options: RunbookOptions = {},
  size = { instances: 4, jobs: 2 },
) {
  const group = {
    instances: size.instances,
    template: { spot: true },
    image: {},
    hooks: [LAUNCH_HOOK, TERMINATE_HOOK],
  };
  const jobs = Array.from({ length: size.jobs }, (_, n) => ({
    id: `job-${n}`,
    count: 3,
    stopTakesSeconds: 20,
  }));
  const scenario = await Runbooks.atWork({ group, config: WHOLE_CLUSTER, ...options }, ...jobs);
  scenario.autoscale();
  scenario.cluster.releaseImage(GROUP, {});
  const id = scenario.ask("Roll Group", { group: GROUP, settle: "1m", ...detail });
  const moves = () => scenario.cluster.nomad.state.allocations.size - 3 * size.jobs;
  return { scenario, id, moves };
}

/** The same, while the work of the first node after the trial moves. */
async function cordoned(options?: RunbookOptions) {
  const { scenario, id } = await rolling({}, options, { instances: 5, jobs: 3 });
  await scenario.until(() => scenario.run(id)?.surge?.trial?.hasPassed === true, 1_200);
  await scenario.until(() => scenario.run(id)?.cordon?.isSet === true, 1_200);
  await scenario.clock.advance(6);
  const others = scenario.instances.filter(
    (each) => !scenario.run(id).nodes.some(({ nodeId }) => nodeId === each),
  );
  const eligible = () => others.filter((each) => scenario.node(each)?.eligible);
  expect(eligible()).toEqual([]);
  return { scenario, id, others, eligible };
}

it.each([1, 2])("an allocation moves at most 1.2 times, with a budget of %i", async (pool) => {
  const { scenario, id, moves } = await rolling(
    {},
    { policies: { budget: { pool, zone: "100%" } } },
    BUSY,
  );
  expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
  expect(moves()).toBeGreaterThanOrEqual(30);
  expect(moves()).toBeLessThanOrEqual(36);
});

it("nodes that share a service do not drain together while there are others", async () => {
  const policies = { capacity: {}, budget: { pool: 2, zone: "100%" } };
  const group = { instances: 5, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] };
  const scenario = await Runbooks.atWork(
    { group, policies, config: WHOLE_CLUSTER },
    { id: "api", count: 3, warmUpSeconds: 60, check: true },
    { id: "web", count: 2 },
  );
  const [first, second, third, fourth] = scenario.instances;
  expect(scenario.hostsOf("api")).toEqual([first, second, third]);
  scenario.cluster.releaseImage(GROUP, {});
  const id = scenario.ask("Roll Group", { group: GROUP, settle: "1m" });
  await scenario.until(() => scenario.run(id)?.nodes?.length >= 3, 1_200);
  expect(scenario.run(id).nodes.map(({ nodeId }) => nodeId)).toEqual([first, second, fourth]);
});

it("leaves outdated nodes eligible if asked to", async () => {
  const { scenario, id, moves } = await rolling({ cordon: "none" }, {}, BUSY);
  expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
  expect(moves()).toBeGreaterThan(36);
});

it("rolls all the same when run-runbook can't use Nomad", async () => {
  const nomad = () => Promise.reject(new PortError("vault", "denied", "unknown role"));
  const { scenario, id } = await rolling({}, { runPorts: (ports) => ({ ...ports, nomad }) });
  expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
  expect(scenario.said(id)).toContainEqual(expect.stringContaining("unknown role"));
});

it.each([
  ["stay cordoned", false],
  ["are eligible if another node is being healed", true],
])("while the roll waits for a replacement, outdated nodes %s", async (_, isHealing) => {
  const { scenario, id, others, eligible } = await cordoned();
  const replacement = scenario.run(id).surge.added[0].id;
  if (isHealing) {
    await scenario.cluster.breakAgent(replacement, "consul");
    scenario.ask("Restart Agents", { nodes: [replacement] });
  }
  await scenario.until(() => scenario.run(id).nodes.at(-1).phase === "empty");
  await scenario.clock.advance(6);
  expect(eligible()).toEqual(isHealing ? others : []);
});

it("outdated nodes are eligible during the trial", async () => {
  const group = { instances: 3, maxSize: 4, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] };
  const scenario = await Runbooks.atWork({ group, config: WHOLE_CLUSTER }, { id: "web", count: 3 });
  scenario.cluster.releaseImage(GROUP, {});
  const id = scenario.ask("Roll Group", { group: GROUP });
  await scenario.until(() => scenario.run(id)?.cordon?.isSet === true, 1_200);
  await scenario.clock.advance(120);
  expect(scenario.instances.slice(1).map((each) => scenario.node(each).eligible)).toEqual([
    true,
    true,
  ]);
});

it("a job that fits only on an outdated node is placed within seconds", async () => {
  const { scenario, others } = await cordoned();
  scenario.cluster.nomad.registerJob({
    id: "urgent",
    onlyNodeId: scenario.cluster.nodeId(others[0]),
  });
  await scenario.clock.advance(6);
  expect(scenario.hostsOf("urgent")).toEqual([others[0]]);
});

it("a job that waited before the cordon gets the outdated nodes within minutes, too", async () => {
  const { scenario, id } = await rolling({}, {}, { instances: 8, jobs: 4 });
  const { nomad } = scenario.cluster;
  const job = { id: "picky", onlyNodeId: scenario.node(scenario.instances.at(-1)).id };
  nomad.registerJob({
    id: "report",
    type: "batch",
    onlyNodeId: scenario.node(scenario.instances[1]).id,
  });
  nomad.registerJob({ ...job, memoryMb: 1e6 });
  await scenario.until(() => scenario.run(id)?.nodes?.[1]?.phase === "moving", 1_200);
  nomad.registerJob(job);
  await scenario.clock.advance(330);
  expect(nomad.serving("picky")).toHaveLength(1);
});

it("lifts the cordon while a drain waits for a service that stays degraded", async () => {
  const group = { instances: 3, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] };
  const scenario = await Runbooks.atWork(
    { group, config: WHOLE_CLUSTER },
    { id: "api", count: 3, reschedule: { attempts: 0 } },
  );
  scenario.autoscale();
  const { nomad } = scenario.cluster;
  for (const replica of nomad.serving("api").slice(0, 2)) nomad.failAllocation(replica);
  const hosts = scenario.hostsOf("api");
  scenario.cluster.releaseImage(GROUP, {});
  const id = scenario.ask("Roll Group", { group: GROUP, settle: "1m" });
  await scenario.until(() => scenario.run(id)?.nodes?.filter(isReplaced).length === 2, 3_600);
  expect(scenario.run(id).cordon).toBeDefined();
  let cordonedMinutes = 0;
  for (let minute = 0; minute < 120; minute++) {
    await scenario.clock.advance(60);
    if (hosts.some((each) => !scenario.node(each)?.eligible)) cordonedMinutes += 1;
  }
  expect(scenario.run(id)?.finished).toBeUndefined();
  expect(scenario.hostsOf("api")).toEqual(hosts);
  expect(cordonedMinutes).toBeLessThanOrEqual(6);
});

it("a job that waits in another node pool leaves them cordoned", async () => {
  const { scenario, eligible } = await cordoned();
  scenario.cluster.nomad.registerJob({ id: "elsewhere", nodePool: "batch" });
  await scenario.clock.advance(6);
  expect(eligible()).toEqual([]);
});

it.each(["Stop Run", "Set Mode"])("%s makes them eligible again", async (runbook) => {
  const { scenario, id, others, eligible } = await cordoned();
  scenario.ask(runbook, runbook === "Stop Run" ? { run: id } : { mode: "pause" });
  await scenario.clock.advance(12);
  expect(eligible()).toEqual(others);
});

it.each(["a scale-in", "a Spot warning"])(
  "%s meanwhile makes all but its own node eligible",
  async (cause) => {
    const { scenario, others, eligible } = await cordoned();
    if (cause === "a scale-in") scenario.scaleIn(others[0]);
    else scenario.cluster.aws.ec2.interruptSpot(others[0]);
    await scenario.clock.advance(4);
    expect(eligible()).toEqual(others.slice(1));
  },
);

it.each([
  ["a cordoned node", 2, 6],
  ["the node whose turn has just come", 1, 0],
])("a Spot warning for %s costs no migrating disk", async (_name, index, seconds) => {
  let isLate = false;
  const runPorts = (ports) => ({
    ...ports,
    nomad: () =>
      isLate ? Promise.reject(new PortError("vault", "unavailable", "slow")) : ports.nomad(),
  });
  const { scenario, id } = await rolling({}, { runPorts });
  const { nomad, aws } = scenario.cluster;
  await scenario.until(() => scenario.run(id)?.surge?.added[0]?.state === "healthy", 1_200);
  const warned = scenario.instances[index];
  const successor = scenario.node(scenario.run(id).surge.added[0].id);
  // It starts on that node, and may move to any other but the new one.
  const others = [...nomad.state.nodes.values()].filter(
    (each) => each.eligible && each !== scenario.node(warned),
  );
  for (const each of others) nomad.writes.setEligibility(each, false);
  nomad.registerJob({
    id: "files",
    disk: { migrate: true, copySeconds: 20 },
    constraints: [{ attribute: "node.unique.id", operator: "!=", value: successor.id }],
  });
  await scenario.clock.advance(0.1);
  for (const each of others) nomad.writes.setEligibility(each, true);
  await scenario.until(() => scenario.run(id)?.cordon?.isSet === true, 1_200);
  await scenario.clock.advance(seconds);
  expect(scenario.hostsOf("files")).toEqual([warned]);
  isLate = true;
  scenario.clock.in(10, () => {
    isLate = false;
  });
  aws.ec2.interruptSpot(warned);
  await scenario.clock.advance(130);
  expect(scenario.hostsOf("files")).toEqual([expect.not.stringMatching(warned)]);
  expect(nomad.disksLeftBehind()).toEqual([]);
});

it("a run does not end before they are eligible, even if Nomad is away for an hour", async () => {
  const { scenario, id, others, eligible } = await cordoned();
  scenario.cluster.nomad.faults.set("away");
  scenario.ask("Stop Run", { run: id });
  await scenario.clock.advance(3_600);
  scenario.cluster.nomad.faults.clear();
  expect(await scenario.ended(id)).toMatchObject({ outcome: "stopped" });
  expect(eligible()).toEqual(others);
});

it("a node that an operator cordons during the roll is eligible again when that cordon expires", async () => {
  const { scenario, id } = await rolling(
    {},
    { policies: { budget: { pool: "100%", zone: "100%" } } },
  );
  const others = scenario.instances.slice(2);
  const eligible = () => others.filter((each) => scenario.node(each)?.eligible);
  // With this budget the roll would drain them at once.
  scenario.cluster.aws.autoScaling.protectInstances(GROUP, others);
  await scenario.until(() => scenario.run(id)?.cordon?.isSet === true, 1_200);
  await scenario.runToEnd("Cordon Nodes", { nodes: [others[0]], for: "10m" });
  expect(await scenario.history(others[0])).toContain("the node was already ineligible");
  await scenario.runToEnd("Stop Run", { run: id });
  expect(eligible()).toEqual(others.slice(1));
  await scenario.clock.advance(660);
  expect(eligible()).toEqual(others);
});

/** The first node, cordoned as by a roll, and a function that lifts this cordon. */
async function steered() {
  const scenario = await Runbooks.atWork({}, { id: "web", count: 3, stopTakesSeconds: 20 });
  const { ports } = await scenario.ports.worker("drain-client");
  const node = { nodeId: scenario.first, nomadNodeId: scenario.node().id };
  const terms = { nodePool: "default", at: scenario.clock.now() };
  scenario.cluster.nomad.writes.setEligibility(scenario.node(), false);
  await scenario.clock.advance(5);
  const lift = (now = scenario.clock.now()) => liftCordons([[node]], terms, ports, now);
  return { scenario, nodes: ports.nodes, lift };
}

it.each(["draining", "complete"])(
  "a node stays cordoned if an operator has begun a drain meanwhile, which is %s",
  async (status) => {
    const { scenario, lift } = await steered();
    const spec = { deadlineNanoseconds: 600e9, ignoreSystemJobs: false };
    scenario.cluster.nomad.writes.drain(scenario.node(), spec, { markEligible: false, meta: null });
    await scenario.clock.advance(status === "complete" ? 700 : 1);
    expect(scenario.node().lastDrain.status).toBe(status);
    expect(await lift()).toMatchObject({ left: [], drained: [scenario.first] });
    expect(scenario.node().eligible).toBe(false);
  },
);

it("a cordon is handed to a drain only when the node's record is not leased", async () => {
  const { scenario, nodes, lift } = await steered();
  await scenario.runToEnd("Cordon Nodes", { nodes: [scenario.first], for: "10m" });
  const lease = { owner: "another pass", until: plusSeconds(scenario.clock.now(), 60) };
  const { version } = await nodes.put({ ...(await nodes.get(scenario.first)), lease });
  await expect(lift()).rejects.toMatchObject({ message: expect.stringContaining(scenario.first) });
  expect((await scenario.record()).version).toBe(version);

  expect(await lift(lease.until)).toMatchObject({ left: [], drained: [] });
  expect((await scenario.record()).version).not.toBe(version);
  expect(scenario.node().eligible).toBe(false);
});

it("a roll that is over when it next looks makes the nodes that stay eligible", async () => {
  let lateSeconds = 0;
  const runPorts = (ports) => ({
    ...ports,
    ticks: { send: (message, seconds) => ports.ticks.send(message, seconds + lateSeconds) },
  });
  const { scenario, id } = await rolling(
    { settle: "10s" },
    { runPorts },
    { instances: 3, jobs: 1 },
  );
  const [, second, stays] = scenario.instances;
  // Otherwise the replacement takes so long that the roll looks once in between.
  scenario.cluster.aws.autoScaling.group(GROUP).launchesFirst = false;
  scenario.cluster.aws.autoScaling.protectInstances(GROUP, [stays]);
  await scenario.until(() => scenario.run(id)?.cordon?.isSet === true, 1_200);
  await scenario.until(() => scenario.run(id).nodes.at(-1).phase === "moving");
  lateSeconds = 200;
  expect(scenario.node(stays)?.eligible).toBe(false);
  await scenario.ended(id);
  expect(scenario.lifecycleState(second)).toBeUndefined();
  expect(scenario.said(id).join()).toContain("eligible again: the run ends");
  expect(scenario.node(stays)?.eligible).toBe(true);
});

it("lifts the cordon of a node that was drained just before it, if Nomad's clock is ahead", async () => {
  const { scenario, id } = await rolling({}, { aws: { nomadAheadSeconds: 100 } });
  await scenario.until(() => scenario.run(id)?.surge?.added[0]?.state === "healthy", 1_200);
  const last = scenario.instances.at(-1);
  scenario.cluster.aws.autoScaling.protectInstances(GROUP, [last]);
  const startedAt = scenario.cluster.nomad.state.now();
  const lastDrain = { status: "complete", startedAt, updatedAt: startedAt, meta: {} };
  scenario.cluster.nomad.state.updateNode(scenario.node(last), { lastDrain });
  await scenario.until(() => !scenario.node(last).eligible, 100);
  await scenario.until(() => !scenario.run(id)?.cordon, 1_200);
  expect(scenario.node(last).eligible).toBe(true);
});
