// Two groups share a node pool. Nomad packs services onto used nodes, so the trial has to cordon the sibling group too.
import { describe, expect, it } from "vitest";
import { CONTROL_ITEM } from "../../core/contracts/stored/table.ts";
import { callsToTry } from "../helpers/crash.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { askForRoll, PATCHED, publishImage } from "../helpers/image-trial.ts";
import { attachLoadBalancer, INGRESS } from "../helpers/load-balancer.ts";
import { NEW } from "../helpers/patching.ts";
import { startOn } from "../helpers/placement.ts";
import { besideSpot, SERVICE } from "../helpers/sibling-groups.ts";
import { CLIENTS, teamCluster } from "../helpers/team-cluster.ts";

const RUN = "ROLL-1";

async function ended({ clock, runs }, count = 1) {
  await clock.until(() => runs.length >= count, 2 * 3_600);
  await clock.advance(120);
  return runs[0];
}

const setSpotMode = (mode: string) => (world) =>
  world.table.put({
    ...CONTROL_ITEM,
    mode: "act",
    groups: { [world.pool("spot").name]: { mode } },
  });

function tagSpotForAutoscaler(world): void {
  world.pool("spot").tags.nomad_autoscaler = "true";
}

function rollSpot(world): void {
  world.setImage("spot", { bootSeconds: 240 });
  askForRoll(world, {}, "spot");
}

it("patching loses no old node to an image on which all services crash", async () => {
  const { world, old, spot, jobs } = await besideSpot({ pool: PATCHED });
  const { nomad, aws } = world;
  nomad.onChange(({ kind, node }) => {
    if (kind === "node" && aws.ec2.find(node.name)?.imageId === NEW && !nomad.faultOf(node.id))
      nomad.setFault(node.id, { how: "crash", afterSeconds: 60, jobs });
  });
  publishImage(world);
  await ended(world, 2);
  await world.clock.advance(180);

  const images = ["default", "spot"].map((name) => world.pool(name).launchTemplate.imageOf());
  expect(images).not.toContain(NEW);
  expect([world.serving(), world.serving("spot")]).toEqual([old, spot]);
});

outsideGate(() => {
  describe("a roll to a good image is silent, and launches one instance for each old node", () => {
    const deploy = ({ world }) => world.nomad.registerJob({ id: "app2", ...SERVICE, image: "v2" });
    const interrupt = ({ world, spot }) => world.aws.ec2.interruptSpot(spot[0]);

    it.each([
      ["on a quiet day", { moves: 2 }],
      ["if a service is deployed during the cordon", { during: deploy, moves: 3 }],
      ["if Spot takes a cordoned node", { during: interrupt, moves: 3 }],
      ["behind a load balancer", { hasBalancer: true, moves: 2 }],
      ["if one pull fails, of one service on each node", { fails: true, moves: 3 }],
      ["if one pull fails, of two services on each node", { fails: true, perNode: 2, moves: 6 }],
    ])("%s", async (_, { during, hasBalancer, fails, perNode, moves }) => {
      const story = await besideSpot({ perNode });
      const { world, old, jobs, cordonedSiblings } = story;
      const { nomad, clock } = world;
      if (hasBalancer) nomad.registerJob(INGRESS);
      await clock.advance(60);
      const balancers = (hasBalancer ? ["default", "spot"] : []).map((name) =>
        attachLoadBalancer(world, world.pool(name).name),
      );
      if (fails) story.failFirstPull();
      const members = new Set();
      nomad.onChange(() => {
        for (const id of world.pool().members.keys()) members.add(id);
      });
      askForRoll(world, {});
      await clock.until(() => cordonedSiblings().length > 0, 900);
      during?.(story);

      const { outcome, why } = await ended(world);
      expect([outcome, world.mails, cordonedSiblings()]).toEqual(["done", [], []]);
      expect(why).not.toContain("no service ran on a new node");
      expect(members.size).toBe(2 * old.length);
      expect(jobs.flatMap((id) => nomad.state.ofJob(`default/${id}`).slice(1))).toHaveLength(moves);
      expect(balancers.filter((each) => each.secondsWithoutIngress > 0)).toEqual([]);
    });
  });

  it("the trial has no result if its only service has failed, and has moved to the sibling", async () => {
    const { world, old, failFirstPull } = await besideSpot();
    world.nomad.stopJob("app1");
    failFirstPull();
    askForRoll(world, { settle: "5m" });
    const { outcome, why } = await ended(world);
    expect(outcome).toBe("stopped");
    expect(why).toContain("the trial has no result: app0 failed on a new node");
    expect(why).not.toMatch(/suspected image|launch template/);
    expect(world.serving()).toEqual(old);
  });

  it("the roll cordons no sibling after its trial", async () => {
    const { world, old, cordonedSiblings } = await besideSpot();
    askForRoll(world, { settle: "3m" });
    await world.clock.until(() => old.every((id) => !world.serving().includes(id)), 900);
    await world.clock.until(() => cordonedSiblings().length === 0, 120);
    await world.clock.until(() => cordonedSiblings().length > 0 || world.runs.length > 0, 1_800);
    expect(world.runs).toMatchObject([{ outcome: "done" }]);
  });

  it("the group's last outdated node moves its service to the new node", async () => {
    const { world } = await besideSpot({ pool: { minSize: 1 } });
    askForRoll(world, { settle: "3m" });
    await ended(world);
    expect(world.nomad.serving("app0").map(({ nodeName }) => nodeName)).toEqual(world.serving());
  });

  it.each([
    ["is in the mode observe", setSpotMode("observe")],
    ["has the Nomad autoscaler", tagSpotForAutoscaler],
    ["is being rolled", rollSpot],
  ])("the trial does not cordon a sibling that %s", async (_, prepare) => {
    const { world, old, cordonedSiblings } = await besideSpot();
    prepare(world);
    askForRoll(world, {});
    await world.clock.until(() => old.every((id) => !world.serving().includes(id)), 200);
    expect(cordonedSiblings()).toEqual([]);
  });

  it.each([
    ["are cordoned with the group's nodes", 3, 0],
    ["stay eligible, and the group keeps its own cordon", 200, 200],
  ])("the nodes of a sibling %s, if they are %i", async (_, desired, eligible) => {
    const { world, aws, nomad, clock, group, old, start } = await teamCluster({}, [
      CLIENTS,
      "workers",
    ]);
    aws.autoScaling.updateGroup("workers", { min: desired, max: desired, desired });
    await clock.advance(300);
    for (const [index, id] of old.entries())
      await startOn(world, id, { id: `shop${index}`, check: true, memoryMb: 1_500 });
    await clock.advance(60);
    const known = new Set(nomad.state.allocations.keys());
    const findMoved = () =>
      [...nomad.state.allocations.values()].find(
        ({ id, job }) => !known.has(id) && job.id.startsWith("shop"),
      );
    const nodeOf = (id: string) => nomad.node(world.nodeId(id));
    group.launchTemplate.latest += 1;
    start("Roll Group", { group: CLIENTS });
    await clock.until(() => old.some((id) => nodeOf(id).drain), 900);
    const workers = [...world.groupOf("workers").members.keys()];
    expect(workers.filter((id) => nodeOf(id).eligible)).toHaveLength(eligible);
    await clock.until(() => findMoved() !== undefined, 60);
    expect(old.map((id) => world.nodeId(id))).not.toContain(findMoved().nodeId);
  });
});

