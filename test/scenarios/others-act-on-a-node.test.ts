// Operators and autoscalers act on Drover's nodes too. The file is that of `drover init`, with the mode act and healing.
import { describe, expect, it } from "vitest";
import { SWEEP_ITEM } from "../../core/contracts/stored/table.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { observedCluster, plainCluster, withHealing } from "../helpers/observed.ts";

const HOUR = 3_600;
const SHUTDOWN = { message: "shutting down" };

async function attach(instances: number, more = "") {
  const edit = (file: string) => withHealing(file).replace(/^ +heal:/m, `${more}$&`);
  const world = await observedCluster({ group: { instances, maxSize: 8 }, edit });
  const { aws, nomad, cluster, clock } = world;
  const node = (id) => nomad.node(cluster.nodeId(id));
  return {
    ...world,
    node,
    state: (id) => aws.ec2.find(id)?.state,
    restarted: () => aws.runCommand.list().map(({ instanceId }) => instanceId),
    mailsAbout: (id) => aws.mails.flatMap(({ text }) => (text.includes(id) ? text : [])),
    async drain(id, meta = null, seconds = 120) {
      const spec = { deadlineNanoseconds: 10e9, ignoreSystemJobs: false };
      nomad.writes.drain(node(id), spec, { markEligible: false, meta });
      await clock.advance(seconds);
    },
  };
}

describe("a node that an operator has drained", () => {
  it.each([false, true])(
    "stays without its agent, and another node is replaced (drain_on_shutdown: %s)",
    async (drainsItself) => {
      const world = await attach(5);
      const [theirs, broken] = world.instances;
      await world.drain(theirs);
      if (drainsItself) await world.drain(theirs, SHUTDOWN, 1);
      await world.cluster.killAgent(theirs, "nomad");
      await world.clock.advance(300);
      await world.cluster.breakAgent(broken, "nomad");
      await world.clock.advance(900);
      expect([world.state(theirs), world.state(broken)]).toEqual(["running", "terminated"]);
      expect([world.restarted(), world.history(theirs)]).toEqual([[broken], []]);

      world.nomad.writes.setEligibility(world.node(theirs), true);
      await world.clock.advance(300);
      expect(world.node(theirs).status).toBe("ready");
    },
  );

  it("ends a healing that has begun", async () => {
    const world = await attach(3);
    const [id] = world.instances;
    await world.cluster.breakAgent(id, "nomad");
    await world.clock.advance(300);
    await world.drain(id, null, 900);
    expect(world.history(id).at(-1)).toMatch(/^finished, cancelled: somebody else has drained/);
  });

  it("ends a replacement that healing has just requested", async () => {
    const world = await attach(3);
    const [id] = world.instances;
    world.nomad.setDiskUsed(world.cluster.nodeId(id), 100);
    await world.clock.until(() => world.history(id).join().includes("handed the node"), HOUR);
    await world.drain(id);
    expect([world.state(id), world.node(id)?.eligible]).toEqual(["running", false]);
  });

  it("gets the restart that a runbook asks for, and stays ineligible", async () => {
    const world = await attach(3);
    const [id] = world.instances;
    await world.drain(id);
    await world.cluster.killAgent(id, "nomad");
    await world.clock.advance(120);
    expect((await world.run("Restart Agents", { nodes: [id] })).finished.outcome).toBe("done");
    expect(world.node(id)).toMatchObject({ status: "ready", eligible: false });
  });

  it("delays no repair, and is named by a drain that waits for the budget", async () => {
    const world = await attach(5);
    const [theirs, full, other] = world.instances;
    await world.drain(theirs);
    world.nomad.setDiskUsed(world.cluster.nodeId(full), 100);
    await world.clock.until(() => world.state(full) === "terminated", HOUR);
    const { nodes } = await world.run("Drain Nodes", { nodes: [other] });
    expect(nodes[0].state).toBe(`the disruption budget of pool default is used up by ${theirs}`);
  });
});

it("after an hour, one mail names a drain or a cordon that is not Drover's, without an alarm", async () => {
  const world = await attach(6);
  const [drained, cordoned, requested, rolled] = world.instances;
  const run = await world.run("Cordon Nodes", { nodes: [requested], for: "1d" });
  const nodes = [{ nodeId: rolled, nomadNodeId: world.cluster.nodeId(rolled) }];
  world.table.put({ ...run, cordon: { at: run.askedAt, nodes, blockedJobs: [] } });
  for (const id of [cordoned, rolled]) world.nomad.writes.setEligibility(world.node(id), false);
  await world.drain(drained, null, HOUR - 120);
  expect(world.aws.mails).toEqual([]);
  await world.clock.advance(3 * HOUR);
  expect(world.mailsAbout(drained)).toEqual([expect.stringMatching(/drained the node.*system gc/)]);
  expect(world.mailsAbout(cordoned)).toEqual([expect.stringContaining("cordoned the node")]);
  expect([requested, rolled].flatMap(world.mailsAbout)).toEqual([]);
  expect(world.alarms()).toEqual([]);
});

