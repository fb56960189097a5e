import { expect, it } from "vitest";
import { RunId } from "../../core/contracts/ids.ts";
import { RunItem } from "../../core/contracts/stored/run-item.ts";
import { again, runPass, takeLease } from "../../core/engine/engine.ts";
import type { RunRecord } from "../../core/rolls/view.ts";
import { defineRun } from "../../lambdas/run-runbook/work.ts";
import { Runbooks } from "../helpers/runbooks.ts";

/** What Stop Run writes, and what the engine sets at the end of a pass. */
const NOT_OF_THE_PASS = ["version", "tick", "stopped", "lease", "waiting"];

/** A value of its own for every other field of the schema, so a new field is covered too. */
const PROGRESS = Object.fromEntries(
  Object.keys(RunItem.shape)
    .filter((field) => !NOT_OF_THE_PASS.includes(field))
    .map((field) => [field, `the pass's ${field}`]),
);

/**
 * Runs a pass that makes `changes`, while a real Stop Run writes the run's record.
 * @returns the record after the stop, and the record with which the engine repeats the pass.
 */
async function stopDuringPass(changes: object, before: Partial<RunRecord> = {}) {
  const scenario = new Runbooks();
  const id = RunId.parse("roll");
  const work = defineRun(id, await scenario.ports.runner());
  const askedAt = scenario.clock.now();
  const record = { version: 0, id, runbook: "Roll Group", eventId: "event", askedAt, ...before };
  const { record: taken } = await takeLease(work, () => ({ kind: "take", record }));
  if (!taken) throw new Error("the run was not leased");

  const opened: RunRecord[] = [];
  await runPass(
    {
      ...work,
      async run(pass) {
        opened.push(pass.record);
        pass.update(changes);
        return { step: "roll", result: again(60, "the roll continues") };
      },
      async writeJournal() {
        if (opened.length > 1) return;
        const stop = await scenario.runToEnd("Stop Run", { run: id, why: "a mistake" });
        expect(stop?.outcome).toBe("done");
      },
      // Checks the version like the table, which would refuse the values of `PROGRESS`.
      put: async (next) => (next.version === scenario.run(id)?.version ? next : undefined),
      async goOn() {},
    },
    taken,
  );
  expect(opened).toHaveLength(2);
  return { stored: scenario.run(id), repeated: opened[1] };
}

it("a stop that lands during a run's pass loses none of that pass's fields", async () => {
  const { repeated } = await stopDuringPass(PROGRESS);
  expect(repeated).toMatchObject(PROGRESS);
  expect(repeated?.stopped).toMatchObject({ why: "a mistake", isRequested: true });
});

it("the pass loses nothing that the stop has written", async () => {
  const { stored, repeated } = await stopDuringPass({});
  expect(stored?.stopped).toEqual({ why: "a mistake", at: expect.any(Date), isRequested: true });
  expect(repeated).toEqual(stored);
});

it("a field that the pass has cleared stays cleared", async () => {
  const { stored, repeated } = await stopDuringPass({ stayed: undefined }, { stayed: [] });
  expect(stored?.stayed).toEqual([]);
  expect(repeated?.stayed).toBeUndefined();
});
