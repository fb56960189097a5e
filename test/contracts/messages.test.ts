import { describe, expect, it } from "vitest";
import { parseMessage } from "../../core/contracts/events/messages.ts";
import { sampleEvent, terminateEvent } from "../helpers/samples.ts";

const text = (value: unknown) => JSON.stringify(value);

describe("the parser of queue messages", () => {
  it.each(["NotificationMetadata", "Origin", "Destination"])("does without %s", (field) => {
    expect(parseMessage(text(terminateEvent({ [field]: undefined }))).kind).toBe("terminate-hook");
  });

  it.each([
    { Action: "ReplaceRootVolume" },
    { Destination: "WarmPool" },
    { Origin: "SomewhereNew", Destination: "ReplaceRootVolume" },
  ])("reads why an instance is terminated, and places it does not know: %j", (detail) => {
    expect(parseMessage(text(terminateEvent(detail)))).toMatchObject({
      kind: "terminate-hook",
      event: { detail },
    });
  });

  it("reads a tick and ignores anything else in it", () => {
    const tick = { nodeId: "i-0123456789abcdef0", tickId: "t-1" };
    expect(parseMessage(text(tick))).toEqual({ kind: "tick", tick });
    expect(parseMessage(text({ ...tick, deadline: 600 }))).toEqual({ kind: "tick", tick });
  });

  it("says which source and detail-type nobody handles, and which are known", () => {
    const event = { ...sampleEvent("terminate-lifecycle-action"), source: "aws.s3" };
    expect(() => parseMessage(text(event))).toThrow(
      /"aws\.s3\/EC2 Instance-terminate Lifecycle Action"; known: aws\.autoscaling/,
    );
  });

  it.each([
    ["{", "body: is not JSON"],
    ["null", "(whole): "],
    ['"hello"', "(whole): "],
    ["[]", "(whole): "],
    ["{}", "id: "],
  ])("refuses %s", (body, reason) => {
    expect(() => parseMessage(body)).toThrow(reason);
  });
});

describe("the parser of announcements", () => {
  const event = (detailType: string, detail: object) =>
    text({
      id: "e-1",
      account: "111111111111",
      region: "eu-central-1",
      time: "2026-01-01T00:00:00Z",
      source: "drover.node",
      "detail-type": detailType,
      detail,
    });
  const node = { nodeId: "mi-0123456789abcdef0", address: "192.0.2.1", provider: "azure" };

  it("reads a node that is announced, and one that is withdrawn", () => {
    expect(parseMessage(event("Node Announced", node))).toMatchObject({
      kind: "node-announcement",
      event: { detail: { ...node, lifeCycle: "hybrid" } },
    });
    expect(parseMessage(event("Node Withdrawn", { nodeId: node.nodeId }))).toMatchObject({
      kind: "node-announcement",
      event: { "detail-type": "Node Withdrawn", detail: { nodeId: node.nodeId } },
    });
  });

  it.each([
    [{ ...node, nodeId: "a/b" }, "detail.nodeId: must be an instance id, or a name"],
    [{ ...node, address: undefined }, "detail.address: "],
    [{ ...node, check: { tcp: "192.0.2.1" } }, "detail.check.tcp: must be host:port"],
    [{ ...node, adress: "192.0.2.1" }, "adress"],
  ])("names the field that is wrong in %j", (detail, reason) => {
    expect(() => parseMessage(event("Node Announced", detail))).toThrow(reason);
  });
});

describe("the parser of hints", () => {
  const hint = {
    key: "retained",
    reason: "retained",
    occurredAt: "2026-01-01T00:00:00.000Z",
    why: "its group keeps it in Terminating:Retained",
  };
  const of = (changes: object) =>
    text({ nodeId: "i-0123456789abcdef0", hint: { ...hint, ...changes } });

  it("reads what one function asks of another, with its times", () => {
    expect(parseMessage(of({ deadlineAt: "2026-01-01T00:02:00.000Z" }))).toMatchObject({
      kind: "hint",
      hint: {
        nodeId: "i-0123456789abcdef0",
        hint: {
          reason: "retained",
          occurredAt: new Date("2026-01-01T00:00:00Z"),
          deadlineAt: new Date("2026-01-01T00:02:00Z"),
        },
      },
    });
  });

  it.each([
    [{ reason: "because" }, "hint.reason: "],
    [{ key: "" }, "hint.key: "],
    [{ occurredAt: undefined }, "hint.occurredAt: "],
    [{ deadlineAt: "tomorrow" }, "hint.deadlineAt: "],
    [{ hook: { name: "drover-terminate" } }, "hint.hook.group: "],
  ])("names the field that is wrong in %j", (changes, reason) => {
    expect(() => parseMessage(of(changes))).toThrow(reason);
  });
});
