import { randomUUID } from "node:crypto";
import * as z from "zod";
import {
  COMMON_FIELDS,
  parseRunbookRequest,
  type Runbook,
  type RunbookName,
  runIdOf,
} from "../core/contracts/events/runbooks.ts";
import { RUNBOOK_SOURCE } from "../core/contracts/names.ts";
import { quoted, redact } from "../core/contracts/util/text.ts";
import { UserError } from "../views/errors.ts";
import { busEntry, putOnBus } from "./bus.ts";
import { readCaller } from "./caller.ts";
import { printError } from "./output.ts";

/**
 * Sends the EventBridge event that starts a runbook, with the caller's ARN as the requester.
 * @param ifUncertain what the user can do if the bus's answer is lost.
 * @throws {UserError} when the detail does not fit the runbook, or the bus refuses the event.
 */
export async function requestRun(
  name: RunbookName,
  given: Readonly<Record<string, unknown>>,
  bus: string,
  ifUncertain?: string,
) {
  // Redact the reason, since the bus archives its events.
  const detail = { ...given, ...(typeof given.why === "string" && { why: redact(given.why) }) };
  const { wrong, asked } = { asked: undefined, ...parseRunbookRequest(name, detail) };
  if (!asked)
    throw new UserError(
      `${wrong?.replace(/\bwhy:/, "--reason:")} (see drover run ${commandOf(name)} --help)`,
    );
  const event = { source: RUNBOOK_SOURCE, "detail-type": name };
  const by = await readCaller().catch((error: unknown) => {
    printError(`STS did not return your identity, so the history names no requester: ${error}`);
  });
  const eventId = await putOnBus(
    busEntry({ ...event, detail: { ...detail, ...(by && { by }) } }, bus),
    ifUncertain ?? (asked.id && `Sending it again with the same id, ${asked.id}, is safe`),
  );
  const runId = runIdOf(asked, eventId);
  return { asked, eventId, runId };
}

/**
 * Checks that the caller may start runbooks. Only a real event tests the bus's policy, so this requests a dry run, which
 * changes nothing.
 */
export async function checkMayStartRunbooks(bus: string, command: string): Promise<void> {
  const why = `drover ${command} checks its permissions`;
  await requestRun("Redrive Dead Letters", { function: "run-runbook", dryRun: true, why }, bus);
}

/** A random id for a run without `--id`. */
export function newRunId(name: RunbookName): string {
  return `${commandOf(name)}-${randomUUID().slice(0, 8)}`;
}

/** A field of a runbook that people fill in. */
export interface Field {
  readonly field: string;
  readonly text: string;
  readonly isList: boolean;
  readonly isRequired: boolean;
  readonly byDefault: string | undefined;
  /** The allowed values, if the field is an enum. */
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

/** The `drover run` command that is equivalent to an event with this detail. */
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

/** `Drain Nodes` is `drover run drain-nodes`. */
export function commandOf(name: RunbookName): string {
  return name.toLowerCase().replaceAll(" ", "-");
}

/** `acceptDowntime` is `--accept-downtime`. */
export function flagOf(field: string): string {
  if (field === "why") return "--reason";
  return `--${field.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}
