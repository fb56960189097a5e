import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import { GroupName, NodeId, NomadNodeId, TickId } from "../../core/contracts/ids.ts";
import type { FlowName } from "../../core/contracts/names.ts";
import { followsTick } from "../../core/engine/engine.ts";
import { terminateIntent } from "../../core/nodes/intents.ts";
import {
  hasSeen,
  type Intent,
  mergeIntent,
  type NodeRecord,
  resumeDeferredDrain,
} from "../../core/nodes/record.ts";
import { terminateEvent, testConfig } from "../helpers/samples.ts";

const at = (second: number) => new Date(Date.UTC(2026, 0, 1, 0, 0, second));
const nodeId = NodeId.parse("i-0123456789abcdef0");
const nomadNodeId = NomadNodeId.parse("f146a976-43c1-0149-1e6c-a21449614ac0");
const group = GroupName.parse("nomad-clients");

const intent = (reason: Intent["reason"], second = 5, change: Partial<Intent> = {}): Intent => ({
  key: `${reason}/${second}`,
  reason,
  eventId: `${second}`,
  account: "111111111111",
  occurredAt: at(second),
  receivedAt: at(second),
  deadlineAt: at(second + 3_600),
  ...change,
});
const asked = (flow: FlowName) => ({ nodeId, flow, now: at(0), newId: () => `${flow}-work` });

function merged(flow: FlowName, record?: NodeRecord, ...intents: readonly Intent[]): NodeRecord {
  const result = intents.reduce((sum, each) => mergeIntent(sum, each, asked(flow)), record);
  if (!result) throw new Error("expected a record");
  return result;
}
const begun = (flow: FlowName, reason: Intent["reason"]) =>
  merged(flow, undefined, intent(reason, 0));

/** A hook of which its event tells. */
const told = (name: string, token: string, second = 1) =>
  intent("terminate-hook", second, {
    key: `hook/${name}/${token}`,
    hook: { group, name, token, since: at(second) },
  });
/** A hook at which the sweep has found the instance waiting. */
const found = (name: string) =>
  intent("terminate-hook", 1, {
    key: `found/${name}`,
    hook: { group, name, since: at(9) },
    deadlineAt: at(40),
  });
const hooks = ({ intents }: NodeRecord) =>
  intents.flatMap(({ hook }) => (hook ? [[hook.name, hook.token]] : []));

const JOINING = begun("join-client", "launch-hook");
const HEALING = begun("heal-node", "unhealthy");
/** The same, with a slot of the budget for the replacement. */
const GIVEN_UP = { ...HEALING, progress: { slot: { pool: "default", takenAt: at(3) } } };
const DRAINING = merged("drain-client", undefined, told("drain", "t1"));

describe("a terminate event", () => {
  const heard = (hook: string, time: string) => {
    const drain = { timeoutSeconds: 600 };
    const groups = [{ name: group, drain, terminateHooks: ["drover-terminate"] }];
    const event = terminateEvent({ LifecycleHookName: hook }, { time });
    return terminateIntent(event, { config: testConfig({ groups }), receivedAt: at(10) });
  };

  it.each([
    ["the event's own time", "2026-01-01T00:00:00Z", 600],
    ["its arrival when it is dated in the future", "2027-01-01T00:00:00Z", 610],
  ])("gets its deadline from the group's drain timeout, counted from %s", (_, time, deadline) => {
    expect(heard("drover-terminate", time).deadlineAt).toEqual(at(deadline));
  });

  it("of another tool's hook records that the instance is leaving, but gives Drover no hook to complete", () => {
    const other = heard("ship-logs", "2026-01-01T00:00:00Z");
    expect(other.hook).toBeUndefined();
    expect(merged("drain-client", undefined, other)).toMatchObject({ group });
    expect(heard("drover-terminate", "2026-01-01T00:00:00Z").hook?.name).toBe("drover-terminate");
  });
});

