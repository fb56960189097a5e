// Every `drover` command that the manual or a help text shows has to work as it is written.
import { globSync, readFileSync } from "node:fs";
import { describe, expect, it } from "vitest";
import { readManual } from "../../cli/commands/docs.ts";
import { wholeProgram } from "../../cli/program.ts";
import { drover } from "./in-process.ts";

const PAGES = globSync([
  "README.md",
  "CONTRIBUTING.md",
  "SECURITY.md",
  "docs/**/*.md",
  "examples/README.md",
]);
const BLOCK = /^ *```.*\n([\s\S]*?)^ *```/gm;
const WORD = /(?:"[^"]*"|'[^']*'|[^\s"'|;&()<>]+)+|[|;&()<>]/g;

/** The arguments of each `drover` in a line for the shell. */
function commandsIn(line) {
  const words = line.replaceAll(/"\$\((.*?)\)"/g, "($1)").match(WORD) ?? [];
  const comment = words.findIndex((word) => word.startsWith("#"));
  const commands = [[]];
  for (const word of comment < 0 ? words : words.slice(0, comment)) {
    if (/^[|;&()<>]$/.test(word)) commands.push([]);
    else commands.at(-1).push(word.replaceAll(/"([^"]*)"|'([^']*)'/g, "$1$2"));
  }
  return commands.flatMap((command) => {
    const start = command.findIndex((word) => !/^(\w+=.*|\$|npx)$/.test(word));
    return /^(bin\/)?drover$/.test(command[start]) ? [command.slice(start + 1)] : [];
  });
}

