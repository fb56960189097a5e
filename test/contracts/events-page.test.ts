import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { EVENT_ENTRIES, type EventEntry, SCHEDULES } from "../../core/contracts/events/events.ts";
import { FUNCTION_NAMES } from "../../core/contracts/functions.ts";
import { REPOSITORY } from "../helpers/samples.ts";

const PAGE = join(REPOSITORY, "docs/reference/events.md");
/** The table stands between two comments. */
const TABLE = /(<!-- events: [^\n]+ -->\n).*?(<!-- end of events -->)/s;

const code = (text: string) => `\`${text}\``;
const row = (cells: readonly string[]) => `| ${cells.join(" | ")} |`.replaceAll("|  |", "| |");

/** What an EventBridge filter asks of each field. */
function conditions(filter: object, path = "detail"): string[] {
  return Object.entries(filter).flatMap(([field, value]) => {
    const name = `${path}.${field}`;
    if (!Array.isArray(value)) return conditions(value, name);
    const values = value.map((each) => {
      if (typeof each === "string") return code(each);
      return "prefix" in each ? `${code(each.prefix)}…` : "any";
    });
    return [`${code(name)}: ${values.join(", ")}`];
  });
}

function eventRow({
  starts,
  bus,
  source,
  sample,
  reason,
  urgency = "forced",
  ...entry
}: EventEntry) {
  const { detailTypes, detailTypeFilter, detail = {} } = entry;
  const isPrefix = typeof detailTypeFilter === "object";
  const named = detailTypes?.map(code).join(", ") ?? "any [runbook](../tasks/runbooks.md)";
  const types = isPrefix ? `${code(detailTypeFilter.prefix)}…` : named;
  const asks = reason ? `${code(reason)}, ${urgency}` : "";
  const where = bus ? "put on Drover's bus" : conditions(detail).join("; ");
  const functions = entry.forServers ? `${starts}, or ${entry.forServers}` : starts;
  return row([functions, `[${code(source)}](../../${sample})<br>${types}`, where, asks]);
}

const schedules = [...Map.groupBy(Object.entries(SCHEDULES), ([, minutes]) => minutes)].map(
  ([minutes, functions]) =>
    row([
      functions.map(([name]) => name).join(", "),
      minutes === 1 ? "every minute" : `every ${minutes} minutes`,
      "",
      "",
    ]),
);

const table = [
  row(["function", "event", "only if", "asks for"]),
  "|---|---|---|---|",
  ...FUNCTION_NAMES.flatMap((name) =>
    EVENT_ENTRIES.filter(([, { starts }]) => starts === name).map(([, entry]) => eventRow(entry)),
  ),
  ...schedules,
].join("\n");

// `npm run generate` writes the table anew.
it("the table in docs/reference/events.md is that of the code", async () => {
  const page = readFileSync(PAGE, "utf8");
  expect(page).toMatch(TABLE);
  await expect(page.replace(TABLE, `$1${table}\n$2`)).toMatchFileSnapshot(PAGE);
});