describe("no sibling stays cordoned", () => {
  it.each(
    gateRow([
      ["the sibling is paused", setSpotMode("pause")],
      ["Drover is paused", (world) => world.turn("pause")],
      ["the run is stopped", (world) => world.ask("Stop Run", { run: RUN })],
      ["the Nomad autoscaler tags the sibling", tagSpotForAutoscaler],
      ["a roll of the sibling begins", rollSpot],
    ]),
  )("if %s while a service moves", async (_, act) => {
    // The slow stop would keep the cordon for two minutes.
    const job = { stopTakesSeconds: 120, killTimeoutSeconds: 150 };
    const { world, spot, cordonedSiblings } = await besideSpot({ job });
    askForRoll(world, { id: RUN });
    await world.clock.until(() => cordonedSiblings().length === spot.length, 900);
    await world.clock.advance(10);
    act(world);
    await world.clock.advance(20);
    expect(cordonedSiblings()).toEqual([]);
  });

  outsideGate(() => {
    it("if a function dies after any change during the cordon", async () => {
      const play = async (call?: number): Promise<number> => {
        const { world, spot, cordonedSiblings } = await besideSpot();
        const { clock, crashes } = world;
        askForRoll(world, { settle: "2m" });
        await clock.until(() => world.serving().length === 3, 900);
        const first = crashes.calls;
        if (call) crashes.dieIn(call);
        await clock.until(() => cordonedSiblings().length > 0, 900);
        await clock.until(() => cordonedSiblings().length === 0, 300);
        const calls = crashes.calls - first;
        expect(await ended(world)).toMatchObject({ outcome: "done" });
        expect([crashes.deaths, world.serving("spot")]).toEqual([call ? 1 : 0, spot]);
        return calls;
      };
      for (const call of callsToTry(await play())) await play(call);
    });
  });
});

it.each([
  ["default", true],
  ["build", false],
])(
  "an attached group that the file binds to no node pool, with its nodes in %s, is cordoned: %s",
  async (nodePool, isCordoned) => {
    const { world, nomad, clock, group, run } = await teamCluster({}, [CLIENTS, "other"]);
    const others = [...world.groupOf("other").members.keys()].map((id) => world.nodeId(id));
    for (const id of others) nomad.state.updateNode(nomad.node(id), { nodePool });
    nomad.registerJob({ id: "web", count: 6, check: true, distinctHosts: true, nodePool: "all" });
    await clock.advance(300);
    let wasCordoned = false;
    nomad.onChange(({ kind, node }) => {
      wasCordoned ||= kind === "node" && others.includes(node.id) && !node.eligible;
    });
    group.launchTemplate.latest += 1;
    const { outcome } = await run("Roll Group", { group: CLIENTS }, 2 * 3_600);
    expect([outcome, wasCordoned]).toEqual(["done", isCordoned]);
  },
);
