import { randomUUID } from "node:crypto";
import { EventBridgeClient } from "@aws-sdk/client-eventbridge";
import { Command } from "commander";
import * as z from "zod";
import { signCallerIdentity } from "../../lambdas/clients/vault/login.ts";
import { ENVIRONMENT, RUNBOOK_SOURCE } from "../../lambdas/contracts/names.ts";
import {
  COMMON_FIELDS,
  RUNBOOK_NAMES,
  RUNBOOKS,
  type Runbook,
  type RunbookName,
  readAsked,
  runIdOf,
} from "../../lambdas/contracts/runbooks.ts";
import { print, printError, UserError } from "../output.ts";
import { connectTable, required } from "../table.ts";
import { busEntry, putOnBus } from "./put-event.ts";
import { followRun } from "./runs.ts";

/** `drover run`: starts a runbook. Each has a command of its own, made from its entry in the table of runbooks. */
export function runCommand(): Command {
  const command = new Command("run")
    .description("start a runbook: drain, replace or release nodes, …")
    .addHelpText(
      "after",
      `
Drover does the work within the budget and its other limits, and only if you are one of runbooks.principals.
--dry-run shows what would happen, and what stands in the way. docs/runbooks.md describes all of them.

Example:
  drover run drain-nodes i-0123456789abcdef0 --for 1h --why "disk check, OPS-412" --follow`,
    );
  for (const name of RUNBOOK_NAMES) command.addCommand(runbookCommand(name, RUNBOOKS[name]));
  return command;
}

/** `Drain Nodes` is `drover run drain-nodes`. */
export function commandOf(name: RunbookName): string {
  return name.toLowerCase().replaceAll(" ", "-");
}

interface Options extends Readonly<Record<string, unknown>> {
  readonly bus?: string;
  readonly table?: string;
  readonly dryRun?: boolean;
  readonly follow?: boolean;
  readonly json?: boolean;
}

function runbookCommand(name: RunbookName, runbook: Runbook): Command {
  const { summary, does, argument, example } = runbook;
  const command = new Command(commandOf(name)).description(summary);
  for (const { field, text, isList, isRequired, byDefault } of fieldsOf(runbook)) {
    const shown = byDefault === undefined ? text : `${text} (default: ${byDefault})`;
    if (field !== argument && isList) {
      const add = (value: string, before: string[] = []) => [...before, ...value.split(",")];
      command.option(`${flagOf(field)} <list>`, `${shown} Separate them with commas.`, add);
    } else if (field !== argument) command.option(`${flagOf(field)} <${field}>`, shown);
    else
      command.argument(
        `${isRequired ? "<" : "["}${field}${isList ? "..." : ""}${isRequired ? ">" : "]"}`,
        shown,
      );
  }
  return command
    .option("--dry-run", "change nothing: show what would happen, and what stands in the way")
    .option("-f, --follow", "show what happens until the run has ended")
    .option("--bus <name>", `Drover's event bus (default: $${ENVIRONMENT.bus})`)
    .option("--table <name>", `Drover's table (default: $${ENVIRONMENT.table})`)
    .option("--json", "print JSON, one object on each line")
    .addHelpText("after", `\n${does}\n\nExample:\n  ${exampleOf(name, runbook, example)}`)
    .action((...given: readonly unknown[]) => {
      // Commander gives the argument, if there is one, the options, and the command.
      const [value, options] = argument ? given : [undefined, ...given];
      const detail = argument && value !== undefined ? { [argument]: value } : {};
      return run(name, detail, options as Options);
    });
}

