import { describe, expect, it } from "vitest";
import { replayEntry } from "../../core/contracts/events/replay.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { plusSeconds } from "../../local/clock.ts";
import { expectDrained, expectQueuesEmpty } from "../helpers/expect-drained.ts";
import { startSweeping } from "../helpers/launches.ts";
import { GROUP, Scenario, type ScenarioOptions } from "../helpers/scenario.ts";

const SPOT: ScenarioOptions = { group: { template: { spot: true }, hooks: [] } };

const running = (options: ScenarioOptions = {}) => Scenario.atWork({ ...SPOT, ...options });

describe("a Spot instance that EC2 takes back", () => {
  it("is empty before the two minutes are over, without any hook", async () => {
    const scenario = await running();
    scenario.cluster.aws.ec2.interruptSpot(scenario.first);

    expect(await scenario.finished()).toBe("drained");
    const letGoAt = scenario.letGoAt()?.getTime() ?? 0;
    expect(scenario.lastStopAt()?.getTime()).toBeLessThan(letGoAt - 60_000);
    expect(scenario.cluster.killed).toEqual([]);
    expect(scenario.node()).toBeUndefined();
    await scenario.clock.advance(60);
    expectQueuesEmpty(scenario);
  });

  it("has its drain end before EC2 pulls the plug, kill timeouts and all", async () => {
    const scenario = await running({ drain: { maxKillTimeoutSeconds: 600 } });
    const { nomad } = scenario.cluster;
    nomad.registerJob({ id: "slow", type: "system", stopTakesSeconds: 70, killTimeoutSeconds: 80 });
    await scenario.clock.advance(20);
    const warnedAt = scenario.clock.now().getTime();
    scenario.cluster.aws.ec2.interruptSpot(scenario.first);
    await scenario.finished();

    const [end] = scenario.drainEnds();
    expect(end?.getTime()).toBeLessThanOrEqual(warnedAt + 62_000);
    expect(scenario.drainEnds()).toHaveLength(1);
  });

  it("is drained just the same when it is only stopped", async () => {
    const scenario = await running();
    scenario.cluster.aws.ec2.interruptSpot(scenario.first, "stop");
    const warnedAt = scenario.clock.now();
    await scenario.until(() => scenario.cluster.aws.ec2.get(scenario.first).state === "stopped");
    expect(scenario.cluster.killed).toEqual([]);
    const { emptyAt = expect.fail() } = (await scenario.record())?.progress ?? {};
    expect(emptyAt > warnedAt && emptyAt <= scenario.clock.now()).toBe(true);
  });

  it("gets its hook completed, too, when its group has one", async () => {
    const scenario = await Scenario.atWork({ group: { template: { spot: true } } });
    scenario.cluster.aws.ec2.interruptSpot(scenario.first);
    await scenario.until(() => scenario.lifecycleState() === "Terminating:Wait");
    const hookBeganAt = scenario.clock.now();
    await scenario.until(() => scenario.lifecycleState() === undefined);
    // EC2 had taken it before: there is nothing to wait for.
    expect(scenario.clock.now().getTime() - hookBeganAt.getTime()).toBeLessThan(30_000);
    await scenario.clock.advance(600);
    expect(scenario.cluster.killed).toEqual([]);
    expect(scenario.witness.completions.map(({ hook }) => hook)).toEqual(["drover-terminate"]);
    expect((await scenario.record())?.finished?.outcome).toBe("drained");
    expect(scenario.metric(METRICS.deadlinePassed)).toBe(0);
    expectQueuesEmpty(scenario);
  });
});

