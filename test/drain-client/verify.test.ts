import { expect, it } from "vitest";
import { lifecycleOf } from "../../core/contracts/lifecycle.ts";
import { verify } from "../../lambdas/drain-client/verify.ts";
import { at, HOUR, intent, NOW, policiesWith, request } from "../helpers/intents.ts";

const ENDING = { state: "Terminating:Wait" };
const RUNS = { state: "running", lifeCycle: "spot" };
const ON_DEMAND = { instance: { ...RUNS, lifeCycle: "on-demand" } };
const RESERVED = { instance: { ...RUNS, lifeCycle: "capacity-block" } };
const STOPPED = { instance: { ...RUNS, state: "stopped" } };
const DRAINED = { progress: { drain: {} } };
const CONFIRMED = { confirmed: true };

const hook = (since, name = "drain") =>
  intent("terminate-hook", 900, { key: `${name}${since}`, hook: { name, since: at(since) } });
const spot = (age, more) =>
  intent("spot-interruption", 120 - age, { occurredAt: at(-age), ...more });
const capacity = (left) => intent("capacity-interruption", left);
const stop = (more) => intent("state-change", 30, more);
const health = intent("health", 240 * HOUR);
const rebalance = intent("rebalance", HOUR);
const repair = intent("replace", HOUR);
const leftOver = intent("left-over", HOUR);
const scaleIn = intent("asked", HOUR, { scaleIn: true });

function judge(intents, { state = "InService", progress = {}, ...seen }) {
  const context = { policies: policiesWith(), progress, now: NOW };
  return verify(intents, { lifecycle: lifecycleOf(state), instance: RUNS, ...seen }, context);
}

