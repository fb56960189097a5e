// Pages may move, but their names and the links in deployed alarms stay. names.test.ts keeps the paths of schemas and policies.
import { readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { describe, expect, it } from "vitest";
import { readManual } from "../../cli/commands/docs.ts";
import { FUNCTION_NAMES } from "../../core/contracts/functions.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { releases } from "./releases.ts";
import SECTIONS from "./sections.json" with { type: "json" };

/** Alarms link to the first up to 0.2.0, and to the second since. */
const ALARM_PAGES = ["docs/runbook.md", "docs/alarms.md"];
/** An alarm's name is its anchor, after the name of its function if it has one. */
const FUNCTION_PREFIX = new RegExp(`^(${FUNCTION_NAMES.join("|")})-`);

describe.each(releases())("of $name", ({ read }) => {
  const recorded = (file: string, place: string): string[] =>
    read(file).flatMap(([each, ...names]) => (each === place ? names : []));

  it("drover docs prints every page, by its name and by its former path", () => {
    const pages = recorded("declared", "files").filter((file) => /^docs\/.+\.md$/.test(file));
    expect(pages.length).toBeGreaterThan(5);
    for (const page of pages) expect(readManual(basename(page, ".md"))).toBe(readManual(page));
  });

  it.each(ALARM_PAGES)("every alarm has its heading in %s", (page) => {
    const headings = headingsOf(page);
    const anchors = recorded("deployed", "alarms").map((name) => name.replace(FUNCTION_PREFIX, ""));
    expect(anchors.length).toBeGreaterThan(20);
    expect(anchors.filter((anchor) => !headings.includes(anchor))).toEqual([]);
  });
});

it("drover docs prints every section of 0.7.0", () => {
  for (const [page, sections] of Object.entries(SECTIONS))
    for (const section of sections.split(" ")) expect(readManual(page, section)).toMatch(/^#/);
});

it.each([
  ["leave-a-zone", "## Leave a sick zone"],
  ["docs/reference/certificates.md#renew-the-ca", "### Renew the CA"],
  ["healing-rules#the-disruption-budget", "## The disruption budget"],
])("the former %s opens at %s", (link, heading) => {
  expect(readManual(link).split("\n")[0]).toBe(heading);
});

describe("of what 0.4.0 has released, but not recorded", () => {
  it.each([
    "bring-your-jobs",
    "concepts",
    "remove",
    "versions",
    "outages",
    "services",
    "troubleshooting",
  ])("drover docs prints %s", (name) => {
    expect(readManual(name)).toMatch(/^# /);
  });

  it.each(ALARM_PAGES)("the alerts of Prometheus have their headings in %s", (page) => {
    const alerts = [
      "target-down",
      "targets-missing",
      "servers-unhealthy",
      "vault-sealed",
      "host-disk-full",
      "host-memory-low",
      "job-not-placed",
      "task-restarting",
      "service-errors",
    ];
    expect(headingsOf(page)).toEqual(expect.arrayContaining(alerts));
  });
});

function headingsOf(page: string): string[] {
  return readFileSync(join(REPOSITORY, page), "utf8").match(/(?<=^## ).+/gm) ?? [];
}
