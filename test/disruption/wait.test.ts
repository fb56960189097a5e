import { describe, expect, it } from "vitest";
import { type DrainTime, type ForcedMove, waitOf } from "../../core/disruption/wait.ts";

const SINGLE: ForcedMove = {
  name: "wiki",
  state: "last",
  isReplicated: false,
  surges: false,
  hasMigratingDisk: false,
  couldMove: true,
  migrationSeconds: 0,
};
const NOWHERE = { couldMove: false, shortage: { why: "no memory", isTotal: true } };
const STRANDED = { ...SINGLE, ...NOWHERE };
const SURGING = { ...SINGLE, surges: true };
const DOWN = { ...SINGLE, state: "down" };
const WEB = { ...SINGLE, name: "web", state: "safe", isReplicated: true };
const LEAVING = { ...WEB, state: "leaving" };
const DISK = { ...WEB, hasMigratingDisk: true };
const COMING = { isNodeComing: true };

/** For how long the drain waits while nothing changes. */
function secondsWaited(limit: DrainTime["limit"], moves, around, stopSeconds = 5): number {
  const total = limit === "spot" ? 120 : 900;
  for (let spentSeconds = 0; ; spentSeconds++) {
    const leftSeconds = total - spentSeconds;
    const time = {
      limit,
      spentSeconds,
      leftSeconds,
      stopSeconds,
      forceInSeconds: leftSeconds - 15,
    };
    if (!waitOf(moves, around, time)) return spentSeconds;
  }
}

describe("the seconds that a drain waits at a hook, and after a Spot warning", () => {
  it.each([
    ["a single replica that can move", [SINGLE], {}, 0, 0],
    ["one with nowhere to go", [STRANDED], {}, 600, 90],
    ["one that does not serve", [{ ...DOWN, ...NOWHERE }], COMING, 0, 0],
    ["one that surges", [SURGING], {}, 600, 60],
    ["a surge beside a service that could move", [SURGING, WEB], {}, 300, 60],
    ["that in a pool with capacity", [SURGING, WEB], { isScaled: true }, 600, 60],
    ["a service with replicas elsewhere", [{ ...WEB, ...NOWHERE }], COMING, 0, 0],
    ["that in an emptied group", [{ ...WEB, ...NOWHERE }], { ...COMING, isEmptied: true }, 300, 0],
    ["that in a growing pool", [{ ...WEB, ...NOWHERE }], { isGrowing: true }, 600, 0],
    ["a disk, while no node is coming", [{ ...DISK, ...NOWHERE }], {}, 0, 0],
    ["a disk, even beside a service that is down", [{ ...DISK, ...NOWHERE }, DOWN], COMING, 300, 0],
    [
      "a disk that needs a cordoned node",
      [{ ...DISK, ...NOWHERE }],
      { hasCordonedNode: true },
      300,
      30,
    ],
    ["a disk that may need one", [DISK], { hasCordonedNode: true }, 8, 8],
    ["a last replica in an emptied group", [STRANDED], { isEmptied: true }, 300, 90],
    ["one beside kept volumes", [STRANDED], { keptVolumes: "up" }, 300, 90],
    ["one beside kept services that are down", [STRANDED], { keptVolumes: "down" }, 0, 0],
    ["one beside a service that could move", [STRANDED, WEB], {}, 300, 90],
    ["one beside a slow migration", [STRANDED, { ...WEB, migrationSeconds: 785 }], {}, 100, 90],
    ["one beside a service that is down", [STRANDED, SURGING, DOWN], COMING, 0, 0],
    ["the same, if that can't move", [STRANDED, { ...DOWN, ...NOWHERE }], {}, 600, 90],
    ["one beside replicas that all leave", [STRANDED, SURGING, LEAVING], {}, 300, 0],
    ["the same, if they can't move", [STRANDED, { ...LEAVING, ...NOWHERE }], {}, 600, 90],
    ["one beside a disk", [STRANDED, SURGING, DISK], {}, 300, 0],
    ["one in a storm", [STRANDED], { isStorm: true }, 600, 0],
  ])("%s", (_, moves, around, hook, spot) => {
    expect([secondsWaited("hook", moves, around), secondsWaited("spot", moves, around)]).toEqual([
      hook,
      spot,
    ]);
  });
});

describe("the seconds that a replica waits for the replacement of its retired host", () => {
  const shop = { ...WEB, ...NOWHERE };
  const around = { ...COMING, isReplacedFirst: true };

  it.each([
    ["alone", [shop], {}, 300],
    ["if the replica fits elsewhere", [WEB], {}, 0],
    ["if its service is down", [{ ...shop, state: "down" }], {}, 0],
    ["once the replacement has joined", [shop], { isNodeComing: false }, 0],
    ["beside a service that is down", [shop, DOWN], {}, 0],
    ["beside a migrating disk", [shop, DISK], {}, 0],
    ["beside a slow migration", [shop, { ...WEB, migrationSeconds: 400 }], {}, 85],
  ])("%s", (_, moves, changes, seconds) => {
    expect(secondsWaited("hook", moves, { ...around, ...changes })).toBe(seconds);
  });

  it("beside a task that is slow to stop", () => {
    expect(secondsWaited("hook", [shop], around, 400)).toBe(100);
  });

  it("a neighbour's surge begins meanwhile", () => {
    const time = {
      limit: "hook",
      spentSeconds: 0,
      leftSeconds: 900,
      stopSeconds: 5,
      forceInSeconds: 885,
    };
    expect(waitOf([shop, SURGING], around, time)).toMatchObject({
      surges: true,
      capacity: { pace: "boot" },
    });
  });
});

it("leaves slow tasks twice their time to stop", () => {
  expect(secondsWaited("hook", [STRANDED], {}, 400)).toBe(100);
});

it.each([
  ["ec2", [STRANDED, SURGING], COMING, 0],
  ["maintenance", [STRANDED], {}, 0],
  ["maintenance", [STRANDED], COMING, 300],
  ["repair", [STRANDED], {}, 0],
  ["repair", [SURGING, DOWN], {}, 300],
] as const)("waits less if %s sets the deadline (%#)", (limit, moves, around, seconds) => {
  expect(secondsWaited(limit, moves, around)).toBe(seconds);
});
