import { describe, expect, it } from "vitest";
import type { ScheduledEvent } from "../../core/cluster/ports/aws.ts";
import { EventsPolicy } from "../../core/contracts/config/groups.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { plusSeconds } from "../../local/clock.ts";
import { expectQueuesEmpty } from "../helpers/expect-drained.ts";
import { Launches } from "../helpers/launches.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

it("cleans up after an instance that is terminated by hand in a group without a lifecycle hook", async () => {
  const scenario = await Scenario.atWork({ group: { hooks: [] } });
  scenario.cluster.aws.ec2.terminate(scenario.first);
  await scenario.finished();
  await scenario.clock.advance(300);
  expect(scenario.node()).toBeUndefined();
  expect(scenario.cluster.nomad.state.nodes.size).toBe(2);
  expectQueuesEmpty(scenario);
});

it("ends an instance that its group retains once it is empty, by policy", async () => {
  const scenario = await Scenario.atWork({
    policies: { events: { retained: "terminate" } },
    group: { retainOnAbandon: true },
  });
  // Nobody hears of the hook, and it ends by itself.
  scenario.cluster.aws.eventBridge.delivery = () => [900];
  scenario.scaleIn();
  expect(await scenario.finished(undefined, 3_600)).toBe("drained");
  expect(scenario.cluster.killed).toEqual([]);
  expect(scenario.lifecycleState()).toBeUndefined();
  expect(scenario.node()).toBeUndefined();
});

const DAY = 86_400;
/** Longer than voluntary work may be held off. */
const AHEAD_SECONDS = EventsPolicy.parse({}).patienceSeconds + 1_800;

/** The first instance is to be retired in some hours, and no window opens before that. */
async function retiring() {
  const windows = [{ days: ["wed" as const], from: "02:00", to: "04:00" }];
  const scenario = await Scenario.atWork({ policies: { events: { health: { windows } } } });
  const notBefore = plusSeconds(scenario.clock.now(), AHEAD_SECONDS);
  scenario.cluster.aws.ec2.schedule(scenario.first, { code: "instance-retirement", notBefore });
  return { scenario, notBefore };
}

describe("a retirement that AWS Health announces", () => {
  it("is done just in time when no window comes before it", async () => {
    const { scenario, notBefore } = await retiring();
    await scenario.until(() => scenario.running().length === 0, 2 * DAY);
    const left = notBefore.getTime() - scenario.clock.now().getTime();
    expect(left).toBeGreaterThan(600_000);
    expect(left).toBeLessThanOrEqual(900_000);
    await scenario.finished();
    expect(scenario.cluster.killed).toEqual([]);
  });

  it("is put off with its schedule, and called off with it", async () => {
    const { scenario } = await retiring();
    await scenario.clock.advance(600);
    const later = plusSeconds(scenario.clock.now(), 3 * DAY);
    scenario.cluster.aws.ec2.scheduled.reschedule(scenario.first, later);
    await scenario.clock.advance(AHEAD_SECONDS);
    expect(scenario.node()?.eligible).toBe(true);
    expect((await scenario.record())?.deadlineAt).toEqual(later);

    scenario.cluster.aws.ec2.scheduled.end(scenario.first, "Canceled");
    await scenario.clock.advance(1_000);
    expect((await scenario.record())?.finished?.outcome).toBe("cancelled");
    expect(scenario.node()?.eligible).toBe(true);
    expect(scenario.running().length).toBeGreaterThan(0);
  });

  it("of several instances is one work each, one after another by the budget", async () => {
    const scenario = await Launches.atWork({
      group: { instances: 6 },
      policies: { budget: { pool: 1 } },
    });
    const { ec2 } = scenario.cluster.aws;
    const affected = scenario.instances.slice(0, 3);
    const notBefore = plusSeconds(scenario.clock.now(), 10 * DAY);
    ec2.scheduleAll(affected, { code: "instance-retirement", notBefore });
    const atOnce: number[] = [];
    const draining = () => affected.filter((id) => scenario.node(id)?.drain).length;
    scenario.cluster.nomad.onChange(() => atOnce.push(draining()));
    for (const id of affected) await scenario.finished(id, DAY);
    expect(Math.max(...atOnce)).toBe(1);
    expect(scenario.cluster.killed).toEqual([]);
    expectQueuesEmpty(scenario);
  });

  it("that names no instance is reported as a finding, and starts no operation", async () => {
    const scenario = await Scenario.atWork();
    scenario.cluster.aws.health.announce({
      code: "AWS_EC2_INSTANCE_RETIREMENT_SCHEDULED",
      startsAt: plusSeconds(scenario.clock.now(), DAY),
      entities: [],
    });
    await scenario.clock.advance(60);
    expect(scenario.metric(METRICS.healthWithoutInstances)).toBe(1);
    expect(scenario.ports.findings.map(({ finding }) => finding)).toEqual([
      "health-event-without-instances",
    ]);
    expect(scenario.nodes.all()).toEqual([]);
    expectQueuesEmpty(scenario);
  });

  it.each([
    [
      "a dedicated host",
      { code: "AWS_EC2_DEDICATED_HOST_RETIREMENT_SCHEDULED", entities: ["h-0a"] },
    ],
    ["a host not named yet", { code: "AWS_EC2_DEDICATED_HOST_RETIREMENT_SCHEDULED", entities: [] }],
    ["a volume", { code: "AWS_EC2_INSTANCE_STORE_MAINTENANCE_SCHEDULED", entities: ["vol-0a"] }],
    ["the account", { code: "AWS_EC2_API_CHANGE_SCHEDULED", entities: ["111111111111"] }],
    [
      "an instance, and is over",
      { code: "AWS_EC2_INSTANCE_STOP_SCHEDULED", entities: [], statusCode: "closed" as const },
    ],
  ])("about %s alarms nobody", async (_, news) => {
    const scenario = await Scenario.atWork();
    const startsAt = plusSeconds(scenario.clock.now(), DAY);
    scenario.cluster.aws.health.announce({ startsAt, ...news });
    await scenario.clock.advance(60);
    expect(scenario.metric(METRICS.healthWithoutInstances)).toBe(0);
    expect(scenario.ports.findings).toEqual([]);
    expectQueuesEmpty(scenario);
  });
});

