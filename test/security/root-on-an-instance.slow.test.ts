import { describe, expect, it } from "vitest";
import { DRAIN_META_KEY } from "../../core/contracts/names.ts";
import type { Ec2Instance } from "../../local/aws/ec2/instances.ts";
import type { NodeInput } from "../../local/nomad/state.ts";
import { HealWorld, startSettledSweeping } from "../helpers/launches.ts";
import { Scenario, type ScenarioOptions } from "../helpers/scenario.ts";

/**
 * The attacker is root on one instance of a pool. Its Nomad clients say of themselves what it likes: an introduction
 * token binds the name and the pool of a client only when it registers for the first time.
 */
const hostName = ({ privateDnsName }: Ec2Instance) => privateDnsName.split(".")[0] ?? "";

/** How honest clients are named. EC2 knows the addresses at which they run. */
const MODES: readonly [string, ScenarioOptions][] = [
  ["instance-id", {}],
  [
    "host-name",
    {
      config: { nodeNames: "host-name" },
      group: { client: (instance) => ({ instanceId: instance.id, name: hostName(instance) }) },
    },
  ],
  [
    "host-name, and the metadata was slow when the agents started",
    {
      config: { nodeNames: "host-name" },
      group: { client: (instance) => ({ name: hostName(instance) }) },
    },
  ],
];

/** What a client that is not on the instance says, ever more of it. */
const LIES: readonly [string, (victim: Ec2Instance, name: string) => NodeInput][] = [
  ["its instance id", ({ id }) => ({ instanceId: id, name: "ip-10-66-6-6" })],
  ["its instance id in the metadata", ({ id }) => ({ meta: { instance_id: id } })],
  ["its name, too", ({ id }, name) => ({ instanceId: id, name })],
  ["everything", ({ id, privateIpAddress: address }, name) => ({ instanceId: id, name, address })],
];

describe.each(MODES)("where clients are named by %s", (_, options) => {
  it.each(LIES)(
    "a client can't have another instance end undrained by claiming %s",
    async (_, lie) => {
      const scenario = await Scenario.atWork(options, {
        id: "shop",
        count: 6,
        stopTakesSeconds: 5,
      });
      const victim = scenario.cluster.aws.ec2.get(scenario.first);
      const { name = "" } = scenario.node() ?? {};
      const liar = scenario.cluster.nomad.addNode({ address: "10.66.6.6", ...lie(victim, name) });
      await scenario.clock.advance(5);
      expect(scenario.running()).not.toEqual([]);
      scenario.scaleIn();
      await scenario.until(() => scenario.letGoAt() !== undefined);
      // The clean-up would wait for it until the deadline.
      scenario.cluster.nomad.stopAgent(liar.id);
      expect(await scenario.finished()).toBe("drained");
      expect(scenario.cluster.killed).toEqual([]);
    },
  );
});

it("a client that Drover has drained can't have another instance replaced by claiming its id", async () => {
  const [, options] = MODES.at(-1) ?? [];
  const scenario = new Scenario(options);
  const sweeping = await startSettledSweeping(scenario);
  const { nomad } = scenario.cluster;
  const liar = nomad.addNode({ instanceId: scenario.first, name: "ip-10-66-6-6" });
  const spec = { deadlineNanoseconds: -1, ignoreSystemJobs: false };
  nomad.writes.drain(liar, spec, { markEligible: false, meta: { [DRAIN_META_KEY]: "before" } });
  await scenario.clock.advance(300);
  expect(liar.lastDrain?.status).toBe("complete");
  expect(sweeping.sent).toEqual([]);
  expect(scenario.node()?.eligible).toBe(true);
});

it("a client can't keep another instance from being healed by claiming to be its node", async () => {
  const world = new HealWorld({ restartHelps: false });
  const { nomad } = world.cluster;
  const introductionToken = nomad.introductions?.issue("", "default", 300) ?? "";
  nomad.addNode({ instanceId: world.first, name: world.first, introductionToken });
  await world.fallIll(world.first, "nomad");
  await world.replaced();
});

describe("more clients than one on the attacker's machine", () => {
  const COUNT = 30;

  /** Ten instances, and many clients beside that of the last one. */
  async function crowded(
    nameOf: (own: string, number: number) => string,
    options?: ScenarioOptions,
  ) {
    const world = new HealWorld({ restartHelps: false, ...options });
    const { nomad } = world.cluster;
    const own = world.instances.at(-1) ?? "";
    const introductionToken = nomad.introductions?.issue(own, "default", 300) ?? "";
    const ids = Array.from({ length: COUNT }, (_, number) => {
      const node = nomad.addNode({ name: own, introductionToken });
      // Nomad checks the name only once, so a client can change it later.
      nomad.state.updateNode(node, { name: nameOf(own, number) });
      return node.id;
    });
    await world.clock.advance(30);
    return { world, ids };
  }

  const newName = (_: string, number: number) => `client-${number}`;
  const NAMES: readonly [string, ...Parameters<typeof crowded>][] = [
    ["its own name", (own) => own],
    ["new names", newName],
    ["new names, where others are named by their hosts", newName, MODES[1]?.[1]],
  ];

  it.each(NAMES)("hide no outage from the breaker, under %s", async (_, ...crowd) => {
    const { world } = await crowded(...crowd);
    const dead = world.instances.slice(0, 4);
    for (const id of dead) world.stop(id, "nomad");
    await world.clock.advance(60);
    for (const id of dead) world.hint(id);
    await world.clock.advance(1_200);
    expect(world.members().toSorted()).toEqual(world.instances.toSorted());
    expect((await world.record())?.waiting?.detail).toMatch(
      /^4 of 10 nodes; the limit is 2; the breaker lets one node through/,
    );
  });

  it.each(NAMES)(
    "don't keep another node from being healed by disconnecting, under %s",
    async (_, ...crowd) => {
      const { world, ids } = await crowded(...crowd);
      for (const id of ids) world.cluster.nomad.stopAgent(id);
      world.stop(world.first, "nomad");
      await world.clock.advance(60);
      world.hint(world.first);
      await world.replaced();
    },
  );

  it("are drained with the instance", async () => {
    const { world, ids } = await crowded((own) => own);
    const own = world.instances.at(-1) ?? "";
    world.scaleIn(own);
    await world.until(() => world.letGoAt(own) !== undefined);
    for (const id of ids) {
      expect(world.cluster.nomad.node(id)?.eligible).toBe(false);
      world.cluster.nomad.stopAgent(id);
    }
    expect(await world.finished(own)).toBe("drained");
  });
});
