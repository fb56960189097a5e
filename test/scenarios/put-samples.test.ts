import { readdirSync, readFileSync } from "node:fs";
import { describe, expect, it } from "vitest";
import { busEntry } from "../../cli/bus.ts";
import { eventToPut } from "../../cli/commands/put-event.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { TIMINGS } from "../../core/contracts/util/time.ts";
import { plusSeconds } from "../../local/clock.ts";
import type { ModelCluster } from "../../local/cluster.ts";
import { UserError } from "../../views/errors.ts";
import { type HealOptions, HealWorld, type Sweeping, startSweeping } from "../helpers/launches.ts";
import { GROUP } from "../helpers/scenario.ts";

const DAY = 86_400;
const SPOT: HealOptions = { group: { template: { spot: true } } };
const REPLACING: HealOptions = { policies: { events: { rebalance: "replace" } } };

/** A time as EventBridge's events have it. */
const stamp = (at: Date) => `${at.toISOString().slice(0, 19)}Z`;

describe("a sample that is put about an instance of which AWS says the same", () => {
  it.each<[reason: string, file: string, HealOptions, befall: (world: SampleWorld) => void]>([
    [
      "spot-interruption",
      "spot-interruption.json",
      SPOT,
      ({ aws, first }) => aws.ec2.interruptSpot(first),
    ],
    ["rebalance", "rebalance.json", { ...SPOT, ...REPLACING }, () => undefined],
    [
      "health",
      "health.json",
      {},
      ({ aws, clock, first }) => {
        const notBefore = plusSeconds(clock.now(), 10 * DAY);
        aws.ec2.schedule(first, { code: "instance-retirement", notBefore });
      },
    ],
  ])("%s: the node is drained, and another comes", async (reason, file, options, befall) => {
    const world = await SampleWorld.start(options);
    befall(world);
    await world.put(file);
    expect(await world.reason()).toBe(reason);
    await world.expectReplaced();
    expect(world.witness.completions.map(({ hook }) => hook)).toContain("drover-terminate");
  });

  it("end of a capacity reservation: the node is empty by then", async () => {
    const world = await SampleWorld.start({ group: { template: { reserved: true } } });
    const endsAt = plusSeconds(world.clock.now(), 600);
    world.aws.ec2.interruptCapacity(world.first, 600);
    await world.put("capacity-interruption.json", {
      set: { "detail.instance-termination-time": stamp(endsAt) },
    });
    expect(await world.reason()).toBe("capacity-interruption");
    expect((await world.record())?.deadlineAt).toEqual(endsAt);
    await world.until(() => world.running().length === 0, 500);
    await world.expectReplaced();
  });

  it("state change: a node that stops is cordoned and replaced", async () => {
    const world = await SampleWorld.start();
    world.aws.ec2.stop(world.first);
    await world.put("state-change.json");
    expect(await world.reason()).toBe("state-change");
    expect(world.node()?.eligible).toBe(false);
    await world.replaced(world.first, 900);
    expect(world.deadLetters()).toEqual([]);
  });

  it("status check alarm: it is diagnosed, and replaced when that has lasted", async () => {
    const world = await SampleWorld.start();
    world.aws.ec2.impair(world.first, "attachedEbs");
    const begin = world.clock.now();
    await world.put("status-alarm.json");
    expect(await world.reason()).toBe("unhealthy");
    expect((await world.history()).join("\n")).toMatch(/ status checks +.*impaired/);
    await world.expectReplaced();
    expect(world.since(begin)).toBeGreaterThan(600);
    expect(world.restarts()).toEqual([]);
  });

  it("command result: the node is looked at, and is well again", async () => {
    const heal = { pollSeconds: 300 };
    const world = await SampleWorld.start({ heal });
    await world.fallIll(world.first, "nomad");
    await world.until(() => world.restarts()[0]?.status === "Success", 300);
    expect((await world.record())?.finished).toBeUndefined();
    await world.put("command-result.json", {
      set: { "detail.command-id": world.restarts()[0]?.commandId ?? "" },
    });
    expect((await world.record())?.finished?.outcome).toBe("recovered");
    expect(world.node()).toMatchObject({ status: "ready", eligible: true });
  });

  it("instance refresh: a failure is reported, and a sweep follows at once", async () => {
    const world = await SampleWorld.start();
    const { refreshes } = world.aws.autoScaling;
    world.aws.autoScaling.suspendProcesses(GROUP, ["InstanceRefresh"]);
    refreshes.start(GROUP);
    const { id } = refreshes.end(GROUP, "Failed");
    await world.clock.advance(1);
    const sweeps = world.sweeping.metric(METRICS.sweepSeconds);
    await world.put("instance-refresh.json", { set: { "detail.InstanceRefreshId": id } });
    expect(world.ports.findings).toMatchObject([
      {
        finding: "instance-refresh",
        group: GROUP,
        why: `instance refresh ${id} of group ${GROUP} failed`,
      },
    ]);
    expect(world.sweeping.metric(METRICS.refreshFailed)).toBe(1);
    expect(world.sweeping.metric(METRICS.sweepSeconds)).toBe(sweeps + 1);
    world.expectUntouched();
  });
});

