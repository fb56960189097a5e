import { SendMessageBatchCommand, SQSClient } from "@aws-sdk/client-sqs";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import type { CoreFunction } from "../../core/contracts/functions.ts";
import { sampleEvent, terminateEvent } from "../helpers/samples.ts";
import { ACCOUNT } from "./machinery/processes.ts";
import { readSettings } from "./settings.ts";
import { drover, wholeHistory } from "./world/cli.ts";
import { hurry, messagesLeft, takeDeadLetters } from "./world/traces.ts";
import { startWorld, type World } from "./world/world.ts";

describe("a message that can't be read", () => {
  const NEIGHBOUR = "i-00000000000b01500";
  const NOT_JSON = "drain i-00000000000b01500, please";
  const BROKEN_DETAIL = JSON.stringify({
    ...terminateEvent(),
    detail: { ...terminateEvent().detail, EC2InstanceId: "the first one" },
  });

  let world: World;
  let events: unknown[];
  let calmDown: () => Promise<void>;

  beforeAll(async () => {
    world = await startWorld({ instances: [NEIGHBOUR], relaysEvents: false });
    events = [];
    world.cluster.aws.eventBridge.onEvent((event) => {
      if (event["detail-type"].endsWith("terminate Lifecycle Action")) events.push(event);
    });
    calmDown = await hurry("drain-client");
  });

  afterAll(async () => {
    await calmDown?.();
    await world?.stop();
  });

  it("sets aside what it can't read, and works on what came with it", async () => {
    await world.terminate(NEIGHBOUR);
    await expect.poll(() => events).toHaveLength(1);
    await send(NOT_JSON, JSON.stringify(events[0]), BROKEN_DETAIL);

    expect((await wholeHistory(NEIGHBOUR)).at(-1)).toMatch(/^finished, drained/);
    expect(world.cluster.aws.ec2.get(NEIGHBOUR).state).toBe("terminated");

    await expect.poll(() => messagesLeft("drain-client")).toEqual({ queue: 0, deadLetters: 2 });
    const bodies = await takeDeadLetters("drain-client");
    expect(bodies.sort()).toEqual([BROKEN_DETAIL, NOT_JSON].sort());
  });

  /** Sends messages together, so that one invocation gets them all. */
  async function send(...bodies: string[]): Promise<void> {
    const Entries = bodies.map((MessageBody, index) => ({ Id: `${index}`, MessageBody }));
    const { queueUrl } = readSettings().queues["drain-client"];
    const batch = new SendMessageBatchCommand({ QueueUrl: queueUrl, Entries });
    const { Failed } = await new SQSClient({}).send(batch);
    expect(Failed ?? []).toEqual([]);
  }
});

const STAYING = "i-00000000000e0e001";
const SAMPLE = "examples/terminate-event.json";

describe("drover put-event", () => {
  let world: World;

  beforeAll(async () => {
    world = await startWorld({ instances: [STAYING] });
  });

  afterAll(() => world?.stop());

  it("replays a sample, which alone makes no instance leave", async () => {
    const nodeId = world.cluster.nodeId(STAYING);
    const account = `account=${ACCOUNT}`;
    const instance = `detail.EC2InstanceId=${STAYING}`;
    const set = ["--set", account, "--set", instance];
    expect(await drover(["put-event", SAMPLE, "--now", ...set])).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/^put EC2 Instance-terminate Lifecycle Action on drover-e2e/),
    });
    const told = await wholeHistory(STAYING);
    expect(told[0]).toMatch(
      /the instance is not terminating, and the instance's lifecycle state is InService/,
    );
    expect(told.at(-1)).toMatch(/^finished, cancelled: the instance is not terminating/);
    expect(world.cluster.nomad.node(nodeId)).toMatchObject({ eligible: true, status: "ready" });
  });
});

describe("events that no function understands", () => {
  /** And whose dead letters tell of each. */
  const CASES = [
    { sample: "instance-terminate-successful", set: [], tellsOf: "drain-client" },
    {
      sample: "spot-interruption-terminate",
      set: ["detail.instance-id=the-first-one"],
      tellsOf: "drain-client",
    },
    { sample: "alarm-cpu", set: [], tellsOf: "heal-node" },
  ] as const;
  const FUNCTIONS = [...new Set(CASES.map(({ tellsOf }) => tellsOf))];

  let world: World;
  let calmDown: (() => Promise<void>)[] = [];

  beforeAll(async () => {
    world = await startWorld({ instances: [] });
    calmDown = await Promise.all(FUNCTIONS.map(hurry));
  });

  afterAll(async () => {
    for (const end of calmDown) await end();
    await world?.stop();
  });

  it("each event, sent with --no-check, becomes one dead letter of the function that must report the event", async () => {
    for (const { sample, set } of CASES) {
      expect(await put(sample, [...set], "--no-check")).toMatchObject({ code: 0, stderr: "" });
    }
    for (const name of FUNCTIONS) {
      const samples = CASES.filter(({ tellsOf }) => tellsOf === name).map((each) => each.sample);
      await expect
        .poll(() => messagesLeft(name), { interval: 500 })
        .toEqual({ queue: 0, deadLetters: samples.length });
      expect(await typesTold(name)).toEqual(samples.map(typeOf).sort());
    }
  });

  function put(sample: string, set: readonly string[], ...options: string[]) {
    const file = `test/fixtures/events/${sample}.json`;
    return drover(["put-event", file, ...options, ...set.flatMap((each) => ["--set", each])]);
  }

  async function typesTold(name: CoreFunction): Promise<string[]> {
    const told = (await takeDeadLetters(name)).map((body) => JSON.parse(body).detail.event);
    return told.map((event) => event["detail-type"]).sort();
  }

  function typeOf(sample: string): unknown {
    return sampleEvent(sample)["detail-type"];
  }
});
