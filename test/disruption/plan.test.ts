import { describe, expect, it } from "vitest";
import {
  canWait,
  deadlineOf,
  drains,
  isDue,
  isLastMoment,
  planOf,
} from "../../core/disruption/plan.ts";
import { at, HOUR, intent, NOW, policiesWith, request } from "../helpers/intents.ts";

const SATURDAY = [{ days: ["sat"], from: "02:00", to: "04:00" }];
const OPENS = new Date("2026-01-03T02:00:00Z");

const INTENTS = {
  hook: intent("terminate-hook", 900),
  spot: intent("spot-interruption", 100),
  capacity: intent("capacity-interruption", 600),
  stop: intent("state-change", 30),
  gone: intent("gone", 800),
  retained: intent("retained", 850),
  "root volume": intent("root-volume-hook", 890),
  rebalance: intent("rebalance", 5 * HOUR),
  "scheduled change": intent("health", 240 * HOUR),
  "imminent change": intent("health", 900),
  repair: intent("replace", 4 * HOUR),
  "left over": intent("left-over", 3 * HOUR),
  "scale-in": intent("asked", 2 * HOUR, { scaleIn: true }),
  Cordon: request("cordon", at(HOUR)),
  Drain: request("drain", at(HOUR)),
  Replace: request("replace"),
  Release: request("release"),
  "expired Drain": request("drain", NOW),
};
const FORCED = ["hook", "spot", "capacity", "stop", "gone", "retained", "root volume"];
const ACTIONS = ["ignore", "cordon", "drain", "replace"];

const plan = (names, events = {}, more = {}) =>
  planOf(
    names.map((name) => INTENTS[name]),
    { policies: policiesWith({ events }), now: NOW, ...more },
  );
const inWords = ({ class: kind, action, startAfter }) =>
  `${kind} ${action}${startAfter ? " later" : ""}`;

/** What one reason asks for by itself. */
function alone(name, { rebalance, health, leftOver }) {
  if (FORCED.includes(name)) return "forced drain";
  const isIgnored = health.action === "ignore";
  return {
    rebalance: `voluntary ${rebalance}`,
    "scheduled change": `voluntary ${health.action}${health.windows.length && !isIgnored ? " later" : ""}`,
    "imminent change": isIgnored ? "voluntary ignore" : `maintenance ${health.action}`,
    repair: "repair replace",
    "left over": leftOver === "report" ? "voluntary ignore" : "voluntary replace",
    "scale-in": "voluntary scale-in",
    Cordon: "voluntary cordon",
    Drain: "voluntary drain",
    Replace: "voluntary replace",
    Release: "voluntary uncordon",
    "expired Drain": "voluntary uncordon",
  }[name];
}

/** Which of two reasons decides, by what each asks for alone. */
function together(names, events) {
  const asks = names.map((name) => ({ name, plan: alone(name, events) }));
  const find = (pattern) => asks.find(({ plan }) => pattern.test(plan))?.plan;
  const urgent = find(/^forced/) ?? find(/^maintenance (drain|replace)/);
  if (urgent) return urgent;
  const asked = asks.find(({ name }) => INTENTS[name].asked)?.plan;
  // A failing node is drained with a deadline, also if an operator says what becomes of its instance.
  if (asked)
    return find(/^repair/) ? asked.replace(/^voluntary(?= drain| replace)/, "repair") : asked;
  const strongest = find(/^repair/) ?? find(/replace$/) ?? find(/drain$/) ?? find(/^maintenance/);
  const isReported = names.includes("left over") ? "voluntary ignore" : undefined;
  return (
    strongest ??
    find(/cordon$/) ??
    isReported ??
    find(/later$/) ??
    find(/scale-in/) ??
    "voluntary ignore"
  );
}

const POLICIES = ACTIONS.flatMap((rebalance) =>
  ACTIONS.flatMap((action) =>
    [[], SATURDAY].flatMap((windows) =>
      ["report", "replace"].map((leftOver) => ({
        rebalance,
        health: { action, windows },
        leftOver,
      })),
    ),
  ),
);

describe.each(Object.keys(INTENTS))("under every policy, %s", (name) => {
  it("has its own plan", () => {
    for (const events of POLICIES) expect(inWords(plan([name], events))).toBe(alone(name, events));
  });

  it("and any other reason never add up to a third plan", () => {
    // A record has one request, and EC2 names one next change.
    const others = Object.keys(INTENTS).filter(
      (other) =>
        other !== name &&
        !(INTENTS[other].asked && INTENTS[name].asked) &&
        !(INTENTS[other].reason === "health" && INTENTS[name].reason === "health"),
    );
    for (const events of POLICIES) {
      for (const other of others) {
        const names = [name, other];
        const about = { names, events };
        expect({ ...about, plan: inWords(plan(names, events)) }).toEqual({
          ...about,
          plan: together(names, events),
        });
      }
    }
  });
});

