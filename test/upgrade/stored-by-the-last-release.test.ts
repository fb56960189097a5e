// What 46bf06b has stored or queued has to open after an upgrade.
import { expect, it } from "vitest";
import { parseMessage } from "../../core/contracts/events/messages.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { NodeItem } from "../../core/contracts/stored/node-item.ts";
import { HealWorld, startSettledSweeping } from "../helpers/launches.ts";
import { rotatingToken } from "../helpers/rotating.ts";

/** As 46bf06b wrote it when an instance went back into the warm pool. It is kept for seven days. */
const RECORD = {
  pk: "node#i-00000000000000001",
  sk: "record",
  nodeId: "i-00000000000000001",
  flow: "drain-client",
  group: "nomad-clients",
  intents: [
    {
      key: "hook/drover-terminate/00000000-0000-4000-8000-000000000010",
      reason: "terminate-hook",
      eventId: "00000000-0000-4000-8000-000000000011",
      account: "111111111111",
      group: "nomad-clients",
      occurredAt: "2026-01-01T00:00:31.000Z",
      receivedAt: "2026-01-01T00:00:31.000Z",
      deadlineAt: "2026-01-01T00:15:31.000Z",
      hook: {
        group: "nomad-clients",
        name: "drover-terminate",
        token: "00000000-0000-4000-8000-000000000010",
        since: "2026-01-01T00:00:31.000Z",
      },
      notATermination: "the instance goes back to the warm pool",
    },
  ],
  deadlineAt: "2026-01-01T00:15:31.000Z",
  drainId: "d6f85443-8aa1-48ac-b9f0-957fd18724f1",
  progress: {},
  version: 2,
  finished: {
    outcome: "not-a-termination",
    why: "the instance goes back to the warm pool; the hook is left to whoever looks after that",
    at: "2026-01-01T00:00:31.000Z",
  },
  createdAt: "2026-01-01T00:00:31.000Z",
  expiresAt: 1767830431,
};

it("reads the record of an instance that went back into the warm pool", () => {
  expect(NodeItem.safeParse(RECORD).error).toBeUndefined();
});

it.each(["warmed", "of-a-newer-version"])(
  "heals other nodes beside a record that ended %s",
  async (outcome) => {
    const world = new HealWorld();
    await startSettledSweeping(world);
    const [one = "", other = ""] = world.instances;
    const finished = { ...RECORD.finished, outcome };
    world.ports.table.put({ ...RECORD, pk: `node#${one}`, nodeId: one, finished });
    world.stop(one, "nomad");
    world.stop(other, "nomad");
    await world.clock.advance(900);
    expect(world.restarts(other)).toHaveLength(1);
  },
);

it("revokes the old token in time when the upgrade comes in the grace period", async () => {
  const world = rotatingToken({ graceSeconds: 600 });
  await world.clock.advance(120);
  await world.start();
  await world.clock.until(async () => Boolean((await world.record())?.attempt?.verifiedAt));
  const record = await world.record();
  if (!record?.attempt) throw new Error("no attempt");
  // 46bf06b wrote neither.
  const { oldRenewedAt: _, subject: __, ...attempt } = record.attempt;
  await world.world.rotations.put({ ...record, attempt });
  await world.clock.advance(900);
  expect([world.metric(METRICS.rotationStillUsed), world.thing.living().length]).toEqual([0, 1]);
});

it("takes a queued request to look for unused credentials", () => {
  expect(() => parseMessage('{"rotation":"backup","ask":{"kind":"tidy"}}')).not.toThrow();
});
