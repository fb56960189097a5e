import { RotationName } from "../core/contracts/config/rotation.ts";
import { type RotationItem, RotationLine } from "../core/contracts/stored/rotation-item.ts";
import type { RunItem } from "../core/contracts/stored/run-item.ts";
import { CODES, rotationPartition } from "../core/contracts/stored/table.ts";
import { describeRotationFailure } from "./rotations.ts";
import {
  openJournal,
  readRotations,
  readRun,
  readRuns,
  type TableConnection,
} from "./sources/table.ts";

/** A run with what has become of its request. */
export interface ShownRun extends RunItem {
  /**
   * Set for a run that has ended with a request to rotate, or to stop another run. The outcome is `requested` until that work
   * has ended. A rotation's is then `rotated`, `taken-back` or `refused`, and that of its dry run `done` or `failed`.
   */
  readonly result?: { readonly outcome: string; readonly why: string; readonly at: Date };
}

export function isRotationRequest({ runbook, asked }: RunItem): boolean {
  return runbook === "Rotate" && !asked?.dryRun;
}

/** Readers of runs with their results. They read each line of a rotation's journal once, however often they are called. */
export interface RunReader {
  /** The latest last. */
  all(): Promise<ShownRun[]>;
  one(id: string): Promise<ShownRun | undefined>;
}

export function openRuns(table: TableConnection): RunReader {
  const journals = new Map<string, () => Promise<RotationLine[]>>();
  const ends = new Map<string | undefined, RotationLine>();
  let rotations: readonly RotationItem[] = [];

  /** @param runs oldest first. */
  async function readEnds(runs: readonly RunItem[]): Promise<void> {
    const open = runs.filter(({ rotationAttempt: id }) => id && !ends.has(id));
    const byName = Map.groupBy(open, ({ asked }) => RotationName.parse(asked?.name));
    for (const [name, [first]] of byName) {
      const read =
        journals.get(name) ??
        openJournal(table, rotationPartition(name), RotationLine, first?.askedAt);
      journals.set(name, read);
      for (const line of await read()) if (line.attempt) ends.set(line.attempt, line);
    }
    const isPending = open.some(({ rotationAttempt }) => !ends.has(rotationAttempt));
    rotations = isPending ? await readRotations(table) : [];
  }

  function withResult(run: RunItem, stopped: RunItem | undefined): ShownRun {
    const { finished, asked, rotationAttempt } = run;
    if (finished?.outcome !== "done") return run;
    const requested = { ...finished, outcome: "requested" };
    if (run.runbook !== "Rotate") {
      const isStopping = !asked?.dryRun && stopped?.stopped && !stopped.finished;
      return isStopping ? { ...run, result: requested } : run;
    }
    // A run that names no attempt has none to wait for.
    if (!rotationAttempt) return run;
    const end = ends.get(rotationAttempt);
    if (end) return { ...run, result: resultOf(end) };
    const record = rotations.find(({ attempt }) => attempt?.id === rotationAttempt);
    const failure = record && describeRotationFailure(record, undefined);
    const why = failure ? `the rotation is failing: ${failure}` : finished.why;
    return { ...run, result: { ...requested, why } };
  }

  const stoppedBy = ({ runbook, asked }: RunItem): string | undefined =>
    runbook === "Stop Run" && asked ? String(asked.run) : undefined;
  return {
    async all() {
      const runs = await readRuns(table);
      await readEnds(runs);
      const byId = new Map<string | undefined, RunItem>(runs.map((run) => [run.id, run]));
      return runs.map((run) => withResult(run, byId.get(stoppedBy(run))));
    },
    async one(id) {
      const run = await readRun(table, id);
      if (!run) return undefined;
      await readEnds([run]);
      const stopped = stoppedBy(run);
      return withResult(run, stopped ? await readRun(table, stopped) : undefined);
    },
  };
}

/** @param end the last line of a rotation, or of its dry run, which has no outcome. */
function resultOf(end: RotationLine): NonNullable<ShownRun["result"]> {
  const { outcome, why = "", code, text, at } = end;
  if (outcome) return { outcome, why, at };
  if (code === CODES.dryRunBlocked) return { outcome: "failed", why: text, at };
  return {
    outcome: "done",
    why: `nothing would stop the rotation: drover history ${end.rotation} shows its steps`,
    at,
  };
}

/** A run's state in one word. */
export function stateOf({ result, finished, stopped }: ShownRun): string {
  return (result ?? finished)?.outcome ?? (stopped ? "stopping" : "running");
}
