import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import { exampleOf, fieldsOf } from "../../cli/runbooks.ts";
import { parseMessage } from "../../core/contracts/events/messages.ts";
import {
  detailOf,
  parseRunbookRequest,
  RUNBOOK_NAMES,
  RUNBOOKS,
  type Runbook,
  triggerErrors,
} from "../../core/contracts/events/runbooks.ts";
import { RUNBOOK_SOURCE } from "../../core/contracts/names.ts";
import { sampleConfig } from "../helpers/samples.ts";

const table = RUNBOOK_NAMES.map((name): [typeof name, Runbook] => [name, RUNBOOKS[name]]);

describe.each(table)("the runbook %s", (name, runbook) => {
  const { example, argument, fields } = runbook;

  it("understands its example, and shows the command for it", () => {
    expect(parseRunbookRequest(name, example)).toMatchObject({ asked: example });
    expect(exampleOf(name, runbook, example)).toMatch(/^drover run [a-z-]+ \S/);
    expect(Object.keys(fields)).toContain(argument);
  });

  it("describes each of its fields", () => {
    for (const { field, text } of fieldsOf(runbook)) expect(text, field).toMatch(/^[A-Z`].*\.$/);
  });

  it("refuses any other field, and any other type of a field", async () => {
    const others = fc
      .string({ minLength: 1 })
      .filter((field) => !(field in detailOf(runbook).shape));
    await fc.assert(
      fc.property(others, fc.jsonValue(), (field, value) => {
        const detail = Object.defineProperty({ ...example }, field, { value, enumerable: true });
        expect(parseRunbookRequest(name, detail)).toEqual({
          wrong: expect.stringContaining("no field"),
        });
      }),
    );
    const wrongValues = fc.oneof(
      fc.integer(),
      fc.constant(null),
      fc.dictionary(fc.string(), fc.string()),
    );
    await fc.assert(
      fc.property(fc.constantFrom(...Object.keys(example)), wrongValues, (field, value) => {
        const { wrong } = {
          wrong: undefined,
          ...parseRunbookRequest(name, { ...example, [field]: value }),
        };
        expect(wrong).toContain(`${field}: `);
      }),
    );
  });

  it("never fails on what somebody sends, whatever it is", async () => {
    await fc.assert(
      fc.property(fc.jsonValue(), (detail) => {
        expect(parseRunbookRequest(name, detail)).toHaveProperty("wrong");
      }),
    );
  });
});

it("an event with any detail reaches run-runbook, which can then say what is wrong", async () => {
  const envelope = { id: "e", account: "111111111111", region: "eu-central-1" };
  const time = "2026-01-01T00:00:00Z";
  await fc.assert(
    fc.property(
      fc.string({ minLength: 1 }),
      fc.dictionary(fc.string(), fc.jsonValue()),
      (type, detail) => {
        const event = { ...envelope, time, source: RUNBOOK_SOURCE, "detail-type": type, detail };
        expect(parseMessage(JSON.stringify(event)).kind).toBe("runbook");
      },
    ),
  );
});

it.each([
  ["a runbook that there is not", { run: "Drain Node" }, 'there is no runbook "Drain Node"'],
  ["a field that it has not", { with: { nodes: ["$.detail.id"], why: "w", fro: "1h" } }, '"fro"'],
  ["a wrong value", { with: { nodes: ["$.detail.id"], why: "w", for: "1y" } }, "for: must be"],
  ["nothing for a field that it needs", { with: { nodes: ["$.detail.id"] } }, "why: is missing"],
])("the configuration is refused with %s", (_what, change, wrong) => {
  const [trigger] = sampleConfig().runbooks?.on ?? [];
  if (!trigger) throw new Error("the sample has no trigger");
  expect(triggerErrors([trigger])).toEqual([]);
  const changed = { ...trigger, run: "Drain Nodes", ...change };
  expect(triggerErrors([changed]).join()).toContain(wrong);
});
