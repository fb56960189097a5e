import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import { describeExpiredEvent, putEventCommand, setField } from "../../cli/commands/put-event.ts";
import { type EventMessage, parseMessage } from "../../core/contracts/events/messages.ts";
import type { BusEvent } from "../../local/aws/event-bridge.ts";
import { type CliWorld, startCliWorld } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";

describe("an event about a node outside Auto Scaling", () => {
  const BUS = "drover-test";
  const SAMPLE = "examples/node-announced.json";
  const WITHDRAWN = {
    source: "drover.node",
    "detail-type": "Node Withdrawn",
    detail: { nodeId: "frankfurt-7" },
  };

  let world: CliWorld;
  let onBus: BusEvent[];

  beforeAll(async () => {
    world = await startCliWorld();
    world.cluster.aws.eventBridge.createBus(BUS);
    world.cluster.aws.eventBridge.onEvent((event, bus) => {
      if (bus === BUS) onBus.push(event);
    });
  });
  beforeEach(() => {
    onBus = [];
  });
  afterAll(() => world.stop());

  const putEvent = (...args: readonly string[]) =>
    drover(["put-event", ...args], { ...world.environment, DROVER_BUS: BUS });

  function fileOf(event: object): string {
    const path = join(mkdtempSync(join(tmpdir(), "drover-event-")), "event.json");
    writeFileSync(path, JSON.stringify(event));
    return path;
  }

  function help() {
    const parts = [];
    putEventCommand()
      .configureOutput({ writeOut: (part) => parts.push(part) })
      .outputHelp();
    return parts.join("");
  }

  it("is put as it is, and means to a function what it says", async () => {
    const { code, stdout } = await putEvent(SAMPLE, "--set", "detail.nodeId=frankfurt-8");
    expect(stdout).toMatch(/^put Node Announced on drover-test \(event /);
    expect(code).toBe(0);
    expect(onBus).toHaveLength(1);
    expect(parseMessage(JSON.stringify(onBus[0]))).toMatchObject({
      kind: "node-announcement",
      event: { source: "drover.node", detail: { nodeId: "frankfurt-8", lifeCycle: "hybrid" } },
    });
  });

  it.each([
    ["the help", help],
    ["the manual", () => readFileSync("docs/reference/events.md", "utf8")],
  ])("every example in %s is put as printed", async (_, read) => {
    const text = read().replaceAll("\\\n", "");
    const examples = text.match(/(?<=^ *drover put-event ).*/gm);
    expect(examples).toContainEqual(expect.stringContaining("node-announcement"));
    for (const example of examples) {
      expect(await putEvent(...example.split(/ +/)), example).toMatchObject({ code: 0 });
    }
    expect(onBus).toHaveLength(examples.length);
  });

  it("keeps its time, unless that is too long ago", async () => {
    const time = `${new Date(Date.now() - 60_000).toISOString().slice(0, 19)}Z`;
    expect((await putEvent(fileOf({ ...WITHDRAWN, time }))).code).toBe(0);
    expect(onBus).toMatchObject([{ "detail-type": "Node Withdrawn", time }]);

    const old = fileOf({ ...WITHDRAWN, time: "2026-01-01T00:00:00Z" });
    const { code, stderr } = await putEvent(old);
    expect(stderr).toContain("its deadline would have passed: add --now");
    expect(code).toBe(1);
    expect((await putEvent(old, "--now")).code).toBe(0);
    expect(onBus).toHaveLength(2);
  });

  it("is sent as a plain event, without validation, with --no-check", async () => {
    const args = [SAMPLE, "--no-check", "--set", "detail.address="];
    expect((await putEvent(...args)).code).toBe(0);
    expect(onBus).toMatchObject([{ source: "drover.node", detail: { address: "" } }]);
  });
});

const EVENT = {
  source: "aws.health",
  detail: { affectedEntities: [{ entityValue: "i-1", status: "PENDING" }, { entityValue: "i-2" }] },
};

describe("--set", () => {
  it("changes a field of an object in a list, and nothing beside it", () => {
    const changed = setField(EVENT, "detail.affectedEntities.0.entityValue=i-9");
    const affectedEntities = [{ entityValue: "i-9", status: "PENDING" }, { entityValue: "i-2" }];
    expect(changed).toEqual({ source: "aws.health", detail: { affectedEntities } });
    expect(EVENT.detail.affectedEntities[0]?.entityValue).toBe("i-1");
  });

  it.each([
    ["adds to a list at the place after the last", { a: ["x"] }, "a.1=y", { a: ["x", "y"] }],
    ["adds an object there, too", { a: [{}] }, "a.1.b=y", { a: [{}, { b: "y" }] }],
    ["makes the objects on the way", {}, "a.b.c=y", { a: { b: { c: "y" } } }],
    ["makes one of a text", { a: "x" }, "a.0=y", { a: { 0: "y" } }],
    ["reads a boolean", {}, "dryRun=true", { dryRun: true }],
    ["reads a number where one stood", { a: 1 }, "a=2", { a: 2 }],
    ["keeps other digits as text", {}, "account=0123", { account: "0123" }],
    ["keeps text where text stood", { why: "x" }, "why=true", { why: "true" }],
    ["keeps everything after the first = as the value", {}, "why=a=b", { why: "a=b" }],
  ])("%s", (_, event, assignment, changed) => {
    expect(setField(event, assignment)).toEqual(changed);
  });

  it.each([
    ["detail.affectedEntities.3.entityValue=i-9", '"3" must be an index of a list'],
    ["detail.affectedEntities.first=i-9", "a number from 0 to 2"],
    ["detail.affectedEntities.-1=i-9", "a number from 0 to 2"],
    ["a..b=c", "write it as path=value"],
  ])("refuses %s", (assignment, why) => {
    expect(() => setField(EVENT, assignment)).toThrow(`--set ${assignment}: `);
    expect(() => setField(EVENT, assignment)).toThrow(why);
  });
});

const NOW = new Date("2026-01-01T12:00:00Z");
const INSTANCE = "i-0123456789abcdef0";
const SPOT = "EC2 Spot Instance Interruption Warning";
const CAPACITY = "EC2 Capacity Reservation Instance Interruption Warning";

/** An event of EC2 of so many minutes ago. */
function event(type: string, minutesAgo: number, detail: object): EventMessage {
  const message = parseMessage(
    JSON.stringify({
      id: "e",
      account: "111111111111",
      region: "eu-central-1",
      time: minutes(-minutesAgo),
      source: "aws.ec2",
      "detail-type": type,
      detail: { "instance-id": INSTANCE, ...detail },
    }),
  );
  if ("event" in message && message.kind !== "scheduled") return message;
  throw new Error(`${type} is no event`);
}

function minutes(from: number): string {
  return new Date(NOW.getTime() + from * 60_000).toISOString();
}

const terminate = { "instance-action": "terminate" };

it.each([
  ["a Spot warning of a minute ago", event(SPOT, 1, terminate)],
  ["a recommendation of hours ago", event("EC2 Instance Rebalance Recommendation", 300, {})],
  [
    "a state, which EC2 knows better",
    event("EC2 Instance State-change Notification", 9_000, { state: "terminated" }),
  ],
  [
    "a reservation that has not ended",
    event(CAPACITY, 60, { ...terminate, "instance-termination-time": minutes(5) }),
  ],
])("%s is in time", (_, message) => {
  expect(describeExpiredEvent(message, NOW)).toBeUndefined();
});

it("a Spot warning is over after its two minutes", () => {
  expect(describeExpiredEvent(event(SPOT, 3, terminate), NOW)).toBe(
    "time: 2026-01-01T11:57:00.000Z is more than 2 minutes ago, so its deadline would have passed: " +
      "add --now to give it the present time",
  );
});

it("an end of a reservation that has passed is not mended by a new time of the event", () => {
  const detail = { ...terminate, "instance-termination-time": minutes(-5) };
  expect(describeExpiredEvent(event(CAPACITY, 0, detail), NOW)).toBe(
    "detail.instance-termination-time: 2026-01-01T11:55:00.000Z has passed: set a later time with --set",
  );
});
