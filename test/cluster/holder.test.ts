import { expect, it } from "vitest";
import { holderOf } from "../../core/cluster/holder.ts";
import { DRAIN_META_KEY } from "../../core/contracts/names.ts";

const minute = (n: number) => new Date(n * 60_000);
const DRAINED = {
  id: "n",
  eligible: false,
  lastDrain: { meta: {} },
  lastChange: "drain",
  eligibilitySince: minute(5),
};
const SHUT_DOWN = { isShutdownDrain: true };
const OWN = { lastDrain: { meta: { [DRAIN_META_KEY]: "id" } } };
const swept = (at: number, holder?: string) => ({
  at: minute(at),
  nodes: holder ? [{ nomadNodeId: "n", holder }] : [],
});

it.each([
  ["eligible again", { eligible: true }, swept(9, "others"), undefined],
  ["drained by an operator", {}, undefined, "others"],
  ["drained by Drover", OWN, swept(9), "drover"],
  ["drained by an operator, and then by a runbook", OWN, swept(9, "others"), "others"],
  ["cordoned long after a drain", { lastChange: "cordon" }, swept(9, "others"), "cordon"],
  ["cordoned, and the event is gone", { lastChange: undefined }, swept(9, "cordon"), "cordon"],
  ["shut down", { ...SHUT_DOWN, lastChange: undefined }, undefined, "agent"],
  [
    "made eligible, and shut down",
    { ...SHUT_DOWN, lastChange: "uncordon" },
    swept(4, "others"),
    "agent",
  ],
  ["drained, and shut down later", SHUT_DOWN, swept(9, "others"), "others"],
  ["drained, and shut down before the next sweep", SHUT_DOWN, swept(4), "others"],
  ["drained, and shut down before the first sweep", SHUT_DOWN, undefined, "others"],
  ["drained, seen eligible, and shut down", SHUT_DOWN, swept(9), "agent"],
  ["shut down twice", SHUT_DOWN, swept(9, "agent"), "agent"],
])("the holder of a node that was %s", (_, change, seen, holder) => {
  expect(holderOf({ ...DRAINED, ...change }, seen)).toBe(holder);
});