describe("an intent", () => {
  it("changes nothing when the same event comes again", () => {
    expect(merged("drain-client", DRAINING, told("drain", "t1"))).toBe(DRAINING);
  });

  it("with a new hook token reopens a finished record, and a repeated event does not", () => {
    const finished = { outcome: "drained" as const, why: "", at: at(10) };
    const record: NodeRecord = { ...DRAINING, version: 7, finished };
    expect(mergeIntent(record, told("drain", "t1"), asked("drain-client"))).toBeUndefined();
    const anew = merged("drain-client", record, told("drain", "t2"));
    expect(anew).toMatchObject({ version: 7, progress: {} });
    expect(anew.finished).toBeUndefined();
  });

  it("of a terminate hook does not inherit the earlier deadline of a waiting replacement", () => {
    const waiting = intent("replace", 1, { deadlineAt: at(30) });
    expect(merged("drain-client", undefined, waiting, told("drain", "t1")).deadlineAt).toEqual(
      at(3_601),
    );
  });

  it("never postpones the record's deadline, in any order of events", async () => {
    const seconds = fc.integer({ min: 0, max: 59 });
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.string(), seconds), { minLength: 1 }), (events) => {
        let record: NodeRecord | undefined;
        for (const [token, second] of events) {
          const before = record?.deadlineAt.getTime() ?? Number.POSITIVE_INFINITY;
          record = merged("drain-client", record, told("drain", token || "-", second));
          expect(record.deadlineAt.getTime()).toBeLessThanOrEqual(before);
        }
        const deadlines = record?.intents.map(({ deadlineAt }) => deadlineAt.getTime()) ?? [];
        expect(record?.deadlineAt.getTime()).toBe(Math.min(...deadlines));
      }),
    );
  });
});

it("a record accepts its current tick and the previous tick, but no older tick", () => {
  const tick = (id: string) => TickId.parse(id);
  const record = { ...DRAINING, tick: { id: tick("live"), replaced: tick("before"), at: at(10) } };
  const follows = ["live", "before", "older"].map((id) => followsTick(record, tick(id)));
  expect(follows).toEqual([true, true, false]);
  expect(followsTick({ version: 1 }, tick("live"))).toBe(false);
});

describe("a hook that both its event and the sweep report", () => {
  it("is stored once, in either order, and the second report does not change the deadline", () => {
    const both = [told("drain", "t1"), found("drain")];
    for (const intents of [both, both.toReversed()]) {
      const record = merged("drain-client", undefined, ...intents);
      expect(hooks(record)).toEqual([["drain", "t1"]]);
      expect(record.deadlineAt).toEqual(intents[0]?.deadlineAt);
      expect(record.intents[0]?.deadlineAt).toEqual(record.deadlineAt);
    }
  });

  it("is not stored again after Drover has completed the hook", () => {
    const over = { at: at(20), by: "drover" as const };
    const intents = DRAINING.intents.map((each) => ({
      ...each,
      ...(each.hook && { hook: { ...each.hook, over } }),
    }));
    expect(merged("drain-client", { ...DRAINING, intents }, found("drain")).intents).toEqual(
      intents,
    );
  });

  it("is stored separately if the hook's name or token differs", () => {
    const record = merged("drain-client", DRAINING, found("logs"), told("drain", "t2"));
    expect(hooks(record)).toEqual([
      ["drain", "t1"],
      ["logs", undefined],
      ["drain", "t2"],
    ]);
  });

  it("does not reopen a cancelled drain, although a different hook does", () => {
    const finished = { outcome: "cancelled" as const, why: "an operator wants it", at: at(30) };
    const cancelled = { ...DRAINING, finished };
    expect(mergeIntent(cancelled, found("drain"), asked("drain-client"))).toBeUndefined();
    expect(hooks(merged("drain-client", cancelled, found("logs")))).toEqual([["logs", undefined]]);
  });
});

it("EC2's last state change does not reopen the record of an instance that is gone and cleaned up", () => {
  const last = intent("state-change", 1);
  const finished = { outcome: "drained" as const, why: "", at: at(30) };
  const gone = { ...DRAINING, finished, progress: { goneAt: at(29) } };
  expect(mergeIntent(gone, last, asked("drain-client"))).toBeUndefined();
  expect(merged("drain-client", { ...DRAINING, finished }, last).intents).toEqual([last]);
});

describe("the operation after one that has found the instance gone", () => {
  const finished = { outcome: "instance-gone" as const, why: "", at: at(30) };
  const progress = { lossRecordedAt: at(28), goneAt: at(29) };
  const progressAfter = (reason: Intent["reason"]) =>
    merged("drain-client", { ...DRAINING, finished, progress }, intent(reason, 60)).progress;

  it("knows that the lost data is recorded, but has to establish the end itself", () => {
    expect(progressAfter("gone")).toEqual({ lossRecordedAt: at(28) });
  });

  it("records the lost data anew if the instance turns out to have lived on", () => {
    expect(progressAfter("terminate-hook")).toEqual({});
  });
});

