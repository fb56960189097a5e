import { describe, expect, it } from "vitest";
import { NodeId } from "../../core/contracts/ids.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { Crash } from "../helpers/crash.ts";
import { outsideGate } from "../helpers/gate.ts";
import { HealWorld, Launches } from "../helpers/launches.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

const HOUR = 3_600;
const MINUTE = 60;

describe("the disruption budget of a pool", () => {
  it("counts nodes that Nomad does not list: four that are missing go one by one", async () => {
    const world = new HealWorld({
      restartHelps: false,
      instances: 20,
      budget: { pool: 1, zone: 1 },
    });
    const missing = world.instances.slice(0, 4);
    for (const id of missing) world.loseNode(id);
    for (const id of missing) world.hint(id);
    let mostHolders = 0;
    let fewestServing = 20;
    await world.until(() => {
      mostHolders = Math.max(mostHolders, world.ports.budget.holders("default").length);
      const inService = world.members().filter((id) => world.lifecycleState(id) === "InService");
      fewestServing = Math.min(fewestServing, inService.length);
      return !world.members().some((id) => missing.includes(id)) && world.serving().length === 20;
    }, 2 * HOUR);
    expect(mostHolders).toBe(1);
    expect(fewestServing).toBeGreaterThanOrEqual(19);
  });

  it.each([
    [
      "that is up waits for",
      (world, id) => world.cluster.nomad.setDiskUsed(world.cluster.nodeId(id), 99),
      true,
    ],
    ["that is down does not wait for", (world, id) => world.kill(id, "nomad"), false],
  ])("the repair of a node %s an instance without a Nomad node", async (_, fail, stays) => {
    const world = new HealWorld({ restartHelps: false, budget: { pool: 1, zone: 1 } });
    const [broken, missing] = world.instances;
    world.loseNode(missing);
    await fail(world, broken);
    world.hint(broken);
    await world.clock.advance(HOUR);
    expect(world.members().includes(broken)).toBe(stays);
  });

  it.each(["replace", "cordon"] as const)(
    "limits how many nodes are cordoned (%s), even when no replacement joins",
    async (rebalance) => {
      const scenario = await Launches.atWork({
        image: { failure: (number) => (number > 10 ? { kind: "no-nomad" } : undefined) },
        group: { instances: 10, template: { spot: true } },
        policies: { events: { rebalance }, budget: { pool: 2, zone: "100%" } },
      });
      let fewest = 10;
      scenario.cluster.nomad.onChange(() => {
        const eligible = scenario.instances.filter((id) => scenario.node(id)?.eligible);
        fewest = Math.min(fewest, eligible.length);
      });
      const recommended = scenario.instances.slice(0, 3);
      for (const id of recommended) scenario.cluster.aws.ec2.recommendRebalance(id);
      for (const id of recommended) await scenario.finished(id, 12 * HOUR);
      expect(fewest).toBe(8);
    },
  );

  outsideGate(() => {
    it("counts both a replacement that is not in service yet and a node that is still draining", async () => {
      const scenario = await Launches.atWork({
        image: { bootSeconds: 300 },
        group: { launchesFirst: false, instances: 10, template: { spot: true } },
        policies: {
          events: { rebalance: "replace" },
          budget: { pool: 2, zone: "100%" },
          drain: { timeoutSeconds: 3_000 },
        },
      });
      const { nomad, aws } = scenario.cluster;
      nomad.registerJob({ id: "slow", type: "batch", count: 9, runsSeconds: 4_000 });
      await scenario.clock.advance(5);
      const busy = scenario.hostsOf("slow");
      const idle = scenario.instances.find((id) => !busy.includes(id)) ?? "";
      const [slow = "", third = ""] = busy;
      aws.ec2.recommendRebalance(idle);
      await scenario.clock.advance(20);
      aws.ec2.recommendRebalance(slow);
      expect(await scenario.finished(idle)).toBe("drained");
      aws.ec2.recommendRebalance(third);
      await scenario.clock.advance(MINUTE);
      expect(scenario.members().map((id) => scenario.lifecycleState(id))).toContain("Pending:Wait");
      expect(scenario.node(slow)?.drain).not.toBeNull();
      expect(scenario.node(third)).toMatchObject({ drain: null });
      expect((await scenario.record(third))?.waiting).toMatchObject({
        why: expect.stringMatching(/^the disruption budget of pool default is used up by i-/),
        detail: "2 of 9 nodes are unavailable, and at most 2 may be",
      });
      await scenario.until(() => scenario.node(third)?.drain !== null, HOUR);
      expect(scenario.members().map((id) => scenario.lifecycleState(id))).not.toContain(
        "Pending:Wait",
      );
    });

    it("counts a node as there whose agent was started without EC2's metadata", async () => {
      const scenario = await Launches.atWork({
        group: { instances: 8, template: { spot: true } },
        policies: { events: { rebalance: "replace" } },
      });
      const { ec2 } = scenario.cluster.aws;
      const [renamed = "", other = ""] = scenario.instances;
      const { privateDnsName } = ec2.get(renamed);
      const name = `${privateDnsName.split(".")[0]}.corp.example.com`;
      const node = scenario.node(renamed);
      if (!node) throw new Error(`${renamed} has no node`);
      scenario.cluster.nomad.state.updateNode(node, { name, attributes: {}, meta: {} });
      ec2.recommendRebalance(other);
      expect(await scenario.finished(other)).toBe("drained");
    });

    it("counts a replacement in the zone in which it launches", async () => {
      const scenario = await Launches.atWork({
        image: { bootSeconds: 300 },
        group: {
          launchesFirst: false,
          instances: 9,
          zones: ["a", "b", "c"],
          template: { spot: true },
        },
        policies: { events: { rebalance: "replace" }, budget: { pool: "100%", zone: 1 } },
      });
      const { ec2 } = scenario.cluster.aws;
      ec2.recommendRebalance(scenario.first);
      expect(await scenario.finished()).toBe("drained");
      const successor = scenario.members().find((id) => !scenario.instances.includes(id)) ?? "";
      const { zone } = ec2.get(successor);
      const others = scenario.instances.slice(1);
      const second = others.find((id) => ec2.get(id).zone === zone) ?? "";
      const elsewhere = others.find((id) => ec2.get(id).zone !== zone) ?? "";
      for (const id of [second, elsewhere]) ec2.recommendRebalance(id);
      expect(await scenario.finished(elsewhere, 300)).toBe("drained");
      expect((await scenario.record(second))?.waiting?.why).toContain(
        `the disruption budget of zone ${zone} is used up by `,
      );
      await scenario.until(() => scenario.node(second)?.drain !== null, HOUR);
      expect(scenario.lifecycleState(successor)).toBe("InService");
    });
  });
});

