import { describe, expect, it, vi } from "vitest";
import { createOutcomes } from "../../../core/clients/aws/event-bridge.ts";
import { RotationName } from "../../../core/contracts/config/rotation.ts";
import { parseMessage } from "../../../core/contracts/events/messages.ts";
import {
  FindingEvent,
  OutcomeEvent,
  RotationEvent,
} from "../../../core/contracts/events/outcomes.ts";
import { GroupName, NodeId } from "../../../core/contracts/ids.ts";
import {
  createRotationNews,
  createRotationQueue,
} from "../../../lambdas/rotate-tokens/clients/records.ts";
import { startFaceWorld, WAYS } from "../../helpers/aws.ts";

const NEWS = {
  nodeId: NodeId.parse("i-0123456789abcdef0"),
  group: GroupName.parse("nomad-clients"),
  flow: "join-client",
  outcome: "abandoned",
  why: "no Nomad node after 900 s",
  seen: ["kernel panic", "SSM agent: never heard"],
  at: new Date("2026-01-01T00:00:05.250Z"),
} as const;

const FINDING = {
  finding: "instance-refresh",
  group: GroupName.parse("nomad-clients"),
  why: "the refresh was rolled back",
  at: new Date("2026-01-01T00:00:05.250Z"),
} as const;

async function startBus(way?: (typeof WAYS)[number]) {
  const world = await startFaceWorld(way);
  const { model } = world;
  model.eventBridge.createBus("drover");
  const queue = model.sqs.createQueue({ name: "heard" });
  const pattern = { source: ["drover.outcome"] };
  model.eventBridge.putRule("drover", { name: "heard", pattern, targets: [queue] });
  return { ...world, heard: () => queue.bodies().map((body) => JSON.parse(body)) };
}

describe.each(WAYS)("outcomes, %s", (way) => {
  async function start(bus = "drover") {
    const world = await startBus(way);
    return { ...world, port: createOutcomes(world.eventBridge, bus) };
  }

  it("reach whoever listens on the bus", async () => {
    const { port, heard } = await start();
    await port.tell(NEWS);
    await port.tell({ ...NEWS, group: undefined, outcome: "registered", seen: [] });
    const events = heard().map((event) => OutcomeEvent.parse(event));
    expect(events).toMatchObject([
      { time: "2026-01-01T00:00:05Z", detail: NEWS },
      { detail: { outcome: "registered", seen: [] } },
    ]);
  });

  it("publish a finding about a group or the servers", async () => {
    const { port, heard } = await start();
    await port.report(FINDING);
    await port.report({ ...FINDING, group: undefined });
    const events = heard().map((event) => FindingEvent.parse(event));
    expect(events).toMatchObject([{ time: "2026-01-01T00:00:05Z", detail: FINDING }, {}]);
    expect(events[1]?.detail).not.toHaveProperty("group");
  });

  it("fail when the bus takes no event, although the call itself succeeds", async () => {
    const { port, heard } = await start("elsewhere");
    await expect(port.tell(NEWS)).rejects.toMatchObject({
      name: "PortError",
      system: "events",
      kind: "invalid",
      message: expect.stringMatching(/events:PutEvents.*elsewhere does not exist/),
    });
    expect(heard()).toEqual([]);
  });

  it("fail as denied without the permission events:PutEvents", async () => {
    const { port, model } = await start();
    model.faults.deny("events:PutEvents");
    await expect(port.tell(NEWS)).rejects.toMatchObject({ kind: "denied" });
    await expect(port.report(FINDING)).rejects.toMatchObject({ kind: "denied" });
  });
});

it.each([
  ["ThrottlingException", "throttled"],
  ["InternalFailure", "unavailable"],
  ["NotAuthorizedForSourceException", "denied"],
])("an entry that failed on EventBridge's side with %s is %s", async (ErrorCode, kind) => {
  const { eventBridge } = await startFaceWorld();
  vi.spyOn(eventBridge, "send").mockResolvedValue({ Entries: [{ ErrorCode }] } as never);
  await expect(createOutcomes(eventBridge, "default").tell(NEWS)).rejects.toMatchObject({ kind });
});

const NAME = RotationName.parse("vault-token");

it("news of a rotation reach whoever listens on the bus, cut to what an event can bear", async () => {
  const { eventBridge, heard } = await startBus();
  const port = createRotationNews(eventBridge, "drover");
  const why = "i-0123456789abcdef0 can't read it";
  const news = { name: NAME, why, at: new Date("2026-01-01T00:00:05.250Z") };
  const outcomes = ["taken-back", "rotated", "expiring", "expired", "still-used"] as const;
  for (const outcome of outcomes) await port.tell({ ...news, outcome });
  await port.tell({ ...news, outcome: "rotated", why: "ü".repeat(400_000) });
  const events = heard().map((event) => RotationEvent.parse(event));
  expect(events).toMatchObject([
    ...outcomes.map((outcome) => ({ time: "2026-01-01T00:00:05Z", detail: { ...news, outcome } })),
    { detail: { why: "ü".repeat(10_000) } },
  ]);
});

it("the queue of rotations brings a message as it was sent, when its time has come", async () => {
  const { sqs, model, clock } = await startFaceWorld();
  const queue = model.sqs.createQueue({ name: "rotate-tokens" });
  const port = createRotationQueue(sqs, "http://sqs/111111111111/rotate-tokens");
  const message = { rotation: NAME, ask: { kind: "start", by: "operator" } } as const;
  await port.send(message, 2);
  await clock.advance(1);
  expect(queue.receive(10)).toEqual([]);
  await clock.advance(1);
  const arrived = queue.receive(10).map(({ body }) => parseMessage(body));
  expect(arrived).toEqual([{ kind: "rotation", message }]);
});