describe("a warning that nothing comes of", () => {
  it("drains nothing when it is replayed after its two minutes", async () => {
    const scenario = await running();
    scenario.cluster.aws.eventBridge.delivery = () => [400];
    scenario.cluster.aws.eventBridge.emit(warning(scenario.first));
    await scenario.clock.advance(600);
    expect((await scenario.record())?.finished?.outcome).toBe("cancelled");
    expect(scenario.node()?.eligible).toBe(true);
  });

  it.each(["Spot", "Capacity Reservation"])(
    "(%s) gives a drained node work again that EC2 does not take",
    async (kind) => {
      const template = { spot: kind === "Spot", reserved: kind !== "Spot" };
      const scenario = await running({ group: { template, hooks: [] } });
      const sweeping = startSweeping(scenario);
      const endsAt = plusSeconds(scenario.clock.now(), 600).toISOString();
      scenario.cluster.aws.eventBridge.emit(warning(scenario.first, kind, endsAt));
      expect(await scenario.finished(scenario.first, 1_800)).toBe("cancelled");

      expect(scenario.node()).toMatchObject({ eligible: true, lastDrain: { status: "complete" } });
      await scenario.clock.advance(3_600);
      expect(scenario.lifecycleState()).toBe("InService");
      expect(sweeping.sent).toEqual([]);
      expect(scenario.cluster.killed).toEqual([]);
    },
  );

  it.each(["Spot", "Capacity Reservation"])(
    "(%s) does not shorten the drain of an instance that ends anyway, when it is replayed",
    async (kind) => {
      const work = { id: "report", type: "batch", count: 3, runsSeconds: 200 } as const;
      const scenario = await Scenario.atWork({ group: { template: { spot: true } } }, work);
      await scenario.scaleInAndBegin();
      const { clock, cluster, config } = scenario;
      const endsAt = plusSeconds(clock.now(), 120).toISOString();
      const { source, detailType, detail } = warning(scenario.first, kind, endsAt);
      const event = {
        id: "10000000-0000-4000-8000-000000000001",
        account: config.account,
        region: config.region,
        time: clock.now().toISOString(),
        source,
        "detail-type": detailType,
        detail,
      };
      cluster.aws.eventBridge.putEvents([replayEntry(event, "drover")]);
      await expectDrained(scenario);
      expect(scenario.drainEnds()).toHaveLength(1);
      expect(await scenario.history()).toContainEqual(expect.stringContaining("no longer applies"));
    },
  );

  it("leaves no record of an instance that is none of Drover's", async () => {
    const scenario = await running();
    const { id } = scenario.cluster.aws.ec2.run({ spot: true });
    await scenario.clock.advance(10);
    scenario.cluster.aws.ec2.interruptSpot(id);
    await scenario.clock.advance(300);
    expect(await scenario.nodes.get(InstanceId.parse(id))).toBeUndefined();
    expect(scenario.metric(METRICS.notOurs)).toBeGreaterThan(0);
  });
});

it("has a drained node replaced that is still in service, where that is the policy", async () => {
  const events = { rebalance: "drain", leftOver: "replace" } as const;
  const scenario = await running({ policies: { events } });
  startSweeping(scenario);
  scenario.cluster.aws.ec2.recommendRebalance(scenario.first);
  await scenario.until(() => scenario.lifecycleState() === undefined, 3_600);
  expect(scenario.cluster.aws.autoScaling.group(GROUP).members.size).toBe(3);
  expect(scenario.cluster.killed).toEqual([]);
});

function warning(id: string, kind = "Spot", endsAt = "") {
  const detail = { "instance-id": id, "instance-action": "terminate" };
  return {
    source: "aws.ec2",
    detailType: `EC2 ${kind} Instance Interruption Warning`,
    detail: { ...detail, ...(endsAt && { "instance-termination-time": endsAt }) },
  };
}

it.each([
  ["ignore", "ignored", { eligible: true, drain: null }],
  ["cordon", "cordoned", { eligible: false, drain: null }],
  ["drain", "drained", { eligible: false, lastDrain: { status: "complete" } }],
] as const)("by policy has %s on a rebalance recommendation", async (rebalance, outcome, node) => {
  const scenario = await Scenario.atWork({
    group: { template: { spot: true } },
    policies: { events: { rebalance } },
  });
  scenario.cluster.aws.ec2.recommendRebalance(scenario.first);
  expect(await scenario.finished()).toBe(outcome);
  expect(scenario.node()).toMatchObject(node);
  expect(scenario.running().length > 0).toBe(rebalance !== "drain");
  expect(scenario.lifecycleState()).toBe("InService");
});

it("is no clean drain if the instance and its node are gone before Drover may look again", async () => {
  const scenario = await Scenario.atWork(
    { group: { template: { spot: true } } },
    { id: "report", type: "batch", count: 3, runsSeconds: 7_200 },
  );
  scenario.cluster.aws.ec2.interruptSpot(scenario.first);
  await scenario.until(() => scenario.node()?.drain !== null);
  scenario.control.turn("observe");
  await scenario.clock.advance(300);
  scenario.cluster.nomad.purge(scenario.node() ?? expect.fail());
  scenario.control.turn("act");

  expect(await scenario.finished()).toBe("cut-short");
});
