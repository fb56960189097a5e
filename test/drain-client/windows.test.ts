import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import type { MaintenanceWindow } from "../../core/contracts/config/groups.ts";
import { beginsAt } from "../../core/contracts/config/windows.ts";

const hour = (dayAndHour: string) => new Date(`2026-01-${dayAndHour}:00:00Z`);
// A Thursday.
const NOW = hour("01T12");
const DAYS: MaintenanceWindow["days"] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
const daily = (from: string, to: string, days = DAYS): MaintenanceWindow => ({ days, from, to });

describe("when work may begin", () => {
  it.each<[string, MaintenanceWindow[], begin: string, now?: string, latest?: string]>([
    ["at once where there are no windows", [], "01T12"],
    ["at once while a window is open", [daily("11:00", "13:00")], "01T12"],
    ["when the next one opens today", [daily("22:00", "23:00")], "01T22"],
    ["when the next one opens tomorrow", [daily("02:00", "05:00")], "02T02"],
    ["when the next one opens on a later day", [daily("02:00", "05:00", ["wed"])], "07T02"],
    [
      "in the earliest of several",
      [daily("02:00", "05:00", ["wed"]), daily("20:00", "21:00", ["sat"])],
      "03T20",
    ],
    ["in yesterday's, past midnight", [daily("23:00", "03:00", ["thu"])], "02T01", "02T01"],
    ["in the evening's, not before", [daily("23:00", "03:00", ["fri"])], "02T23", "02T01"],
    ["in time where no window comes first", [daily("22:00", "23:00")], "01T15", "01T12", "01T15"],
    ["now when it is late already", [daily("22:00", "23:00")], "20T00", "20T00", "01T15"],
  ])("is %s", (_, windows, begin, now = "01T12", latest = "20T00") => {
    expect(beginsAt(windows, hour(now), hour(latest))).toEqual(hour(begin));
  });

  it("is never before now, nor after the latest time unless that has passed", async () => {
    const time = fc
      .tuple(fc.integer({ min: 0, max: 23 }), fc.integer({ min: 0, max: 59 }))
      .map((parts) => parts.map((part) => String(part).padStart(2, "0")).join(":"));
    const window = fc.record({
      days: fc.subarray([...DAYS], { minLength: 1 }),
      from: time,
      to: time,
    });
    await fc.assert(
      fc.property(
        fc.array(window, { maxLength: 3 }),
        fc.integer({ min: -100_000, max: 1_000_000 }),
        (windows, seconds) => {
          const end = new Date(NOW.getTime() + seconds * 1_000);
          const begin = beginsAt(windows, NOW, end);
          expect(begin.getTime()).toBeGreaterThanOrEqual(NOW.getTime());
          expect(begin.getTime()).toBeLessThanOrEqual(Math.max(NOW.getTime(), end.getTime()));
        },
      ),
    );
  });
});
