/** Whether this run is the gate, `.ci/run` without arguments. The gate leaves out what only `.ci/run all` has time for. */
export const IS_GATE: boolean = process.env.TEST_GATE === "true";

/** Defines tests in every run but the gate. There they don't exist, since a skipped test would count as failed. */
export function outsideGate(define: () => unknown): void {
  if (!IS_GATE) define();
}

/**
 * Of a table of long stories: one row in the gate, and all rows in every other run.
 * @param row the one that guards the promise, if that is not the first.
 */
export function gateRow<Row>(rows: readonly Row[], row?: Row): readonly Row[] {
  if (!IS_GATE) return rows;
  return row === undefined ? rows.slice(0, 1) : [row];
}
