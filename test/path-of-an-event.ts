import { readFileSync, writeFileSync } from "node:fs";
import { type Profiler, Session } from "node:inspector/promises";
import { fileURLToPath } from "node:url";
import { Scenario } from "./helpers/scenario.ts";

// docs/contributing/architecture.md lists the files to read to follow a terminate event. This script plays a scale-in,
// finds the files of core/ and lambdas/ that worked on it, and fails if the list names others or is too long.
// With --write it corrects the list.

Object.assign(process.env, {
  POWERTOOLS_LOG_LEVEL: "SILENT",
  POWERTOOLS_METRICS_DISABLED: "true",
});

const ROOT = new URL("../", import.meta.url);
const PAGE = new URL("docs/contributing/architecture.md", ROOT);
const MOST_FILES = 29;

/** They only declare things, so that none of their functions runs: the rule, the handler, the steps. */
const DECLARATIONS = [
  "core/contracts/events/events.ts",
  "lambdas/drain-client/index.ts",
  "lambdas/drain-client/flow.ts",
];
/** To follow the event, nobody has to know how configuration is read, items are encoded or requests to servers are made. */
const LEFT_OUT =
  /^core\/(clients\/|contracts\/config\/|\w+\/ports\/|contracts\/stored\/(formats|codec)\.ts|engine\/stored\.ts)|^lambdas\/runtime\/(compose|connect)\.ts/;
/** A file of which less ran only found that it has nothing to do for this event. */
const LEAST_CHARACTERS = 600;

const ITEM = /^\d+\. \[`([^`]+)`\]\(.*?\): (.+)$/;
const NOT_DESCRIBED = "(describe it)";

/** The files that worked on a terminate event, from its arrival to the completed hook. */
async function filesThatRan(): Promise<string[]> {
  const scenario = new Scenario();
  await scenario.startWork();
  const profiler = new Session();
  profiler.connect();
  await profiler.post("Profiler.enable");
  await profiler.post("Profiler.startPreciseCoverage", { callCount: true, detailed: true });
  scenario.scaleIn();
  await scenario.until(() => scenario.letGoAt() !== undefined);
  const { result } = await profiler.post("Profiler.takePreciseCoverage");
  profiler.disconnect();
  const root = fileURLToPath(ROOT);
  return result
    .filter(
      ({ url, functions }) =>
        url.startsWith("file:") && charactersRun(functions) >= LEAST_CHARACTERS,
    )
    .map(({ url }) => fileURLToPath(url).slice(root.length))
    .filter((file) => /^(core|lambdas)\//.test(file) && !LEFT_OUT.test(file));
}

/** Ranges lie within each other, and the innermost one says whether its text ran. */
function charactersRun(functions: readonly Profiler.FunctionCoverage[]): number {
  const ranges = functions
    .flatMap((each) => each.ranges)
    .sort((a, b) => a.startOffset - b.startOffset || b.endOffset - a.endOffset);
  const ran = new Uint8Array(Math.max(0, ...ranges.map(({ endOffset }) => endOffset)));
  for (const { startOffset, endOffset, count } of ranges) {
    ran.fill(count > 0 ? 1 : 0, startOffset, endOffset);
  }
  return ran.reduce((sum, each) => sum + each, 0);
}

const lines = readFileSync(PAGE, "utf8").split("\n");
const first = lines.findIndex((line) => ITEM.test(line));
const listed = lines.slice(first, lines.indexOf("", first)).flatMap((line) => {
  const [, file = "", about = ""] = ITEM.exec(line) ?? [];
  return file ? [{ file, about }] : [];
});
const files = new Set([...DECLARATIONS, ...(await filesThatRan())]);
const missing = [...files].filter((file) => !listed.some((item) => item.file === file));
const superfluous = listed.filter(({ file }) => !files.has(file)).map(({ file }) => file);

if (process.argv.includes("--write")) {
  const items = [
    ...listed.filter(({ file }) => files.has(file)),
    ...missing.map((file) => ({ file, about: NOT_DESCRIBED })),
  ].map(({ file, about }, i) => `${i + 1}. [\`${file}\`](../../${file}): ${about}`);
  writeFileSync(PAGE, lines.toSpliced(first, listed.length, ...items).join("\n"));
  console.log(
    `removed: ${superfluous.join(", ") || "none"}; to describe: ${missing.join(", ") || "none"}`,
  );
} else {
  const faults = [
    ...missing.map((file) => `${file} works on the event and is not listed`),
    ...superfluous.map((file) => `${file} is listed and does not work on the event`),
    ...listed.flatMap(({ file, about }) =>
      about === NOT_DESCRIBED ? [`${file} is not described`] : [],
    ),
    ...(files.size > MOST_FILES ? [`${files.size} files are more than ${MOST_FILES}`] : []),
  ];
  for (const fault of faults) console.error(`docs/contributing/architecture.md: ${fault}`);
  if (faults.length > 0) console.error("npm run path -- --write corrects the list");
  else
    console.log(
      `a terminate event takes ${files.size} files, as docs/contributing/architecture.md lists them`,
    );
  process.exitCode = faults.length > 0 ? 1 : 0;
}
