import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import * as z from "zod";
import { Config } from "../../core/contracts/config/index.ts";
import { REPOSITORY } from "../helpers/samples.ts";

const PAGE = readFileSync(join(REPOSITORY, "docs/concepts/what-drover-may-do.md"), "utf8");
/** A figure, its unit, and the setting whose default it is: "10 minutes (`heal.toleranceSeconds`)". */
const FIGURE = /\b(\d+)(%| [a-z ]+?) \(`([\w.]+)`\)/g;
const SECONDS = { " minutes": 60, " hour": 3_600 };

const file = z.toJSONSchema(Config, { io: "input", target: "draft-7" });

/** The page names the settings of a group without `groups[]`. */
function defaultOf(setting) {
  const names = setting.split(".");
  const start = names[0] in file.properties ? file : file.properties.groups.items;
  return names.reduce((schema, name) => schema.properties[name], start).default;
}

it("the figures in what-drover-may-do.md are the schema's defaults", () => {
  const figures = [...PAGE.matchAll(FIGURE)];
  expect(figures.length).toBeGreaterThan(10);
  for (const [text, count, unit, setting] of figures) {
    const isShare = unit === "%" && !setting.endsWith("Percent");
    const written = isShare ? `${count}%` : Number(count) * (SECONDS[unit] ?? 1);
    expect(written, text).toBe(defaultOf(setting));
  }
});

it("every figure in what-drover-may-do.md names its setting", () => {
  expect(PAGE.replaceAll(FIGURE, "").match(/\b\d+.{0,30}/g) ?? []).toEqual([]);
});
