const HOUR = 3_600;

const DAY = 24 * HOUR;

/** A duration in seconds, minutes or days, whichever is easy to read. */
export function formatDuration(seconds: number): string {
  if (seconds < HOUR) return `${Math.max(0, Math.round(seconds))} s`;
  return seconds < 2 * DAY ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / DAY)} d`;
}

/** A line of a log. If it is longer than this, its beginning and how much is missing. */
export function cutLine(line: string, maxLength: number): string {
  const rest = line.length - maxLength;
  return rest > 0 ? `${line.slice(0, maxLength)} … (${rest} more characters in drover logs)` : line;
}

/** The columns of a table in their order: the title for each field of its rows. */
export type Columns<Row> = { readonly [Field in keyof Row]?: string };

/** The titles, and each row's cells in the same order. */
export function tabulate<Row>(
  columns: Columns<NoInfer<Row>>,
  rows: readonly Row[],
): { head: string[]; rows: string[][] } {
  const fields = Object.keys(columns) as (keyof Row)[];
  return {
    head: fields.map((field) => String(columns[field])),
    rows: rows.map((row) => fields.map((field) => String(row[field]))),
  };
}