it.each([
  [["hook"], { deadlineAt: at(900), endsAt: undefined }],
  [["hook", "spot"], { deadlineAt: at(100), endsAt: at(100) }],
  [["hook", "scheduled change"], { deadlineAt: at(900), endsAt: at(240 * HOUR) }],
  [["imminent change", "Cordon"], { endsAt: at(900), intents: [INTENTS["imminent change"]] }],
  [
    ["scheduled change", "Cordon"],
    { holdUntil: at(HOUR), escalatesAt: at(240 * HOUR - 900), intents: [INTENTS.Cordon] },
  ],
  [["repair", "scale-in"], { deadlineAt: at(4 * HOUR), intents: [INTENTS.repair] }],
])("the plan for %j has its times", (names, times) => {
  expect(plan(names)).toMatchObject(times);
});

it("only a scheduled change is ever due", () => {
  const circumstances = { policies: policiesWith(), now: NOW };
  expect(["health", "rebalance"].map((reason) => isDue(intent(reason, 0), circumstances))).toEqual([
    true,
    false,
  ]);
});

it("a request that is meant for healing drains nothing", () => {
  expect(planOf([request("restart")], { policies: policiesWith(), now: NOW }).action).toBe(
    "cordon",
  );
});

it("nothing escalates without a scheduled change", () => {
  expect(plan(["Drain"]).escalatesAt).toBe(undefined);
});

it("an instance that AWS shows as ending is drained by force before its event has come", () => {
  expect(inWords(plan(["Cordon"], {}, { isEnding: true }))).toBe("forced drain");
});

describe("a maintenance window", () => {
  const events = { health: { windows: SATURDAY } };

  it("is waited for", () => {
    expect(plan(["scheduled change"], events).startAfter).toEqual(OPENS);
  });

  it.each([
    ["within the last one", "2025-12-27T03:59:00Z", undefined],
    ["outside of one", "2025-12-27T04:01:00Z", OPENS],
  ])("holds up work that began %s until %s", (_, time, startAfter) => {
    expect(plan(["scheduled change"], events, { cordonedAt: new Date(time) }).startAfter).toEqual(
      startAfter,
    );
  });
});

it.each([
  ["rebalance", 21_600, 901, false],
  ["rebalance", 21_600, 900, true],
  ["rebalance", 900, 1, false],
  ["rebalance", 900, 0, true],
  ["health", 900, 900, true],
])(
  "the last moment of %s, with a patience of %i s, %i s before its deadline: %s",
  (reason, patienceSeconds, left, is) => {
    const policies = policiesWith({ events: { patienceSeconds } });
    expect(isLastMoment(intent(reason, left), { policies, now: NOW })).toBe(is);
  },
);

it.each([
  [["hook"], true, false],
  [["imminent change"], true, false],
  [["repair"], true, true],
  [["scale-in"], true, true],
  [["Drain"], true, true],
  [["Cordon"], false, true],
  [["scheduled change"], false, true],
])("the plan for %j drains now: %s, and can wait: %s", (names, ...expected) => {
  const made = plan(names, { health: { windows: SATURDAY } });
  expect([drains(made), canWait(made)]).toEqual(expected);
});

const drain = (started, until, more = {}) => ({
  drain: { startedAt: at(started), forDeadlineAt: at(until), ...more },
});

it.each([
  ["the patience of a request that waits", ["Drain"], {}, 6 * HOUR],
  ["a drain's time for the surge", ["Drain"], { admittedAt: at(-10) }, 890],
  [
    "the drain's own",
    ["Drain"],
    { admittedAt: at(-10), ...drain(0, 900, { noDeadline: true }) },
    900,
  ],
  ["extended for batch jobs", ["Drain"], { ...drain(0, 900), extendedUntil: at(5_000) }, 5_000],
  ["the end of a hold", ["Drain"], { ...drain(0, 900), keptUntil: at(HOUR) }, HOUR],
  ["no hold that is overruled", ["Drain", "hook"], { keptUntil: at(HOUR) }, 900],
  ["the hook's, whenever the work was admitted", ["hook"], { admittedAt: at(-800) }, 900],
  [
    "the hook's, whatever a voluntary drain has used",
    ["hook"],
    drain(-800, 100, { noDeadline: true }),
    900,
  ],
  ["that of a forced drain", ["hook"], drain(0, 700), 700],
  ["moved forward by a hook's late event", ["hook"], drain(450, 1_000), 900],
  ["later for a drain that began late", ["hook"], drain(880, 930), 930],
  ["never after EC2 takes the instance", ["hook", "spot"], { extendedUntil: at(2_000) }, 100],
])("the deadline is %s", (_, names, progress, seconds) => {
  expect(deadlineOf(plan(names), progress, 900)).toEqual(at(seconds));
});
