// What the next release may store, as this one finds it after a rollback.
import { expect, it, vi } from "vitest";
import { createHints, createTicks } from "../../core/clients/aws/sqs.ts";
import { parseMessage } from "../../core/contracts/events/messages.ts";
import { FORMAT } from "../../core/contracts/stored/formats.ts";
import { startSweeping } from "../helpers/launches.ts";
import { Scenario } from "../helpers/scenario.ts";

const NEW = { ofTheNextRelease: { list: [1] } };

it("finishes a drain and keeps the fields that it does not know, at any depth", async () => {
  const world = await Scenario.atWork();
  await world.scaleInAndBegin();
  const { table } = world.ports;
  const item = structuredClone(table.get({ pk: `node#${world.first}`, sk: "record" }));
  const partsOf = (of) => [of, of.progress, of.progress.drain, of.intents[0], of.intents[0].hook];
  for (const part of partsOf(item)) Object.assign(part, NEW);
  table.put({ ...item, format: FORMAT + 1 });
  expect(await world.finished()).toBe("drained");
  for (const part of partsOf(table.get(item))) expect(part).toMatchObject(NEW);
  expect(table.get(item)).not.toHaveProperty("work");
  expect(new Set(table.items().map(({ format }) => format))).toEqual(new Set([FORMAT]));
});

it("keeps them in an item that is built anew with each write", async () => {
  const world = new Scenario();
  startSweeping(world);
  const item = { pk: "control", sk: "sweep", absences: [], loneVoters: [], ...NEW };
  world.ports.table.put(item);
  await world.clock.advance(130);
  expect(world.ports.table.get(item)).toMatchObject({ ...NEW, format: FORMAT, report: {} });
});

it("stores no field that it has neither read nor declared", async () => {
  const world = await Scenario.atWork();
  await world.scaleInAndBegin();
  const { nodes } = (await world.ports.worker("drain-client")).ports;
  const written = await nodes.put({ ...(await nodes.get(world.first)), token: "s3cr3t" });
  expect(written).toMatchObject({ version: (await world.record())?.version });
  expect(JSON.stringify(world.ports.table.items())).not.toContain("s3cr3t");
});

const tick = { nodeId: "i-0123456789abcdef0", tickId: "t" };

it("reads a message with a field that it does not know", () => {
  const body = JSON.stringify({ ...tick, ...NEW });
  expect(parseMessage(body, `${FORMAT + 1}`)).toEqual({ kind: "tick", tick });
});

it("names the format of a message outside its body", async () => {
  const send = vi.fn(async () => ({}));
  await createTicks({ send }, "url").send(tick, 0);
  const hint = { key: "k", reason: "gone", occurredAt: new Date(), why: "" };
  await createHints({ send }, { "drain-client": "url" }).send("drain-client", [
    { nodeId: tick.nodeId, hint },
  ]);
  const [single, batch] = send.mock.calls.map(([{ input }]) => input);
  for (const { MessageAttributes, MessageBody } of [single, ...batch.Entries]) {
    expect(MessageAttributes.format.StringValue).toBe(`${FORMAT}`);
    expect(MessageBody).not.toContain("format");
  }
});