/** The first intent is judged. The others stand beside it. */
it.each([
  ["a hook of an instance that ends", [hook(0)], ENDING, undefined],
  [
    "a hook of a root volume",
    [intent("root-volume-hook", 900)],
    { state: "ReplacingRootVolume:Wait" },
    undefined,
  ],
  ["a retained instance", [intent("retained", 900)], { state: "Terminating:Retained" }, undefined],
  ["a hook of an instance in service", [hook(0)], {}, "is not terminating"],
  [
    "a confirmed hook of an instance that is back",
    [{ ...hook(0), ...CONFIRMED }],
    {},
    "is not terminating",
  ],
  ["an older event about a hook", [hook(0), hook(5)], ENDING, "newer event"],
  [
    "an event that a forged one claims to follow",
    [{ ...hook(0), ...CONFIRMED }, hook(5)],
    ENDING,
    undefined,
  ],
  ["an event about another hook", [hook(0), hook(5, "logs")], ENDING, undefined],

  ["a Spot warning", [spot(149)], {}, undefined],
  [
    "a warning of a hibernation, which has no time",
    [spot(100, { deadlineAt: at(-100) })],
    {},
    undefined,
  ],
  ["a Spot warning that is over", [spot(150)], {}, "expired"],
  ["a Spot warning for another kind of instance", [spot(0)], ON_DEMAND, "not a Spot instance"],
  ["a Spot warning while EC2 was not asked", [spot(500)], { instance: undefined }, undefined],
  ["a replayed warning", [spot(0, { replayed: true })], {}, undefined],
  ["a replayed warning beside a hook", [spot(0, { replayed: true }), hook(0)], ENDING, "replayed"],
  ["a real warning beside a hook", [spot(0), hook(0)], ENDING, undefined],
  ["a warning whose drain is done", [spot(420, CONFIRMED)], DRAINED, undefined],
  ["a warning that has not come true", [spot(421, CONFIRMED)], DRAINED, "still in service"],
  [
    "a warning for an instance that has stopped",
    [spot(421, CONFIRMED)],
    { ...DRAINED, ...STOPPED },
    undefined,
  ],
  [
    "a warning for an instance in standby",
    [spot(421, CONFIRMED)],
    { ...DRAINED, state: "Standby" },
    undefined,
  ],
  ["a warning that was never acted on", [spot(200, CONFIRMED)], {}, "expired"],
  ["an old warning that arrives during a drain", [spot(200)], DRAINED, "expired"],
  ["the end of reserved capacity", [capacity(-29)], RESERVED, undefined],
  [
    "the end of reserved capacity that is over",
    [capacity(-30)],
    RESERVED,
    "interruption warning has expired",
  ],
  [
    "the same for a Spot instance",
    [capacity(100)],
    {},
    "not in a time-limited capacity reservation",
  ],
  [
    "the same for an On-Demand instance",
    [capacity(100)],
    ON_DEMAND,
    "not in a time-limited capacity reservation",
  ],

  ["a stop", [stop()], STOPPED, undefined],
  ["a stop that EC2 does not show", [stop()], {}, "EC2 reports the instance as running"],
  [
    "a stop of an instance that starts",
    [stop()],
    { instance: { ...RUNS, state: "pending" } },
    "EC2 reports the instance as pending",
  ],
  ["a stop that lasts", [stop(CONFIRMED)], STOPPED, undefined],
  ["a stop that is over", [stop({ ...CONFIRMED, receivedAt: at(-60) })], {}, "is running again"],
  ["a stop that was just confirmed", [stop({ ...CONFIRMED, receivedAt: at(-59) })], {}, undefined],

  ["a scheduled change", [health], { scheduledAt: at(HOUR) }, undefined],
  ["a scheduled change at its last moment", [health], { scheduledAt: at(300) }, undefined],
  ["a change that was not read", [health], {}, undefined],
  ["a cancelled change", [health], { scheduledAt: null }, "no scheduled event"],
  [
    "a cancelled change during its drain",
    [health],
    { ...DRAINED, scheduledAt: null },
    "no scheduled event",
  ],
  [
    "a cancelled change of an instance that is being replaced",
    [health],
    { scheduledAt: null, progress: { replacedAt: NOW } },
    undefined,
  ],
  [
    "a request beside a cancelled change",
    [request("drain"), health],
    { scheduledAt: null },
    undefined,
  ],
  ["a change that has begun", [health], { scheduledAt: NOW }, undefined],
  [
    "a change that began long ago",
    [{ ...health, receivedAt: at(-6 * HOUR) }],
    { scheduledAt: at(-6 * HOUR) },
    "does not force a drain",
  ],
  [
    "a change that begins during its drain",
    [intent("health", 0)],
    { scheduledAt: NOW, progress: { planClass: "maintenance" } },
    undefined,
  ],
  [
    "a late request beside a change that has begun",
    [intent("asked", 10), health],
    { scheduledAt: NOW },
    undefined,
  ],

  ["a recommendation", [rebalance], {}, undefined],
  ["a recommendation while EC2 was not asked", [rebalance], { instance: undefined }, undefined],
  ["a recommendation for an On-Demand instance", [rebalance], ON_DEMAND, "not a Spot instance"],
  ["a request for an On-Demand instance", [request("drain")], ON_DEMAND, undefined],
  [
    "a request for an instance in standby",
    [request("drain")],
    { state: "Standby" },
    "not in service",
  ],
  [
    "the same once it is cordoned",
    [request("drain")],
    { state: "Standby", progress: { ineligibleAt: NOW } },
    undefined,
  ],
  ["a request for an instance that ends", [request("drain")], ENDING, undefined],
  ["a repair", [repair], { isHealthy: false }, undefined],
  ["a repair of a node that has recovered", [repair], { isHealthy: true }, "healthy again"],
  ["a request beside that", [request("drain"), repair], { isHealthy: true }, undefined],
  ["a node that is left over", [leftOver], { isDrained: true }, undefined],
  ["a node that is not left over", [leftOver], { isDrained: false }, "Drover did not drain it"],
  ["a request beside that one", [request("drain"), leftOver], { isDrained: false }, undefined],

  ["a scale-in", [scaleIn], { isUnneeded: true }, undefined],
  ["a scale-in that is withdrawn", [scaleIn], { isUnneeded: false }, "no longer asks"],
  [
    "a request beside a withdrawn scale-in",
    [request("drain"), scaleIn],
    { isUnneeded: false },
    undefined,
  ],
  ["a scale-in beside another reason", [scaleIn, health], {}, "another reason"],
  ["a scale-in beside an ignored reason", [scaleIn, rebalance], {}, undefined],
  ["a scale-in beside a refuted reason", [scaleIn, health], { scheduledAt: null }, undefined],
  [
    "a scale-in that was carried out",
    [scaleIn, hook(0)],
    { ...ENDING, progress: { replacedAt: NOW } },
    undefined,
  ],
  ["a release", [request("release"), health], {}, undefined],
  [
    "a release of an instance that ends",
    [request("release"), hook(0)],
    ENDING,
    "forced drain takes precedence",
  ],
  [
    "an expired request for it",
    [request("drain", NOW), hook(0)],
    ENDING,
    "forced drain takes precedence",
  ],
  ["a current request for it", [request("drain", at(1)), hook(0)], ENDING, undefined],
])("%s", (_, intents, seen, why) => {
  const { kept, dropped } = judge(intents, seen);
  const isFirst = ({ key }) => key === intents[0].key;
  expect(kept.some(isFirst)).toBe(why === undefined);
  const found = dropped.filter(({ intent }) => isFirst(intent)).map((each) => each.why);
  expect(found.map((text) => (text.includes(why) ? why : text))).toEqual(why ? [why] : []);
});

it.each([
  ["follows EC2", at(5 * HOUR), {}, at(5 * HOUR)],
  ["follows EC2 during its drain, too", at(5 * HOUR), { planClass: "maintenance" }, at(5 * HOUR)],
  ["is Drover's patience once the change has begun", NOW, {}, at(6 * HOUR)],
  ["stays if the node was drained for it", NOW, { planClass: "maintenance" }, health.deadlineAt],
  ["stays if EC2 was not asked", undefined, {}, health.deadlineAt],
])("the deadline of a scheduled change %s", (_, scheduledAt, progress, deadlineAt) => {
  const { kept } = judge([health, repair], { scheduledAt, progress });
  expect(kept.map((each) => each.deadlineAt)).toEqual([deadlineAt, repair.deadlineAt]);
});
