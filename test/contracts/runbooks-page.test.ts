import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { exampleOf, fieldsOf } from "../../cli/runbooks.ts";
import { RUNBOOK_NAMES, RUNBOOKS } from "../../core/contracts/events/runbooks.ts";
import { REPOSITORY } from "../helpers/samples.ts";

const PAGE = join(REPOSITORY, "docs/reference/runbook-list.md");
/** The runbooks stand between two comments. */
const SECTIONS = /(<!-- runbooks: [^\n]+ -->\n).*?(<!-- end of runbooks -->)/s;
/** These are the same for all. */
const COMMON = ["why", "id"];

type Field = ReturnType<typeof fieldsOf>[number];

function rowOf({ field, text, isRequired, byDefault }: Field): string {
  const value = byDefault ? `\`${byDefault}\`` : isRequired ? "required" : "";
  return `| \`${field}\` | ${value} | ${text} |`.replace("|  |", "| |");
}

const tableOf = (rows: readonly string[]) =>
  ["| `detail` | default | |", "|---|---|---|", ...rows].join("\n");

const all = RUNBOOK_NAMES.flatMap((name) => fieldsOf(RUNBOOKS[name]));
/** The page describes a field once if several runbooks have it. */
const shared = [...Map.groupBy(all, rowOf).values()].flatMap(([first, second]) =>
  first && second ? [first] : [],
);
const isCommon = ({ field }: Field) => COMMON.includes(field);
const isShared = (field: Field) => shared.map(rowOf).includes(rowOf(field));

const sections = RUNBOOK_NAMES.flatMap((name) => {
  const runbook = RUNBOOKS[name];
  const fields = fieldsOf(runbook).filter((field) => !isCommon(field));
  const own = fields.filter((field) => !isShared(field)).map(rowOf);
  const named = fields.filter(isShared).map(({ field }) => `\`${field}\``);
  const takes = `It ${own.length > 0 ? "also takes" : "takes"} ${new Intl.ListFormat("en-GB").format(named)}.`;
  return [
    `### ${name}`,
    `\`${exampleOf(name, runbook, runbook.example)}\``,
    runbook.does,
    ...(own.length > 0 ? [tableOf(own)] : []),
    ...(named.length > 0 ? [takes] : []),
  ];
});

const text = [
  "Every runbook takes the first four of these fields, and names the others that it takes.",
  tableOf([
    ...shared.filter(isCommon).map(rowOf),
    "| `dryRun` | `false` | `true` changes nothing. |",
    "| `by` | | Who asks. |",
    ...shared.filter((field) => !isCommon(field)).map(rowOf),
  ]),
  ...sections,
].join("\n\n");

// `npm run generate` writes the sections anew.
it("the runbooks in docs/reference/runbook-list.md are those of the code", async () => {
  const page = readFileSync(PAGE, "utf8");
  expect(page).toMatch(SECTIONS);
  await expect(
    page.replace(SECTIONS, (_all, begin, end) => `${begin}${text}\n${end}`),
  ).toMatchFileSnapshot(PAGE);
});