outsideGate(() => {
  it("a slot is left to others while something stands in the way, also by a pass that dies of it", async () => {
    let isDrainRefused = true;
    let deaths = 1;
    const scenario = new Scenario({
      group: { instances: 6, template: { spot: true } },
      policies: { events: { rebalance: "drain" }, budget: { pool: 1 } },
      ports: (ports) => ({
        ...ports,
        nomad: {
          ...ports.nomad,
          drain: async (...args) => {
            if (isDrainRefused) throw new PortError("nomad", "unavailable", "no answer");
            return ports.nomad.drain(...args);
          },
        },
        budget: {
          ...ports.budget,
          release: async (...args) => {
            await ports.budget.release(...args);
            if (deaths-- > 0) throw new Crash();
          },
        },
      }),
    });
    await scenario.startWork();
    const { autoScaling, ec2 } = scenario.cluster.aws;
    const [first = "", second = ""] = scenario.instances;
    const holders = () => scenario.ports.budget.holders("default").map(({ nodeId }) => nodeId);
    ec2.recommendRebalance(first);
    await scenario.until(() => holders().includes(NodeId.parse(first)), MINUTE);
    autoScaling.protectInstances(GROUP, [first]);
    // What is known of a group is so old at the most.
    await scenario.clock.advance(15);
    isDrainRefused = false;
    // That a pass has died shows when its message is visible again.
    await scenario.until(() => holders().length === 0, 10 * MINUTE);
    expect(scenario.node(first)).toMatchObject({ eligible: true, drain: null });
    ec2.recommendRebalance(second);
    await scenario.until(() => scenario.node(second)?.drain !== null, MINUTE);
    expect(holders()).toEqual([second]);
    autoScaling.protectInstances(GROUP, [first], false);
    expect(await scenario.finished(second)).toBe("drained");
    // By its policy the drained one stays, and stays away: there is no slot for another.
    expect(await scenario.finished(first)).toBe("held-off");
  });

  it("a node that was handed over with its slot leaves it while something stands in the way", async () => {
    const world = new HealWorld({ restartHelps: false, budget: { pool: 1 } });
    await world.fallIll(world.first, "nomad");
    const { autoScaling } = world.cluster.aws;
    await world.until(() => world.outcomes("heal-node").length > 0, HOUR);
    expect(world.ports.budget.holders("default")).toHaveLength(1);
    autoScaling.protectInstances(GROUP, [world.first]);
    await world.clock.advance(MINUTE);
    expect((await world.record())?.waiting?.why).toContain("protected from scale-in");
    expect(world.ports.budget.holders("default")).toEqual([]);
    autoScaling.protectInstances(GROUP, [world.first], false);
    await world.replaced();
    expect(await world.finished()).toBe("drained");
    expect(world.ports.budget.holders("default")).toEqual([]);
  });

  it("refuses those that wait for a slot by what was seen a moment ago", async () => {
    let listed = 0;
    const scenario = new Scenario({
      group: { instances: 30, template: { spot: true } },
      policies: {
        events: { rebalance: "replace" },
        drain: { timeoutSeconds: 3_000 },
        budget: { pool: "10%" },
      },
      ports: ({ nomad, ...ports }) => {
        const pool: typeof nomad.pool = (...args) => {
          listed++;
          return nomad.pool(...args);
        };
        return { ...ports, nomad: { ...nomad, pool } };
      },
    });
    await scenario.startWork({ id: "slow", type: "batch", count: 30, runsSeconds: 4_000 });
    for (const id of scenario.instances.slice(0, 20)) {
      scenario.cluster.aws.ec2.recommendRebalance(id);
    }
    await scenario.clock.advance(2 * MINUTE);
    expect(scenario.instances.filter((id) => scenario.node(id)?.drain)).toHaveLength(3);
    listed = 0;
    await scenario.clock.advance(MINUTE);
    expect(listed).toBe(0);
  });
});