/** What AWS says nothing of, what the work ends as, and why; undefined: there is none. */
const DISBELIEVED: readonly [string, HealOptions, string | undefined, RegExp][] = [
  ["spot-interruption.json", {}, "cancelled", /the instance is not a Spot instance/],
  ["rebalance.json", REPLACING, "cancelled", /the instance is not a Spot instance/],
  ["rebalance.json", SPOT, "ignored", /the group's policy is to ignore that/],
  ["state-change.json", {}, "cancelled", /the instance's lifecycle state is InService/],
  ["health.json", {}, "cancelled", /EC2 has no scheduled event for the instance/],
  ["status-alarm.json", {}, "recovered", /nothing is wrong with the node/],
  ["command-result.json", {}, undefined, /^$/],
];

describe("a sample about an instance of which AWS says otherwise changes nothing", () => {
  it.each(DISBELIEVED)("%s, with %j: %s", async (file, options, outcome, why) => {
    const world = await SampleWorld.start(options);
    await world.put(file);
    await world.clock.advance(70);
    const { finished } = (await world.record()) ?? {};
    expect(finished?.outcome).toBe(outcome);
    expect(finished?.why ?? "").toMatch(why);
    world.expectUntouched();
    expect(world.deadLetters()).toEqual([]);
  });

  it.each(["state-change.json", "spot-interruption.json"])(
    "%s leaves the instance's real termination all of its time, before it and while it lasts",
    async (file) => {
      const world = await SampleWorld.start();
      world.cluster.nomad.registerJob({ id: "long", type: "batch", count: 6, runsSeconds: 200 });
      await world.clock.advance(10);
      await world.put(file);
      const leftAt = world.clock.now();
      world.scaleIn();
      await world.until(() => world.drainEnds().length > 0);
      await world.put(file);
      expect(await world.finished()).toBe("drained");
      expect(world.cluster.killed).toEqual([]);
      expect(world.drainEnds()).toHaveLength(1);
      expect(world.drainEnds()[0]?.getTime()).toBeGreaterThan(plusSeconds(leftAt, 800).getTime());
    },
  );

  it("capacity-interruption.json: its time has passed", async () => {
    const world = await SampleWorld.start();
    const set = { "detail.instance-termination-time": "2025-12-31T23:59:00Z" };
    await expect(world.put("capacity-interruption.json", { set })).rejects.toThrow(
      "detail.instance-termination-time: 2025-12-31T23:59:00Z has passed",
    );
    await world.put("capacity-interruption.json", { set, check: false });
    await world.clock.advance(70);
    expect((await world.record())?.finished?.outcome).toBe("cancelled");
    world.expectUntouched();
  });

  it("instance-refresh.json: the group is none of Drover's", async () => {
    const world = await SampleWorld.start();
    await world.put("instance-refresh.json", { set: { "detail.AutoScalingGroupName": "web" } });
    expect(world.ports.findings).toEqual([]);
    expect(world.sweeping.metric(METRICS.notOurs)).toBe(1);
  });
});

it("samples as they are, of another account, do nothing, whatever AWS says of the instance", async () => {
  const world = await SampleWorld.start({ ...SPOT, instances: SAMPLE_FILES.length });
  const notBefore = plusSeconds(world.clock.now(), 10 * DAY);
  world.aws.ec2.scheduleAll(world.instances, { code: "instance-retirement", notBefore });
  const account = "123456789012";
  const outcomes: Record<string, string | undefined> = {};
  for (const [n, file] of SAMPLE_FILES.entries()) {
    const about = world.instances[n] ?? "";
    await world.put(file, { about, account });
    outcomes[file] = (await world.record(about))?.finished?.outcome;
  }
  expect(outcomes).toEqual({
    ...Object.fromEntries(SAMPLE_FILES.map((file) => [file, "not-ours"])),
    "command-result.json": undefined,
    "instance-refresh.json": undefined,
  });
  expect(world.ports.findings).toEqual([]);
  world.expectUntouched();
});

it("a Health event of another account does nothing for several instances, nor for none", async () => {
  const world = await SampleWorld.start();
  const notBefore = plusSeconds(world.clock.now(), 10 * DAY);
  world.aws.ec2.scheduleAll(world.instances, { code: "instance-retirement", notBefore });
  const account = "123456789012";
  const several = { "detail.affectedEntities.1.entityValue": world.instances[1] ?? "" };
  await world.put("health.json", { account, set: several });
  await world.put("health.json", { account, about: "UNKNOWN" });
  expect(world.nodes.all()).toEqual([]);
  expect(world.ports.findings).toEqual([]);
  expect(world.metric(METRICS.notOurs)).toBe(2);
});

/** What is wrong with a sample, what of it the CLI names, and in whose dead letters it ends. */
const WRONG: readonly [string, string, string, string][] = [
  ["spot-interruption.json", "detail.instance-action", "reboot", "drain-client"],
  ["rebalance.json", "detail.instance-id", "web-1", "drain-client"],
  ["capacity-interruption.json", "detail.instance-termination-time", "soon", "drain-client"],
  ["state-change.json", "detail.state", "running", "drain-client"],
  ["health.json", "detail.startTime", "in a week", "drain-client"],
  ["status-alarm.json", "detail.state.value", "BROKEN", "heal-node"],
  ["command-result.json", "detail.command-id", "", "heal-node"],
  ["instance-refresh.json", "detail.InstanceRefreshId", "", "sweep"],
  ["spot-interruption.json", "detail-type", "EC2 Spot Instance Invention", "drain-client"],
  ["instance-refresh.json", "detail-type", "EC2 Auto Scaling Instance Refresh Lost", "sweep"],
  ["health.json", "source", "aws.wealth", "drain-client"],
];

it("what is unknown or malformed is refused by its field; put all the same, it is one dead letter", async () => {
  const world = await SampleWorld.start();
  for (const [file, field, value] of WRONG) {
    const set = { [field]: value };
    const refusal = world.put(file, { set });
    await expect(refusal).rejects.toThrow(UserError);
    await expect(refusal).rejects.toThrow(new RegExp(`^${file}: ([\\w-]+, )?${field}`));
    await world.put(file, { set, check: false });
  }
  await world.clock.advance(TIMINGS.deadLetterAfter * TIMINGS.visibilityTimeoutSeconds + 60);
  expect(world.deadLetters().sort()).toEqual(WRONG.map(([, , , flow]) => flow).sort());
  expect(world.nodes.all()).toEqual([]);
  world.expectUntouched();
});

const INSTANCES = 6;
/** A message is in the function's hands by then, and no sweep has been. */
const HEARD_SECONDS = 3;
const ALARMED = "detail.configuration.metrics.0.metricStat.metric.dimensions.InstanceId";

/** The field by which a sample names its instance, if another than most have. */
const NAMED: Readonly<Record<string, (id: string) => Fields>> = {
  "health.json": (id) => ({ "detail.affectedEntities.0.entityValue": id }),
  "status-alarm.json": (id) => ({ [ALARMED]: id }),
  "instance-refresh.json": () => ({}),
};

/** How a sample is put. */
interface Put {
  /** The instance it is about. @default the first */
  readonly about?: string;
  readonly set?: Fields;
  /** @default the account itself */
  readonly account?: string;
  readonly check?: boolean;
}

/**
 * A cluster with all of Drover at work on it, the sweep included. AWS's own events of the samples' kinds get
 * lost: what comes of one comes of the sample alone.
 */
class SampleWorld extends HealWorld {
  readonly sweeping: Sweeping;

  private constructor(options: HealOptions) {
    super({ instances: INSTANCES, ...options });
    this.sweeping = startSweeping(this);
  }

  /** One in which work runs. */
  static async start(options: HealOptions = {}): Promise<SampleWorld> {
    const world = new SampleWorld(options);
    await world.startWork();
    loseTheirLike(world.cluster);
    return world;
  }

  get aws() {
    return this.cluster.aws;
  }

  /** Puts a file of `examples/events`, and lets Drover hear of it. @throws {UserError} as the CLI does. */
  async put(
    file: string,
    { about = this.first, set = {}, account = this.aws.account, check = true }: Put = {},
  ): Promise<void> {
    const named = NAMED[file]?.(about) ?? { "detail.instance-id": about };
    putSample(this.cluster, file, { account, ...named, ...set }, check);
    await this.clock.advance(HEARD_SECONDS);
  }

  /** Why the first instance is in work. No sweep has told anybody of it. */
  async reason(): Promise<string | undefined> {
    expect(this.sweeping.sent).toEqual([]);
    return (await this.record())?.intents[0]?.reason;
  }

  /** Another instance comes to serve in the place of the first, of which nothing stays. No task is killed. */
  async expectReplaced(): Promise<void> {
    const former = this.cluster.nodeId(this.first);
    await this.replaced(this.first, 3_600);
    await this.until(() => this.cluster.nomad.node(former) === undefined, 900);
    expect(this.serving()).toHaveLength(this.instances.length);
    expect(this.cluster.killed).toEqual([]);
    expect(this.deadLetters()).toEqual([]);
  }

  /** Everything is, and runs, as if nothing had been put. */
  expectUntouched(): void {
    expect(this.serving()).toEqual(this.instances);
    for (const id of this.instances) expect(this.running(id).length).toBeGreaterThan(0);
    expect(this.cluster.killed).toEqual([]);
    expect([...this.witness.ineligibleAt, ...this.witness.drainBegunAt]).toEqual([]);
    expect(this.restarts()).toEqual([]);
  }

  /** The functions whose queue has given a message up, once for each. */
  deadLetters(): string[] {
    const all = [...this.queuesOf, ["sweep", this.sweeping.queues] as const];
    return all.flatMap(([name, { deadLetters }]) => deadLetters.bodies().map(() => name));
  }
}

const SAMPLES = new URL("../../examples/events/", import.meta.url);
const BUS = "drover";

/** Fields by their path, as `--set` takes them. */
type Fields = Readonly<Record<string, string>>;

/** The files of `examples/events`. */
const SAMPLE_FILES: readonly string[] = readdirSync(SAMPLES).sort();

/**
 * Puts a sample as `drover put-event examples/events/<file> --now --set …` does: changed and checked by the
 * CLI's own code, wrapped for replay, on Drover's bus.
 * @throws {UserError} as the CLI does.
 */
function putSample({ aws }: ModelCluster, file: string, fields: Fields, check: boolean): void {
  const set = Object.entries(fields).map(([path, value]) => `${path}=${value}`);
  const event = eventToPut(readSample(file), file, { now: true, set, check }, aws.clock.now());
  const [result] = aws.eventBridge.putEvents([busEntry(event, BUS)]);
  if (!result?.EventId) throw new Error(`the bus refused it: ${result?.ErrorMessage}`);
}

/** AWS's own events of the samples' kinds get lost from now on. */
function loseTheirLike({ aws }: ModelCluster): void {
  const types = new Set(SAMPLE_FILES.map((file) => readSample(file)["detail-type"]));
  aws.eventBridge.delivery = (event) => (types.has(event["detail-type"]) ? [] : [0]);
}

function readSample(file: string): Record<string, unknown> {
  return JSON.parse(readFileSync(new URL(file, SAMPLES), "utf8"));
}