/** `acceptDowntime` is `--accept-downtime`. */
function flagOf(field: string): string {
  return `--${field.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}

/** A field of a runbook that people fill in. */
export interface Field {
  readonly field: string;
  readonly text: string;
  readonly isList: boolean;
  readonly isRequired: boolean;
  readonly byDefault: string | undefined;
  /** Its values, if it has only a few. */
  readonly choices: readonly string[] | undefined;
}

/** The fields of a runbook, without those that the command line fills in by itself. */
export function fieldsOf({ fields }: Runbook): readonly Field[] {
  const { why, id } = COMMON_FIELDS;
  return Object.entries({ ...fields, why, id }).map(([field, schema]) => {
    const type = schema as z.ZodType;
    const empty = type.safeParse(undefined);
    const inner =
      type instanceof z.ZodDefault || type instanceof z.ZodOptional ? type.unwrap() : type;
    return {
      field,
      text: type.description ?? "",
      isList: inner instanceof z.ZodArray,
      choices: inner instanceof z.ZodEnum ? inner.options.map(String) : undefined,
      isRequired: !empty.success,
      byDefault: empty.success && empty.data !== undefined ? String(empty.data) : undefined,
    };
  });
}

/** The command that asks for the same as an event. */
export function exampleOf(
  name: RunbookName,
  { argument = "" }: Runbook,
  detail: Readonly<Record<string, unknown>>,
): string {
  const { [argument]: value, ...options } = detail;
  const words = Object.entries(options).map(
    ([field, each]) => `${flagOf(field)} ${quoted(String(each))}`,
  );
  return [
    "drover run",
    commandOf(name),
    ...[value ?? []].flat().map(String).map(quoted),
    ...words,
  ].join(" ");
}

/** A text as one word for a shell, in which nothing is expanded. */
function quoted(text: string): string {
  if (/^[\w.:/-]+$/.test(text)) return text;
  return /["$`\\!]/.test(text) ? `'${text.replaceAll("'", "'\\''")}'` : `"${text}"`;
}

/**
 * Asks for a runbook.
 * @param given fields of the event's detail that are no options.
 * @throws {UserError} when the request is wrong, or did not end well.
 */
export async function run(
  name: RunbookName,
  given: Readonly<Record<string, unknown>>,
  options: Options,
): Promise<void> {
  const { dryRun = false, json = false } = options;
  const bus = required("--bus", options.bus, ENVIRONMENT.bus);
  const own = fieldsOf(RUNBOOKS[name]).map(({ field }) => [field, options[field]] as const);
  const id = options.id ?? newRunId(name);
  const filled = Object.fromEntries(own.filter(([, value]) => value !== undefined));
  const detail = { ...(dryRun && { why: "a dry run", dryRun }), ...filled, ...given, id };
  const { asked, eventId, runId } = await requestRun(name, detail, bus);
  if (json) print(JSON.stringify({ bus, eventId, run: runId, runbook: name, dryRun }));
  else print(`requested ${name} as run ${runId}`);
  if (options.follow || dryRun) {
    await followRun(connectTable(options.table), runId, {
      json,
      expected: { runbook: name, asked },
    });
  } else if (!json) print(`drover runs ${runId} shows what happens`);
}

/** An id for a run that nobody has named. */
export function newRunId(name: RunbookName): string {
  return `${commandOf(name)}-${randomUUID().slice(0, 8)}`;
}

/**
 * Puts the event that starts a runbook, in the name of whoever has the AWS credentials.
 * @throws {UserError} when the detail does not fit the runbook, or the bus refuses the event.
 */
export async function requestRun(name: RunbookName, detail: object, bus: string) {
  const { wrong, asked } = { asked: undefined, ...readAsked(name, detail) };
  if (!asked) throw new UserError(`${wrong} (see drover run ${commandOf(name)} --help)`);
  const event = { source: RUNBOOK_SOURCE, "detail-type": name };
  const by = await whoAmI();
  const eventId = await putOnBus(
    busEntry({ ...event, detail: { ...detail, ...(by && { by }) } }, bus),
  );
  const runId = runIdOf(asked, eventId);
  return { asked, eventId, runId };
}

/** The ARN of whoever has these credentials. The history of the run names it. */
export async function whoAmI(): Promise<string | undefined> {
  const { credentials, region } = new EventBridgeClient({}).config;
  const clock = { now: () => new Date() };
  try {
    const stsRegion = await region();
    const { url, headers, body } = await signCallerIdentity({ stsRegion, credentials, clock });
    const endpoint = process.env.AWS_ENDPOINT_URL_STS ?? process.env.AWS_ENDPOINT_URL ?? url;
    const signal = AbortSignal.timeout(5_000);
    const answer = await fetch(endpoint, { method: "POST", headers, body, signal });
    const [, arn] = /<Arn>(.*?)<\/Arn>/.exec(await answer.text()) ?? [];
    if (arn) return arn;
    throw new Error(`it answered ${answer.status}`);
  } catch (error) {
    printError(`STS does not say who you are, so the history names nobody: ${error}`);
    return undefined;
  }
}