it("a cordon by Nomad's plan rejection tracker is named, and the advised replacement works", async () => {
  const world = await attach(3);
  const [id] = world.instances;
  const message =
    "Node marked as ineligible for scheduling due to multiple plan rejections, refer to https://developer.hashicorp.com/nomad/s/port-plan-failure for more information";
  world.nomad.state.updateNode(world.node(id), { eligible: false }, message);
  await world.clock.advance(HOUR + 300);

  expect(world.mailsAbout(id)).toEqual([expect.stringContaining(`drover run replace-nodes ${id}`)]);
  expect(world.mailsAbout(id)[0]).toContain("Nomad cordoned the node");
  expect(world.mailsAbout(id)[0]).not.toContain("make the node eligible");
  const run = await world.run("Replace Nodes", { nodes: [id] }, 900);
  expect([run.finished.outcome, world.state(id)]).toEqual(["done", "terminated"]);
});

describe("a node is healed that was eligible until", () => {
  it("its own shutdown, although an operator had drained it earlier", async () => {
    const world = await attach(3);
    const [id] = world.instances;
    await world.drain(id);
    world.nomad.writes.drain(world.node(id), null, { markEligible: true, meta: null });
    await world.clock.advance(120);
    await world.drain(id, SHUTDOWN, 1);
    await world.cluster.killAgent(id, "nomad");
    await world.clock.advance(300);
    expect(world.restarted()).toEqual([id]);
  });

  it("Drover's restart made its unit drain it", async () => {
    const world = await attach(3);
    const [id] = world.instances;
    await world.cluster.breakAgent(id, "nomad");
    await world.clock.until(() => world.restarted().length > 0, 300);
    await world.drain(id, null, 90);
    // Otherwise the node would not count for the breaker.
    expect(world.table.get(SWEEP_ITEM).ineligible.nodes).toMatchObject([{ holder: "agent" }]);
    await world.clock.advance(810);
    expect(world.state(id)).toBe("terminated");
  });
});

describe("clients that are servers too", () => {
  function makeServers({ aws, nomad, instances }) {
    for (const [index, server] of nomad.servers.all.entries())
      Object.assign(server, { address: `${aws.ec2.get(instances[index]).privateIpAddress}:4647` });
  }
  async function small(more = "") {
    const world = await attach(3, more);
    makeServers(world);
    await world.clock.advance(120);
    return world;
  }
  const RUNNING = ["running", "running", "running"];

  it("are named by drover init", async () => {
    const world = await plainCluster();
    makeServers(world);
    expect((await world.init({}, "--yes")).stdout).toMatch(
      /also Nomad servers: i-.*never terminates/,
    );
  });

  it("are reported for a full disk, and for a dead agent that raft has forgotten", async () => {
    const world = await small();
    const { nomad, cluster, clock, instances } = world;
    nomad.setDiskUsed(cluster.nodeId(instances[1]), 100);
    await clock.advance(240);
    await cluster.breakAgent(instances[2], "nomad");
    nomad.servers.kill(nomad.servers.all[2].name);
    await clock.advance(1_800);
    expect(instances.map(world.state)).toEqual(RUNNING);
    for (const id of instances.slice(1)) {
      expect(world.mailsAbout(id)).toContainEqual(expect.stringContaining("also a Nomad server"));
      expect(world.node(id).lastDrain).toBeNull();
    }
  });

  it.each([
    ["Replace Nodes", ({ instances }) => ({ nodes: [instances[0]] })],
    ["Roll Group", () => ({ group: "clients", instances: "all" })],
    ["Empty Group", () => ({ group: "clients" })],
  ])("are skipped by %s before any drain or launch", async (runbook, detailOf) => {
    const world = await small();
    const { finished } = await world.run(runbook, detailOf(world), 60);
    expect(finished).toMatchObject({
      outcome: "incomplete",
      why: expect.stringContaining("by hand"),
    });
    for (const id of world.instances)
      expect(world.node(id)).toMatchObject({ eligible: true, lastDrain: null });
    expect(world.aws.autoScaling.group("clients").members.size).toBe(3);
  });

  it("are not asked to leave a group that shrinks", async () => {
    const world = await small("    capacity: { shrinkAfterSeconds: 900 }\n");
    world.nomad.registerJob({ id: "web", count: 0 });
    await world.clock.advance(HOUR);
    expect(world.instances.flatMap(world.history)).toEqual([]);
  });

  it("are drained at a hook", async () => {
    const { aws, clock, cluster, instances, state } = await small();
    aws.autoScaling.terminateInstance(instances[0], false);
    await clock.advance(300);
    expect([state(instances[0]), cluster.killed]).toEqual(["terminated", []]);
  });

  it("are drained before a retirement, and left to their owner", async () => {
    const { aws, clock, cluster, instances, state, mailsAbout } = await small();
    const [id] = instances;
    aws.ec2.schedule(id, { code: "instance-retirement", notBefore: addSeconds(clock.now(), HOUR) });
    await clock.advance(HOUR - 60);
    expect([state(id), cluster.running(id)]).toEqual(["running", []]);
    expect(mailsAbout(id)).toEqual([expect.stringContaining("by hand")]);
  });
});
