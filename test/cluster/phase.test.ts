import { expect, it } from "vitest";
import { hasReached, phaseOf, stateOf } from "../../core/cluster/phase.ts";

const at = new Date(0);

it("a drain without a stored cordon has begun all the same", () => {
  expect(hasReached({ drain: { by: "operator" } }, "cordoned")).toBe(true);
  expect(hasReached({ admittedAt: at }, "cordoned")).toBe(false);
});

it("an ordered termination does not prove that the node is empty", () => {
  expect(phaseOf({ ineligibleAt: at, replacedAt: at })).toBe("cordoned");
  expect(phaseOf({ emptyAt: at, arrivedAt: at, replacedAt: at })).toBe("terminating");
});

it.each(["gaveUp", "cutShort"])(
  "%s keeps the phase, and withholds the proof of evacuation",
  (failure) => {
    const progress = { emptyAt: at, arrivedAt: at, [failure]: { at, why: "too late" } };
    expect(phaseOf(progress)).toBe("evacuated");
    expect(stateOf(progress)).toEqual({ phase: "failed", why: "too late" });
  },
);
