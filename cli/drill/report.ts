import { accessSync, constants, existsSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import type { Command } from "commander";
import { quote, redact } from "../../core/contracts/util/text.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { explain, UserError } from "../../views/errors.ts";
import { readOutcomes } from "../../views/outcomes.ts";
import { openJournals } from "../../views/sources/journals.ts";
import { readRuns, readUnfinished, type TableConnection } from "../../views/sources/table.ts";
import { doctorCommand } from "../commands/doctor.ts";
import { statusCommand } from "../commands/status.ts";
import type { Configured } from "../deployment.ts";
import type { Finding } from "../doctor/finding.ts";
import { captureOutput, printError } from "../output.ts";
import { REAL } from "../servers.ts";

const OUTCOMES_SECONDS = 86_400;
const MAX_HISTORIES = 50;

/** Fails before a drill, whose report would be lost. */
export function checkReportFile(path: string): void {
  if (!path || existsSync(path))
    throw new UserError(`--report needs the name of a new file, not "${path}"`);
  accessSync(dirname(path), constants.W_OK);
}

/** Writes the report as JSON. A part that can't be read has the error in its place. */
export async function writeReport(
  path: string,
  { config, file, named, table }: Configured,
  version: string,
  drills: readonly Finding[],
): Promise<void> {
  const where = ["--config", file, ...(named.table ? ["--table", named.table] : [])];
  const outputOf = (command: Command, ...args: string[]): Promise<string> =>
    captureOutput(() => command.parseAsync([...where, ...args], { from: "user" }));
  const fromTable = <Part>(read: (connection: TableConnection) => Promise<Part>) =>
    table().then(read).catch(unread);
  const at = REAL.now();
  const inProgress = await fromTable(readUnfinished);
  const outcomes = await fromTable((each) =>
    readOutcomes(each, addSeconds(at, -OUTCOMES_SECONDS)).then(({ ends }) => ends),
  );
  const nodes = new Set([
    ...("error" in inProgress ? [] : inProgress.map(({ nodeId }) => nodeId)),
    ...("error" in outcomes
      ? []
      : outcomes.flatMap(({ kind, name }) => (kind === "node" ? name : [])).reverse()),
  ]);
  const report = {
    at,
    versions: {
      drover: version,
      node: process.version,
      system: `${process.platform} ${process.arch}`,
    },
    drills,
    doctor: await outputOf(
      doctorCommand(),
      "--json",
      ...(named.bus ? ["--bus", named.bus] : []),
    ).then(JSON.parse, unread),
    status: await outputOf(statusCommand()).then(linesOf, unread),
    unplaced: await outputOf(statusCommand(), "--jobs", "--json").then(JSON.parse, unread),
    inProgress,
    outcomes,
    runs: await fromTable(readRuns),
    histories: await fromTable((each) => readHistories(each, [...nodes].slice(0, MAX_HISTORIES))),
    configuration: config,
  };
  writeFileSync(path, `${JSON.stringify(report, withoutSecrets(process.env), 2)}\n`, {
    flag: "wx",
    mode: 0o600,
  });
  printError(`wrote ${path}, and sent it nowhere. Read it before you pass it on.`);
}

/** Redacts first, since a wrapped line can part a secret from the word that gives it away. */
function linesOf(screen: string): string[] {
  return quote(screen.replace(/\n +/g, "\n"), Number.POSITIVE_INFINITY).split("\n");
}

function unread(error: Error): { error: string } {
  return { error: explain(error) };
}

async function readHistories(
  table: TableConnection,
  nodes: readonly string[],
): Promise<Record<string, string[]>> {
  const histories = nodes.map(async (node) => {
    const lines = await Promise.all(openJournals(table, node).map((journal) => journal.read()));
    return [
      node,
      lines
        .flat()
        .map(({ at, step, kind, text }) => `${at.toISOString()} ${step} ${kind}: ${text}`),
    ];
  });
  return Object.fromEntries(await Promise.all(histories));
}

const REDACTED = "[redacted]";
/** The fields of the configuration whose content is the user's own, and can be anything. */
const FREE_FORM = ["variables", "script", "environment", "meta"];
/** A shorter value, such as `true`, would match harmless text. */
const MIN_SECRET_LENGTH = 8;

/** A replacer for `JSON.stringify`. It treats all text as a machine's output, so it also removes UUIDs, the format of tokens. */
function withoutSecrets(variables: NodeJS.ProcessEnv): (key: string, value: unknown) => unknown {
  const namesSecret = (name: string): boolean => redact(`${name}=value`).includes(REDACTED);
  const known = Object.entries(variables).flatMap(([name, value = ""]) =>
    namesSecret(name) && value.length >= MIN_SECRET_LENGTH ? value : [],
  );
  return (key, value) => {
    if (FREE_FORM.includes(key)) return REDACTED;
    if (typeof value !== "string") return value;
    if (namesSecret(key)) return REDACTED;
    return quote(
      known.reduce((text, secret) => text.replaceAll(secret, REDACTED), value),
      Number.POSITIVE_INFINITY,
    );
  };
}
