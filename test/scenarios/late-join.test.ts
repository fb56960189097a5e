import { describe, expect, it } from "vitest";
import { HealPolicy, JoinPolicy } from "../../core/contracts/config/groups.ts";
import { METRICS } from "../../core/contracts/names.ts";
import {
  HealWorld,
  LAUNCH_HOOK,
  Launches,
  type LaunchOptions,
  startSweeping,
  TERMINATE_HOOK,
} from "../helpers/launches.ts";
import { ask, startRunbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

const HOUR = 3_600;
const HEAL = HealPolicy.parse({});
const JOIN = JoinPolicy.parse({});
/** A few sweeps. */
const MARGIN = 300;

/** Instances that join by themselves: the hook only checks them and gives them work. */
const WITHOUT_INTRODUCTION: LaunchOptions = {
  image: { introductionPath: false, consul: false },
  aws: { clientIntroduction: { enforcement: "none" } },
  config: { introduction: undefined, consul: undefined, vault: undefined },
};

/** The instances in service whose node gets work. */
function working(world: Launches): string[] {
  const nodes = [...world.cluster.nomad.state.nodes.values()];
  const able = new Set(
    nodes.flatMap((each) => (each.status === "ready" && each.eligible ? each.name : [])),
  );
  return world.members().filter((id) => world.lifecycleState(id) === "InService" && able.has(id));
}

// CDK and Terraform create hooks after their group: aws/aws-cdk#16356, hashicorp/terraform#5619.
describe("the first instances of a group, whose hooks are younger than they are, join", () => {
  it.each<[string, number, LaunchOptions]>([
    ["in a new cluster", 0, {}],
    ["beside as many that work", 5, {}],
    ["in a new cluster without introductions", 0, WITHOUT_INTRODUCTION],
    ["beside as many that work without introductions", 5, WITHOUT_INTRODUCTION],
  ])("%s", async (_, before, options) => {
    const world = new Launches({ ...options, group: { instances: before }, hooks: [] });
    const sweeping = startSweeping(world);
    await world.clock.advance(600);
    world.launch(5);
    await world.clock.advance(10);
    for (const hook of [LAUNCH_HOOK, TERMINATE_HOOK]) {
      world.cluster.aws.autoScaling.putHook(GROUP, hook);
    }
    const all = world.members();
    await world.until(() => working(world).length === all.length, 300);
    await world.clock.advance(HEAL.softToleranceSeconds + MARGIN);
    expect(working(world)).toEqual(all);
    const outcomes = world.ports.told.map(({ outcome }) => outcome);
    expect(outcomes).toEqual(Array(5).fill("joined"));
    expect(world.metric(METRICS.healBreakerOpen)).toBe(0);
    expect(sweeping.metric(METRICS.sweepBlind)).toBeLessThan(3);
  });
});

/** A hook that ends by itself soon after Drover was paused, and lets the instance in. */
const SHORT_HOOK = {
  ...LAUNCH_HOOK,
  heartbeatTimeoutSeconds: 30,
  defaultResult: "CONTINUE",
} as const;

describe.each(["observe", "pause"] as const)(
  "instances launched in the mode %s join later",
  (mode) => {
    it.each<[string, LaunchOptions]>([
      ["with introductions", {}],
      ["without introductions", WITHOUT_INTRODUCTION],
    ])("%s", async (_, options) => {
      const world = new Launches({ ...options, hooks: [SHORT_HOOK, TERMINATE_HOOK] });
      startSweeping(world);
      world.control.turn(mode);
      const launched = world.launch(2);
      // Drover counts on the hook until its cap of 100 heartbeats. Then the time to join passes once more.
      const cap = 100 * SHORT_HOOK.heartbeatTimeoutSeconds;
      await world.clock.advance(cap + JOIN.timeoutSeconds + MARGIN);
      for (const id of launched) expect(world.lifecycleState(id)).toBe("InService");
      expect(working(world)).toEqual(world.instances);
      world.control.turn("act");
      await world.until(() => working(world).length === 3, 600);
    });
  },
);

it("one that does not come up even then is replaced", async () => {
  const failure = (number: number) =>
    number === 4 ? ({ kind: "never-boots" } as const) : undefined;
  const world = new HealWorld({ instances: 3, hooks: [TERMINATE_HOOK], image: { failure } });
  startSweeping(world);
  const id = world.launchOne();
  await world.clock.advance(60);
  world.cluster.aws.autoScaling.putHook(GROUP, LAUNCH_HOOK);
  await world.until(() => !world.members().includes(id), 4 * HOUR);
  await world.until(() => working(world).length === 4, HOUR);
});

it.each([
  [300, "not-pending"],
  [1_500, "let-in-unproven"],
])(
  "a node that comes up after %i s with credentials of its own keeps its work",
  async (bootSeconds, outcome) => {
    const world = new Launches({
      hooks: [TERMINATE_HOOK],
      image: { introductionPath: false, defaultIneligible: false, bootSeconds },
      aws: { clientIntroduction: { enforcement: "none" } },
    });
    startSweeping(world);
    const id = world.launchOne();
    await world.clock.advance(10);
    world.cluster.aws.autoScaling.putHook(GROUP, LAUNCH_HOOK);
    await world.clock.advance(HOUR);
    expect(world.traces(id)).toContain("a Consul token");
    expect(working(world)).toContain(id);
    expect(await world.finished(id)).toBe(outcome);
  },
);

it("a client that loses its state and registers as a new, ineligible node is made eligible each time", async () => {
  const world = new Launches({ aws: { clientIntroduction: { enforcement: "none" } } });
  const id = world.launchOne();
  await world.finished(id);
  const { nomad } = world.cluster;
  let node = nomad.state.nodes.get(world.cluster.nodeId(id)) ?? expect.fail();
  startSweeping(world);
  for (let times = 0; times < 2; times++) {
    nomad.stopAgent(node.id);
    node = nomad.addNode({
      instanceId: id,
      name: id,
      address: node.address,
      defaultIneligible: true,
    });
    await world.until(() => nomad.node(node.id)?.eligible === true, 600);
  }
});

it("a node that has registered again as ineligible joins after a drain on request that came first", async () => {
  const world = new Launches({ aws: { clientIntroduction: { enforcement: "none" } } });
  const id = world.launchOne();
  await world.finished(id);
  const { nomad } = world.cluster;
  const former = nomad.state.nodes.get(world.cluster.nodeId(id)) ?? expect.fail();
  nomad.stopAgent(former.id);
  const { address } = former;
  const node = nomad.addNode({ instanceId: id, name: id, address, defaultIneligible: true });
  startRunbooks(world);
  await world.clock.advance(60);
  ask(world, "Drain Nodes", { nodes: [id], for: "10m" });
  await world.until(() => node.lastDrain !== null, 120);
  startSweeping(world);
  await world.clock.advance(540);
  expect(node.eligible).toBe(false);
  await world.until(() => node.eligible, MARGIN);
});

it("a node that an operator has made ineligible gets no work", async () => {
  const world = await Launches.atWork();
  const node = world.node() ?? expect.fail();
  world.cluster.nomad.writes.setEligibility(node, false);
  const sweeping = startSweeping(world);
  await world.clock.advance(HOUR);
  expect(world.node()?.eligible).toBe(false);
  expect(sweeping.sent).toEqual([]);
});

it.each([5, 2])(
  "two of %i nodes that Nomad has lost are an outage, also beside as many other clients: none is replaced",
  async (instances) => {
    const aws = { clientIntroduction: { enforcement: "none" } } as const;
    const world = new HealWorld({ instances, restartHelps: false, aws });
    for (let n = 0; n < instances; n++)
      world.cluster.nomad.addNode({ instanceId: `i-0fffffff${n}`, name: `worker-${n}` });
    for (const id of world.instances.slice(0, 2)) world.loseNode(id);
    startSweeping(world);
    // They get their time to join first.
    await world.until(async () => (await world.record())?.flow === "heal-node", 2 * HOUR);
    await world.clock.advance(HEAL.verifySeconds + HEAL.toleranceSeconds + MARGIN);
    expect(world.members()).toEqual(world.instances);
    expect(world.metric(METRICS.healReplaced)).toBe(0);
  },
);
