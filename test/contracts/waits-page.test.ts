// The messages are read from the source, since most obstacles can only be provoked by a whole story.
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

/** Stands for a value in a message: an interpolation in the code, or a placeholder on the page. */
const VALUE = "…";
const INTERPOLATION = /\$\{(?:[^{}`]|`[^`]*`)*\}/g;
const PLACEHOLDER = /\b(?:JOB|GROUP|POOL|ID)\b/g;
const LITERAL = /"[^"\n]*"|`[^`]*`/;
/** The value of a `why`: a literal, or the name with which an expression begins. */
const WHY = new RegExp(String.raw`\bwhy(?::| =)\s*(${LITERAL.source}|[\w.]+(?:\(\w+)?)`, "g");
/** A function or constant that yields an obstacle, or a step that makes its own. */
const YIELDS_OBSTACLE =
  /(?:\)|^(?:export )?const \w+): (?:Promise<)?(?:Obstacle|Outage|UpdateHold)\b|\bconst obstacle = \{/;

/** Each expression that an obstacle has as its `why`, with the declaration that words it. */
const WORDED_IN: Readonly<Record<string, string>> = {
  "loss.why": "localDataLossOf",
  "downNodeWarning(pass": "downNodeWarning",
};
/** These are no messages of their own. */
const PASSED_ON = [
  "listed(sentences", // the blockers
  "stored", // one of them
  "hold.why", // an `UpdateHold`
  "isImpaired", // the detail of an outage
  "redact", // a notification
];
/** It ends a wait, and quotes that wait's message. */
const OUTCOME = "the drain could not begin in time";

const read = (file: string): string => readFileSync(join(REPOSITORY, file), "utf8");

// The configuration has an unrelated type `Obstacle`, for addresses that the functions can't reach.
const files = globSync("{core,lambdas}/**/*.ts", { cwd: REPOSITORY }).filter(
  (file) => !file.startsWith("core/contracts/config/"),
);
const sources = files.map((file) =>
  read(file)
    .replaceAll(/^\s*(\/\/|\/?\*).*/gm, "")
    .replaceAll(INTERPOLATION, VALUE),
);
const declarations = sources.flatMap((source) =>
  source.split(/^(?=(?:export )?(?:async )?(?:function|const|interface|type) )/m),
);

/** The first cell of each row: a blocker's code, if it has one, and the beginnings of its messages. */
const rows = (read("docs/reference/waits.md").match(/(?<=^\| )`[^|]+/gm) ?? []).map((cell) => {
  const spans = [...cell.matchAll(/`([^`]+)`/g)].map(([, span = ""]) => span);
  return {
    blocker: spans.find((span) => !span.includes(" ")),
    messages: spans
      .filter((span) => span.includes(" "))
      .map((span) => span.replaceAll(PLACEHOLDER, VALUE)),
  };
});
const documented = rows.flatMap(({ messages }) => messages);

it("waits.md has a row for each blocker, with its message", () => {
  const codes = declarationOf("Blocker").match(/(?<=\| ")[\w-]+/g) ?? [];
  expect(codes.length).toBeGreaterThan(10);
  expect(rows.flatMap(({ blocker }) => blocker ?? []).sort()).toEqual(codes.toSorted());
  for (const code of codes) {
    const entry = new RegExp(String.raw`^ +"?${code}"?: \(.*?\) =>\s*(${LITERAL.source})`, "m");
    const [, literal = ""] = entry.exec(declarationOf("BLOCKERS")) ?? [];
    const [beginning = ""] = rows.find(({ blocker }) => blocker === code)?.messages ?? [];
    expect(beginning, code).not.toBe("");
    expect(literal.slice(1, 1 + beginning.length), code).toBe(beginning);
  }
});

it("waits.md has a row for each obstacle", () => {
  const messages = declarations
    .filter((declaration) => YIELDS_OBSTACLE.test(declaration))
    .flatMap(whysIn)
    .filter((why) => !PASSED_ON.includes(why))
    .map((why) => wordingOf(why).replaceAll(/^["`]|["`]$/g, ""))
    .filter((message) => !message.startsWith(OUTCOME));
  expect(messages.length).toBeGreaterThan(20);
  const isDocumented = (message: string): boolean =>
    documented.some((beginning) => message.startsWith(beginning));
  expect(messages.filter((message) => !isDocumented(message))).toEqual([]);
});

it("each message in waits.md is one of the code", () => {
  const isInCode = (beginning: string): boolean =>
    sources.some((source) => ['"', "`"].some((quote) => source.includes(quote + beginning)));
  expect(documented.filter((beginning) => !isInCode(beginning))).toEqual([]);
});

function declarationOf(name: string): string {
  const start = new RegExp(String.raw`^(export )?(function|const|type) ${name}\b`);
  const found = declarations.find((declaration) => start.test(declaration));
  if (!found) throw new Error(`the source declares no ${name}`);
  return found;
}

function whysIn(declaration: string): string[] {
  return [...declaration.matchAll(WHY)].map(([, why = ""]) => why);
}

/** The literal behind a `why`. An unknown expression is returned as it is, and so has no row. */
function wordingOf(why: string): string {
  const name = WORDED_IN[why];
  if (!name) return why;
  const declaration = declarationOf(name);
  return whysIn(declaration)[0] ?? LITERAL.exec(declaration)?.[0] ?? why;
}
