import * as z from "zod";
import { exampleOf, fieldsOf, newRunId, requestRun } from "../../cli/runbooks.ts";
import { RotationName } from "../../core/contracts/config/rotation.ts";
import {
  parseRunbookRequest,
  RUNBOOK_NAMES,
  RUNBOOKS,
  type RunbookName,
} from "../../core/contracts/events/runbooks.ts";
import type { RunId } from "../../core/contracts/ids.ts";
import { UserError } from "../../views/errors.ts";
import { groupNamed } from "../../views/group-names.ts";
import { instanceIdOf } from "../../views/node-names.ts";
import { describeNotPickedUp, PICK_UP_SECONDS, readPlan } from "../../views/runs.ts";
import { dryRunFailure, rotationJournal, runJournal } from "../../views/sources/journals.ts";
import { polled, type Source } from "../../views/sources/source.ts";
import { readRun } from "../../views/sources/table.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { type Entry, lineOf } from "./pages.ts";
import { planTables } from "./runs.ts";
import type { DryRun, Setup } from "./view.ts";

/** The forms of all runbooks, with the fields that `drover run` has. The console names the runs itself. */
export const FORMS: Setup["runbooks"] = Object.fromEntries(
  RUNBOOK_NAMES.map((name) => [
    name,
    {
      does: RUNBOOKS[name].does,
      fields: fieldsOf(RUNBOOKS[name]).filter(({ field }) => field !== "id"),
    },
  ]),
);

/** Why this console starts no runbook; undefined if it does. */
export function whyReadOnly({ mayAct, config }: Cluster): string | undefined {
  if (!config.runbooks)
    return "Runbooks are not deployed: set runbooks.principals in Drover's configuration.";
  return mayAct
    ? undefined
    : "This console is read-only. Start it with --act, or copy the command.";
}

const Form = z.object({ runbook: z.enum(RUNBOOK_NAMES), fields: z.record(z.string(), z.string()) });

function readForm(body: unknown) {
  const { runbook, fields } = Form.parse(body);
  const filled = fieldsOf(RUNBOOKS[runbook]).flatMap(({ field, isList }) => {
    const text = fields[field]?.trim();
    return text ? [[field, isList ? text.match(/[^\s,]+/g) : text] as const] : [];
  });
  const detail: Record<string, string | string[] | null> = Object.fromEntries(filled);
  return { runbook, detail };
}

/** The command that asks for the same as a form, whatever deployment the shell is set to. It sends nothing. */
export function commandFor({ config, table, bus }: Cluster, body: unknown): string {
  const { runbook, detail } = readForm(body);
  return `AWS_REGION=${config.region} ${exampleOf(runbook, RUNBOOKS[runbook], { ...detail, bus, table: table.table })}`;
}

/** A form has no field for the request's id, which only its button sends again. */
const IF_UNCERTAIN = "Pressing the same button again is safe";

interface Request {
  readonly runbook: RunbookName;
  readonly detail: Readonly<Record<string, unknown>>;
  readonly result: Source<DryRun>;
  readonly at: number;
}

/** An older dry run says little about what would happen now. */
const VALID_MINUTES = 10;

/** Starts runbooks by the events of `drover run`: first as a dry run, then exactly the same request for real. */
export class Actions {
  readonly #cluster: Cluster;
  readonly #requests = new Map<string, Request>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** @returns the id of the dry run. @throws {UserError} when a field is wrong. */
  async dryRun(body: unknown): Promise<RunId> {
    const { config, table, bus, variables } = this.#cluster;
    const { runbook, detail: fields } = readForm(body);
    if (Array.isArray(fields.nodes)) {
      const ids = fields.nodes.map((word) => instanceIdOf(word, variables, async () => table));
      fields.nodes = await Promise.all(ids);
    }
    if (typeof fields.group === "string")
      fields.group = groupNamed(config, fields.group) ?? fields.group;
    // With its id, a request that is sent twice is one run.
    const detail = { ...fields, id: newRunId(runbook) };
    const { wrong } = parseRunbookRequest(runbook, detail);
    if (wrong) throw new UserError(wrong);
    // A rotation writes its dry run into its own journal. Only what comes from now on belongs to it.
    const rotation =
      runbook === "Rotate"
        ? rotationJournal(table, RotationName.parse(fields.name), "dry-run")
        : undefined;
    await rotation?.read();
    const { runId: id } = await requestRun(runbook, { ...detail, dryRun: true }, bus, IF_UNCERTAIN);
    const ofRotation: Entry[] = [];
    const at = Date.now();
    const result = polled("The dry run", 0.5, async (): Promise<DryRun> => {
      // The record follows its journal, so the lines that are read after it are complete.
      const run = await readRun(table, id);
      ofRotation.push(...((await rotation?.read()) ?? []));
      const lines = [...(await runJournal(table, id).read()), ...ofRotation].map(lineOf);
      const { outcome, why = "" } = run?.finished ?? {};
      if (outcome && outcome !== "done")
        return { id, lines, state: "failed", why: `${outcome}: ${why}` };
      const failure = dryRunFailure(ofRotation);
      if (failure) return { id, lines, state: "failed", why: failure };
      const isRehearsed = rotation?.isOver(ofRotation) ?? true;
      const plan = run && (await readPlan(table, run));
      if (plan) {
        const why = `${plan.verdict}. Nothing was changed.`;
        return { id, lines, plan: planTables(plan), state: "passed", why };
      }
      if (outcome && isRehearsed)
        return {
          id,
          lines,
          state: "passed",
          why: `${rotation ? "" : `${why}. `}Nothing was changed. This is what would happen:`,
        };
      if ((!run || outcome) && Date.now() - at > PICK_UP_SECONDS * 1_000) {
        return {
          id,
          lines,
          state: "failed",
          why: run ? "rotate-tokens has not answered" : describeNotPickedUp(id),
        };
      }
      return { id, lines, state: "waiting", why: "Drover checks what would happen …" };
    });
    this.#requests.set(id, { runbook, detail, result, at });
    return id;
  }

  /** What a dry run of this console has found so far. */
  resultOf(id: string): Source<DryRun> | undefined {
    return this.#requests.get(id)?.result;
  }

  /** Sends the request of a dry run. @returns the id of the run. @throws {UserError} unless the dry run has passed. */
  async run(body: unknown): Promise<RunId> {
    const request = this.#requests.get(z.object({ dryRun: z.string() }).parse(body).dryRun);
    if (request?.result.value?.state !== "passed")
      throw new UserError("a runbook starts only after its dry run has passed");
    if (Date.now() - request.at > VALID_MINUTES * 60_000)
      throw new UserError(
        `the dry run is more than ${VALID_MINUTES} minutes old: make another one`,
      );
    const { runbook, detail } = request;
    return (await requestRun(runbook, detail, this.#cluster.bus, IF_UNCERTAIN)).runId;
  }
}