const KILL_TIMEOUT_SECONDS = 60;

/** EC2 says that the first instance's change begins, or has begun, so many seconds from now. */
async function scheduled(startsInSeconds: number, patienceSeconds = 21_600) {
  let listed: ScheduledEvent[] = [];
  const scenario = new Scenario({
    policies: { events: { patienceSeconds } },
    ports: (ports) => ({
      ...ports,
      compute: {
        ...ports.compute,
        status: async (id) => {
          const status = await ports.compute.status(id);
          return status && { ...status, scheduled: id === scenario.first ? listed : [] };
        },
      },
    }),
  });
  scenario.cluster.nomad.registerJob({
    id: "slow",
    count: 6,
    stopTakesSeconds: 40,
    killTimeoutSeconds: KILL_TIMEOUT_SECONDS,
  });
  await scenario.startWork();
  const notBefore = plusSeconds(scenario.clock.now(), startsInSeconds);
  const code = "system-maintenance";
  listed = [{ id: "instance-event-0a1b2c3d4e5f60718", code, description: "", notBefore }];
  const tell = () =>
    scenario.cluster.aws.health.announce({
      code: "AWS_EC2_SYSTEM_MAINTENANCE_SCHEDULED",
      startsAt: notBefore,
      entities: [scenario.first],
    });
  return { scenario, tell };
}

describe("a scheduled change that has already started when its event arrives", () => {
  it("has its node drained without force, and replaced", async () => {
    const { scenario, tell } = await scheduled(-300);
    tell();
    expect(await scenario.finished(scenario.first, 3_600)).toBe("drained");

    expect(scenario.cluster.killed).toEqual([]);
    expect(scenario.drainEnds()).toEqual([]);
    expect(scenario.lifecycleState()).toBeUndefined();
  });

  it("is forced through nothing: what stands in the way for too long keeps the node", async () => {
    const { scenario, tell } = await scheduled(-300, 3_600);
    scenario.cluster.aws.autoScaling.suspendProcesses(GROUP, ["Launch"]);
    tell();
    expect(await scenario.finished(scenario.first, 7_200)).toBe("cancelled");

    expect(scenario.node()).toMatchObject({ eligible: true, drain: null, lastDrain: null });
    expect(scenario.running().length).toBeGreaterThan(0);
    expect(await scenario.history()).toContainEqual(expect.stringContaining("already begun"));
  });

  it("that begins in a moment leaves tasks their kill timeout", async () => {
    const { scenario, tell } = await scheduled(15);
    tell();
    const toldAt = scenario.clock.now().getTime();
    await scenario.until(() => scenario.drainEnds().length > 0, 60);

    const [end] = scenario.drainEnds();
    expect(end?.getTime()).toBeGreaterThanOrEqual(toldAt + 40_000);
    await scenario.until(() => scenario.running().length === 0, 120);
    expect(scenario.cluster.killed).toEqual([]);
  });
});

it.each(["replace", "drain"] as const)(
  "gives a node work again after a reboot if its instance was to be kept (%s)",
  async (action) => {
    const scenario = await Scenario.atWork({ policies: { events: { health: { action } } } });
    const { autoScaling, ec2 } = scenario.cluster.aws;
    autoScaling.protectInstances(GROUP, [scenario.first]);
    const notBefore = plusSeconds(scenario.clock.now(), 3_600);
    ec2.schedule(scenario.first, { code: "system-reboot", notBefore });
    await scenario.until(() => scenario.running().length === 0, 3_600);
    expect(await scenario.finished(scenario.first, 7_200)).toBe("cancelled");
    expect(scenario.clock.now().getTime()).toBeGreaterThanOrEqual(notBefore.getTime());
    expect(scenario.node()).toMatchObject({ status: "ready", eligible: true });
  },
);

it("leaves a node in service when the reason lapses while the drain waits for its turn", async () => {
  const scenario = await Scenario.atWork({ group: { instances: 3 } });
  const { aws, nomad } = scenario.cluster;
  nomad.registerJob({ id: "only", count: 1 });
  await scenario.clock.advance(20);
  const [host = ""] = scenario.hostsOf("only");
  const notBefore = plusSeconds(scenario.clock.now(), 864_000);
  aws.ec2.schedule(host, { code: "instance-retirement", notBefore });
  await scenario.until(async () => (await scenario.record(host))?.waiting !== undefined);
  await scenario.clock.advance(60);
  aws.ec2.scheduled.end(host, "Canceled");
  nomad.registerJob({ id: "only", count: 3 });
  expect(await scenario.finished(host)).toBe("cancelled");
  expect(scenario.node(host)).toMatchObject({ eligible: true, drain: null, lastDrain: null });
  expect(scenario.witness.ineligibleAt.size).toBe(0);
  expect(scenario.lifecycleState(host)).toBe("InService");
});
