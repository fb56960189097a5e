/** Whether this run is the gate, `.ci/run` without arguments. The gate leaves out what only `.ci/run all` has time for. */
export const IS_GATE: boolean = process.env.TEST_GATE === "true";

/** Defines tests in every run but the gate. There they don't exist, since a skipped test would count as failed. */
export function outsideGate(define: () => unknown): void {
  if (!IS_GATE) define();
}

/** Of a table of long stories: in the gate only the row that guards the file's promise, and in every other run all rows. */
export function gateRow<Row>(rows: readonly Row[], row: Row = rows[0]): readonly Row[] {
  return IS_GATE ? [row] : rows;
}