describe("an intent for a different flow than the record's", () => {
  it("a termination ends a join, and the record keeps the Nomad node id and the smoke job", () => {
    const join = { smokeRun: "smoke/drover-1" };
    const joining = { ...JOINING, version: 3, nomadNodeId, progress: { join } };
    const leaving = merged("drain-client", joining, intent("terminate-hook"));
    expect(leaving).toMatchObject({ flow: "drain-client", version: 3, nomadNodeId });
    expect(leaving.intents.map(({ reason }) => reason)).toEqual(["terminate-hook"]);
    expect(leaving.progress.join).toEqual(join);
  });

  it("a Spot interruption ends healing, even if the warning's timestamp is a second older", () => {
    const healing = { ...merged("heal-node", undefined, intent("unhealthy", 5)), nomadNodeId };
    const warned = merged("drain-client", healing, intent("spot-interruption", 4));
    expect(warned).toMatchObject({ flow: "drain-client", nomadNodeId });
    expect(mergeIntent(warned, intent("unhealthy", 9), asked("heal-node"))).toBeUndefined();
  });

  it("a joining instance is not healed, and a draining instance does not join", () => {
    expect(mergeIntent(JOINING, intent("unhealthy"), asked("heal-node"))).toBeUndefined();
    expect(mergeIntent(DRAINING, intent("launch-hook"), asked("join-client"))).toBeUndefined();
  });

  it("a delayed announcement does not register a node that has been withdrawn since", () => {
    const finished = { outcome: "deregistered" as const, why: "", at: at(10) };
    const withdrawn = {
      ...merged("register-node", undefined, intent("withdrawn", 9)),
      finished,
    };
    expect(mergeIntent(withdrawn, intent("announced", 5), asked("register-node"))).toBeUndefined();
    expect(merged("register-node", withdrawn, intent("announced", 20)).intents).toMatchObject([
      { reason: "announced" },
    ]);
  });
});

describe("a repeated intent during an open operation", () => {
  const alarm = (second: number, change: Partial<Intent> = {}) =>
    intent("unhealthy", second, { found: "alarm status-of-web", ...change });
  const times = Array.from({ length: 500 }, (_, n) => n);

  it("is merged into one intent with the latest timestamp, however often the alarm fires", () => {
    const record = merged("heal-node", undefined, ...times.map((n) => alarm(n)));
    expect(record.intents).toHaveLength(1);
    expect(record.intents[0]).toMatchObject({ occurredAt: at(499) });
    expect(record.deadlineAt).toEqual(at(3_600));
    expect(record.heard?.length).toBeLessThanOrEqual(20);
    expect(hasSeen(record, "unhealthy/498")).toBe(true);
  });

  it("does not replace a newer intent when it arrives late", () => {
    const late = merged("heal-node", undefined, alarm(9), alarm(1));
    expect(late.intents.map(({ key }) => key)).toEqual(["unhealthy/9"]);
    expect(hasSeen(late, "unhealthy/1")).toBe(true);
  });

  it("is not written into the journal once more", () => {
    const record = merged("heal-node", undefined, alarm(1, { told: true }), alarm(2));
    expect(record.intents).toMatchObject([{ key: "unhealthy/2", told: true }]);
  });

  it("stays separate if its reason or finding differs", () => {
    const intents = [
      intent("state-change", 1, { found: "EC2 says stopping" }),
      intent("state-change", 2, { found: "EC2 says terminated" }),
      intent("health", 3, { found: "EC2 says terminated" }),
    ];
    expect(merged("drain-client", undefined, ...intents).intents).toMatchObject(intents);
  });

  it("never grows the record beyond 40 intents, and never displaces a hook", () => {
    const more = times.map((n) => alarm(n, { found: `found ${n}` }));
    const record = merged("drain-client", DRAINING, ...more);
    expect(record.intents.length).toBeLessThanOrEqual(40);
    expect(hooks(record)).toHaveLength(1);
    expect(record.intents.at(-1)?.key).toBe("unhealthy/499");
  });
});

const CHOICE = ["rebalance", "health", "left-over"] as const;

describe("a voluntary intent", () => {
  it.each(CHOICE)("interrupts neither a join nor healing: %s is deferred, once", (reason) => {
    for (const record of [JOINING, HEALING]) {
      const kept = mergeIntent(record, intent(reason), asked("drain-client"));
      expect(kept).toMatchObject({ flow: record.flow, intents: record.intents });
      expect(kept?.later).toEqual([intent(reason)]);
      expect(kept && hasSeen(kept, intent(reason).key)).toBe(true);
      expect(mergeIntent(kept, intent(reason), asked("drain-client"))).toBe(kept);
    }
  });

  it("is marked as seen, but not deferred, if the policy ignores its reason", () => {
    const ignoring = { ...asked("drain-client"), isIgnored: () => true };
    const kept = mergeIntent(JOINING, intent("rebalance"), ignoring);
    expect(kept?.later).toBeUndefined();
    expect(kept && hasSeen(kept, "rebalance/5")).toBe(true);
  });

  it("to replace an instance is dropped during a join or healing, until healing holds a budget slot", () => {
    const replace = intent("replace");
    expect(mergeIntent(JOINING, replace, asked("drain-client"))).toBeUndefined();
    expect(mergeIntent(HEALING, replace, asked("drain-client"))).toBeUndefined();
    expect(mergeIntent(GIVEN_UP, replace, asked("drain-client"))).toMatchObject({
      flow: "drain-client",
      intents: [replace],
    });
  });

  it("stays deferred during a forced drain", () => {
    const healing = mergeIntent(HEALING, intent("health"), asked("drain-client"));
    const drain = mergeIntent(healing, intent("spot-interruption", 9), asked("drain-client"));
    expect(drain).toMatchObject({ flow: "drain-client", later: [{ reason: "health" }] });
  });
});

