import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import * as z from "zod";
import { compiled, encode } from "../../core/contracts/stored/codec.ts";
import { migrateItem } from "../../core/contracts/stored/formats.ts";
import { NodeItem } from "../../core/contracts/stored/node-item.ts";
import { RotationItem } from "../../core/contracts/stored/rotation-item.ts";
import { RunItem } from "../../core/contracts/stored/run-item.ts";
import { JournalItem } from "../../core/contracts/stored/table.ts";
import { Instant } from "../../core/contracts/util/time.ts";

const items = readFileSync("test/fixtures/releases/6faa4292/items.jsonl", "utf8")
  .trim()
  .split("\n")
  .map((line) => migrateItem(JSON.parse(line)));

it.each(Object.entries({ NodeItem, RunItem, RotationItem, JournalItem }))(
  "reads and writes a release's %s as zod does",
  (_name, schema) => {
    const fitting = items.filter((item) => schema.safeParse(item).success);
    expect(fitting.length).toBeGreaterThan(1);
    for (const item of fitting) {
      const value = compiled(schema).parse(item);
      expect(value).toEqual(schema.parse(item));
      expect(encode(schema, value)).toEqual(z.encode(schema, value));
    }
  },
);

const Visit = z.object({ times: z.array(z.object({ at: Instant })) });

it("writes nothing that the schema does not name", () => {
  const times = [{ at: new Date(0), token: "secret" }];
  for (const _use of ["first", "compiled"]) {
    expect(encode(Visit, { times })).toEqual({ times: [{ at: "1970-01-01T00:00:00.000Z" }] });
  }
});

it.each([Number.NaN, 3e14])("refuses the time %d, which could not be read again", (time) => {
  expect(() => encode(Visit, { times: [{ at: new Date(time) }] })).toThrow(/"at"/);
});
