import { expect, it, onTestFinished, vi } from "vitest";
import { conclude, ok } from "../../cli/doctor/finding.ts";

it.each([
  [0, "1 ok, 0 wrong, 0 could not be checked"],
  [1, "1 ok, 1 note, 0 wrong, 0 could not be checked"],
  [2, "1 ok, 2 notes, 0 wrong, 0 could not be checked"],
])("the doctor's totals count %i notes separately, and the exit code is 0", (notes, totals) => {
  const log = vi.spyOn(console, "log").mockImplementation(() => {});
  onTestFinished(() => {
    log.mockRestore();
    process.exitCode = undefined;
  });
  const results = [ok("works"), ...Array(notes).fill(ok("works", "a suggestion"))];
  conclude(results.map((result) => ({ about: "nodes", ...result })));
  expect([log.mock.lastCall[0].trim(), process.exitCode]).toEqual([totals, 0]);
});
