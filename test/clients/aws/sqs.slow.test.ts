import type { BatchResultErrorEntry, SendMessageBatchCommandInput } from "@aws-sdk/client-sqs";
import { describe, expect, it } from "vitest";
import { createHints, createTicks } from "../../../core/clients/aws/sqs.ts";
import { type Hint, parseMessage } from "../../../core/contracts/events/messages.ts";
import { GroupName, TickId } from "../../../core/contracts/ids.ts";
import { at, instanceId, startFaceWorld, WAYS } from "../../helpers/aws.ts";

it.each(WAYS)(
  "ticks arrive after their time in whole seconds, before they are old enough for an alarm, %s",
  async (way) => {
    const { sqs, model, clock } = await startFaceWorld(way);
    const queue = model.sqs.createQueue({ name: "drain-client" });
    const ticks = createTicks(sqs, "drain-client");
    const tick = (id: string) => ({ nodeId: instanceId(1), tickId: TickId.parse(id) });
    await ticks.send(tick("late"), 5_000);
    await ticks.send(tick("soon"), 1.2);
    await ticks.send(tick("now"), -3);
    const arrived = () => queue.receive(10).map(({ body }) => JSON.parse(body).tickId);
    expect(arrived()).toEqual(["now"]);
    await clock.advance(1.5);
    expect(arrived()).toEqual([]);
    await clock.advance(0.5);
    expect(arrived()).toEqual(["soon"]);
    await clock.advance(298);
    expect(arrived()).toContain("late");
  },
);

const hint = (n: number): Hint => ({
  nodeId: instanceId(n),
  hint: {
    key: `terminate-hook/${n}`,
    reason: "terminate-hook",
    group: GroupName.parse("nomad-clients"),
    occurredAt: at(0),
    deadlineAt: at(900),
    hook: { group: GroupName.parse("nomad-clients"), name: "drain" },
    why: "it waits, and no event was heard",
  },
});
const hints = (count: number) => Array.from({ length: count }, (_, n) => hint(n));

async function startWorld(way?: (typeof WAYS)[number]) {
  const world = await startFaceWorld(way);
  const queue = world.model.sqs.createQueue({ name: "drain-client" });
  const url = `${world.endpoint}/${world.model.account}/drain-client`;
  const port = createHints(world.sqs, { "drain-client": url });
  const received = () =>
    queue.bodies().map((body) => {
      const message = parseMessage(body);
      return message.kind === "hint" ? message.hint : message;
    });
  return { ...world, port, received };
}

describe.each(WAYS)("hints, %s", (way) => {
  it("arrive as they were sent, however many", async () => {
    const { port, received } = await startWorld(way);
    await port.send("drain-client", hints(101));
    expect(received()).toHaveLength(101);
    expect(received()).toEqual(expect.arrayContaining(hints(101)));
    await port.send("drain-client", []);
    expect(received()).toHaveLength(101);
  });

  it("can't be sent to a flow that the function has nothing to say to", async () => {
    const { port, received } = await startWorld(way);
    await expect(port.send("join-client", hints(1))).rejects.toMatchObject({
      name: "PortError",
      system: "sqs",
      message: expect.stringContaining("join-client"),
    });
    expect(received()).toEqual([]);
  });

  it("fail when nobody may send them", async () => {
    const { port, model } = await startWorld(way);
    model.faults.deny("sqs:SendMessage");
    await expect(port.send("drain-client", hints(1))).rejects.toMatchObject({ kind: "denied" });
  });
});

describe("hints of which SQS takes some", () => {
  /** Has SQS not take the last entry of its first calls, and say so within a 200. */
  async function start(times: number, failed: Omit<BatchResultErrorEntry, "Id">) {
    const world = await startWorld();
    let calls = 0;
    world.sqs.middlewareStack.add(
      (next) => async (args) => {
        calls += 1;
        if (calls > times) return next(args);
        const input = args.input as SendMessageBatchCommandInput;
        const Entries = input.Entries?.slice(0, -1) ?? [];
        const Failed = [{ ...failed, Id: input.Entries?.at(-1)?.Id }];
        if (Entries.length === 0) return { response: {}, output: { $metadata: {}, Failed } };
        const answer = await next({ ...args, input: { ...input, Entries } });
        return { ...answer, output: { ...answer.output, Failed } };
      },
      { step: "initialize" },
    );
    return { ...world, calls: () => calls };
  }

  it("are sent again, those it did not take alone", async () => {
    const { port, received, calls } = await start(2, {
      Code: "InternalError",
      SenderFault: false,
    });
    await port.send("drain-client", hints(3));
    expect(received()).toEqual(hints(3));
    expect(calls()).toBe(3);
  });

  it.each([
    [{ Code: "InternalError", SenderFault: false }, "unavailable", 5],
    [{ Code: "ThrottlingException", SenderFault: false }, "throttled", 5],
    [{ Code: "InvalidMessageContents", SenderFault: true }, "invalid", 1],
    [{ Code: "AccessDenied", SenderFault: true }, "denied", 1],
  ])("fail when it takes them never: %o", async (failed, kind, times) => {
    const { port, calls } = await start(99, { ...failed, Message: "no" });
    await expect(port.send("drain-client", hints(2))).rejects.toMatchObject({
      name: "PortError",
      system: "sqs",
      kind,
      message: expect.stringContaining(failed.Code),
    });
    expect(calls()).toBe(times);
  });
});
