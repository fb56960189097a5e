import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { exampleOf, fieldsOf } from "../../cli/commands/run.ts";
import { RUNBOOK_NAMES, RUNBOOKS } from "../../lambdas/contracts/runbooks.ts";
import { REPOSITORY } from "../helpers/samples.ts";

const PAGE = join(REPOSITORY, "docs/runbooks.md");
/** The runbooks stand between two comments. */
const SECTIONS = /(<!-- runbooks: [^\n]+ -->\n).*?(<!-- end of runbooks -->)/s;
/** These are the same for all: the page has them once. */
const SHARED = ["why", "id"];

const sections = RUNBOOK_NAMES.map((name) => {
  const runbook = RUNBOOKS[name];
  const rows = fieldsOf(runbook)
    .filter(({ field }) => !SHARED.includes(field))
    .map(({ field, text, isRequired, byDefault }) => {
      const value = byDefault ? `\`${byDefault}\`` : isRequired ? "required" : "";
      return `| \`${field}\` | ${value} | ${text} |`.replace("|  |", "| |");
    });
  return [
    `### ${name}`,
    `\`${exampleOf(name, runbook, runbook.example)}\``,
    runbook.does,
    ["| `detail` | default | |", "|---|---|---|", ...rows].join("\n"),
  ].join("\n\n");
});

const shared = fieldsOf(RUNBOOKS["Set Mode"])
  .filter(({ field }) => SHARED.includes(field))
  .map(({ field, text }) => `- \`${field}\`: ${text}`);

const text = [
  "Every request also has these fields:",
  [...shared, "- `dryRun`: `true` changes nothing.", "- `by`: Who asks."].join("\n"),
  ...sections,
].join("\n\n");

// `npx vitest run test/contracts/runbooks-page.test.ts -u` writes the sections anew.
it("the runbooks in docs/runbooks.md are those of the code", async () => {
  const page = readFileSync(PAGE, "utf8");
  expect(page).toMatch(SECTIONS);
  await expect(
    page.replace(SECTIONS, (_all, begin, end) => `${begin}${text}\n${end}`),
  ).toMatchFileSnapshot(PAGE);
});