/** Those of code blocks have to be complete. Running text may also just name a command or an option. */
function commandsOf(markdown) {
  const lines = [...markdown.matchAll(BLOCK)]
    .filter(([block]) => /^ *```(sh|bash|shell|console)/.test(block))
    .flatMap(([, code]) => code.replaceAll("\\\n", " ").split("\n"));
  const spans = [...markdown.replaceAll(BLOCK, "").matchAll(/`([^`]+)`/g)].map(([, code]) =>
    code.replaceAll("\\|", "|"),
  );
  return [
    ...lines.flatMap(commandsIn).map((args) => ({ args, isComplete: true })),
    ...spans.flatMap(commandsIn).map((args) => ({ args, isComplete: false })),
  ];
}

const allOf = (command) => [command, ...command.commands.flatMap(allOf)];
const INCOMPLETE = ["missingArgument", "optionMissingArgument", "help"];
/** Nothing listens there, so a request that passes all checks fails when it is sent. */
const NOWHERE = {
  AWS_ENDPOINT_URL: "http://127.0.0.1:1",
  AWS_MAX_ATTEMPTS: "1",
  DROVER_BUS: "drover",
  DROVER_TABLE: "drover",
};

/** @returns what the program has against a command. */
async function mistakeIn({ args: written, isComplete }) {
  const args = written
    .filter((word, n) => word !== "…" || written[n - 1]?.startsWith("--"))
    .map((word) =>
      /^(ID|NODE|INSTANCE|INSTANCE_ID|m?i-\w*…)$/.test(word) ? "i-0123456789abcdef0" : word,
    );
  const isPattern = args.some((word) => /^[A-Z_]+$/.test(word));
  const program = await wholeProgram();
  const ran = [];
  for (const command of allOf(program)) {
    command.configureOutput({ writeOut: () => undefined, writeErr: () => undefined });
    if (command._actionHandler) command.action(() => ran.push(command));
  }
  try {
    await program.parseAsync(args, { from: "user" });
  } catch ({ code, exitCode, message }) {
    const isNamed = !isComplete && INCOMPLETE.includes(code.replace("commander.", ""));
    const isPlaceholder = /(command|value|argument) '[A-Z_]+'/.test(message);
    return exitCode === 0 || isNamed || isPlaceholder ? undefined : message;
  }
  const [parsed] = ran;
  const isRequest = parsed.parent.name() === "run" || (parsed.name() === "mode" && parsed.args[0]);
  if (isPattern || !(isRequest || parsed.name() === "docs")) return undefined;
  // The fields of a runbook are checked later than its options. A reason is demanded only of whole commands.
  const isWhole =
    isComplete || parsed.name() === "docs" || parsed.opts().reason || parsed.opts().why;
  const config = args.indexOf("--config");
  const { stderr } = await drover(
    [...(config < 0 ? args : args.toSpliced(config, 2)), ...(isWhole ? [] : ["--reason", "named"])],
    NOWHERE,
  );
  const error = /^drover: (.*)/m.exec(stderr)?.[1] ?? "";
  return /^$|nothing listens there|NOMAD_ADDR is not set/.test(error) ? undefined : error;
}

async function mistakesIn(markdown) {
  const mistakes = [];
  const distinct = new Map(commandsOf(markdown).map((each) => [JSON.stringify(each), each]));
  for (const command of distinct.values()) {
    const mistake = await mistakeIn(command);
    if (mistake) mistakes.push(`drover ${command.args.join(" ")}: ${mistake}`);
  }
  return mistakes;
}

const inBlock = (text) => `\`\`\`sh\n${text}\n\`\`\``;

it.each(PAGES)("the commands in %s work", async (page) => {
  expect(await mistakesIn(readFileSync(page, "utf8"))).toEqual([]);
});

it("finds the commands, and what is wrong with them", async () => {
  expect(PAGES.flatMap((page) => commandsOf(readFileSync(page, "utf8"))).length).toBeGreaterThan(
    150,
  );
  const wrong = [
    "drover stauts",
    "A=b drover status --jsno | jq",
    "cd x && drover history",
    "drover run stop-run OPS-412",
    'drover run drain-nodes ID \\\n  --for 1y --reason "a b" # too long',
    "drover docs nowhere",
  ];
  const right = "drover run continue-run image-2026-12";
  const text = `${inBlock([...wrong, right].join("\n"))}\n\`drover history\`, \`drover mode stop\``;
  expect(await mistakesIn(text)).toHaveLength(wrong.length + 1);
});

describe("the help", async () => {
  const helps = allOf(await wholeProgram()).map((command) => {
    const parts = [];
    command.configureOutput({ writeOut: (part) => parts.push(part) }).outputHelp();
    return parts.join("");
  });

  it("shows examples that work, within 120 columns", async () => {
    const examples = helps.flatMap((text) => text.match(/^ {2}drover (.*\\\n)*.*/gm) ?? []);
    expect(examples.length).toBeGreaterThan(30);
    expect(await mistakesIn(inBlock(examples.join("\n")))).toEqual([]);
    expect(helps.flatMap((text) => text.match(/^.{121,}/gm) ?? [])).toEqual([]);
  });
});

describe("the manual and the messages use the field's terms", () => {
  const texts = [
    ...globSync(["README.md", "CHANGELOG.md", "docs/**/*.md"]).map((file) =>
      readFileSync(file, "utf8"),
    ),
    // Only the strings that are sentences: stored names such as `successors` stay as they were released.
    ...globSync("{cli,console,views,local/demo,core,lambdas}/**/*.ts").flatMap((file) => {
      const code = readFileSync(file, "utf8").replaceAll(/^\s*(\/\/|\/?\*).*/gm, "");
      const strings = code.match(/"[^"\n]*"|`[^`]*`/g) ?? [];
      return file.endsWith("formats.ts") ? [] : strings.filter((each) => each.includes(" "));
    }),
  ].map((text) => text.replaceAll(/\$\{[^}]*\}/g, "X").replaceAll(/\s+/g, " "));

  it.each([
    // A released key of `--json` keeps its name.
    ["replacement", /(?<!nodes\[\]\.)\bsuccessors?\b/],
    ["replica", /\b(one|last|single|second|only) copy\b|\bcop(y|ies) of (a|the) service/],
    ["capacity", /\b(no|enough|for|has|lacks|makes?) room\b/],
    ["placement", /\b(for a|finds? no|found no) place\b/],
    ["healthy", /\bcomplete services?\b/],
    ["in progress", /\b(in|at) work\b/],
    ["operation", /\b(voluntary|forced) work\b|\bthe work on\b/],
    ["eligible, or cordoned", /\b(gets?|without|no|no new) work\b/],
    ["down, or disconnected", /(?<![-\w])silent\b/],
    ["unavailable", /\b(\d+|X) away\b/],
  ])("such as %s", (_term, dialect) => {
    const withContext = new RegExp(`.{0,40}(${dialect.source}).{0,40}`, "i");
    const found = texts.filter((text) => new RegExp(dialect, "i").test(text));
    expect(found.map((text) => withContext.exec(text)[0])).toEqual([]);
  });
});

describe("the advice of the CLI and the console", () => {
  const code = globSync("{cli,console,views}/**/*.ts")
    .map((file) => readFileSync(file, "utf8").replaceAll(/^\s*(\/\/|\/?\*|import ).*/gm, ""))
    .join("\n");

  it("names pages and sections that exist", () => {
    const links = [...code.matchAll(/drover docs ([a-z-]+)(?: ([a-z-]+)(?=[)"`]|$))?/gm)];
    expect(links.length).toBeGreaterThan(20);
    for (const [, page, section] of links.filter(([, page]) => page !== "lists")) {
      expect(readManual(page, section)).toMatch(/^#/);
    }
  });

  it("needs no checkout", () => {
    const paths =
      /.*(npx cdk|npm run|[ "'(](?<!link such as |ROOT, ")(docs|examples|infra|bin)\/).*/g;
    expect(code.match(paths) ?? []).toEqual([]);
  });
});