describe("a voluntary drain", () => {
  const waiting = begun("drain-client", "health");

  it.each([
    ["join-client", "launch-hook"],
    ["heal-node", "unhealthy"],
  ] as const)("that has not begun yields to %s, and resumes afterwards", (flow, reason) => {
    const record = mergeIntent(waiting, intent(reason), asked(flow));
    expect(record).toMatchObject({ flow, later: waiting.intents });
    if (!record) return;
    const finished = { outcome: "recovered" as const, why: "", at: at(60) };
    const again = resumeDeferredDrain({ ...record, finished }, () => true, {
      ...asked(flow),
      now: at(60),
    });
    expect(again).toMatchObject({
      flow: "drain-client",
      intents: [{ key: "health/0", receivedAt: at(60), deadlineAt: at(3_600) }],
      after: { flow, outcome: "recovered" },
    });
    expect(again?.later).toBeUndefined();
    expect(resumeDeferredDrain({ ...record, finished }, () => false, asked(flow))).toBeUndefined();
  });

  it("that has begun yields to neither healing nor a launch", () => {
    const begunAlready = { ...waiting, progress: { ineligibleAt: at(3) } };
    expect(mergeIntent(begunAlready, intent("unhealthy"), asked("heal-node"))).toBeUndefined();
    expect(mergeIntent(begunAlready, intent("launch-hook"), asked("join-client"))).toBeUndefined();
  });

  it("that healing has handed over yields to a launch, but not to more healing", () => {
    const handedOver = merged("drain-client", GIVEN_UP, intent("replace"));
    expect(mergeIntent(handedOver, intent("unhealthy"), asked("heal-node"))).toBeUndefined();
    const joining = mergeIntent(handedOver, intent("launch-hook"), asked("join-client"));
    expect(joining).toMatchObject({ flow: "join-client" });
    expect(joining?.later).toBeUndefined();
  });

  it("does not yield to a launch event that the record has already seen", () => {
    const heard = { ...waiting, heard: ["launch-hook/5"] };
    expect(mergeIntent(heard, intent("launch-hook"), asked("join-client"))).toBeUndefined();
  });

  it("takes neither an intent nor a deadline from an event that the policy ignores", () => {
    const isIgnored = ({ reason }: Intent) => reason === "rebalance";
    const ignoring = { ...asked("drain-client"), isIgnored };
    const both = mergeIntent(waiting, { ...intent("rebalance"), deadlineAt: at(9) }, ignoring);
    expect(both).toMatchObject({ intents: waiting.intents, deadlineAt: waiting.deadlineAt });
    const ignored = { ...begun("drain-client", "rebalance"), deadlineAt: at(9) };
    expect(mergeIntent(ignored, intent("health"), ignoring)).toMatchObject({
      intents: [{ reason: "health" }],
      deadlineAt: intent("health").deadlineAt,
    });
  });
});

describe("an instance that gets a new root volume", () => {
  const draining = {
    ...begun("drain-client", "root-volume-hook"),
    intents: [{ ...intent("root-volume-hook"), confirmed: true }],
    progress: { ineligibleAt: at(1), slot: { pool: "default" } },
  };
  const both = [...draining.intents, intent("health"), intent("left-over")];

  it.each([undefined, { outcome: "root-volume-replaced" as const, why: "", at: at(9) }])(
    "joins again, and defers its scheduled change until after the join (finished: %o)",
    (finished) => {
      const record = { ...draining, intents: both, ...(finished && { finished }) };
      const joining = mergeIntent(record, intent("new-root-volume"), asked("join-client"));
      expect(joining).toMatchObject({ flow: "join-client", later: [{ reason: "health" }] });
      expect(joining?.progress.slot).toBeUndefined();
    },
  );
});

it("a rule's request does not erase an earlier request that arrives after it", () => {
  const drain = intent("asked", 1, { asked: { run: "a", action: "drain", until: at(9_000) } });
  const cordon = intent("asked", 2, {
    rule: "alarm",
    asked: { run: "b", action: "cordon", until: at(60) },
  });
  expect(merged("drain-client", undefined, cordon, drain).intents).toEqual([drain]);
});
