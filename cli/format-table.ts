import Table from "cli-table3";
import { plain } from "../core/contracts/util/text.ts";
import { type Columns, tabulate } from "../views/format.ts";

/** The table's width, unless the terminal is wider. */
const COLUMNS = 120;
/** Sentences in a narrower column are hard to read. */
const MIN_TEXT_WIDTH = 36;
/** The characters between two cells: a border and two spaces. */
const GAP = 3;

type Row = readonly string[];

/**
 * A table that is at most 120 characters wide, or as wide as the terminal. Text is wrapped, never cut off. If too little
 * width is left for the last column, its text goes on a line below each row.
 * @param options.isCompact leaves out the rules between rows.
 */
export function formatTable(head: Row, given: readonly Row[], { isCompact = false } = {}): string {
  const rows = given.map((row) => row.map((text) => plain(text).replaceAll("\t", " ")));
  const width = Math.max(COLUMNS, process.stdout.columns ?? 0) - 1;
  const longest = (separator: RegExp): number[] =>
    head.map((title, column) =>
      rows
        .flatMap((row) => (row[column] ?? "").split(separator))
        .reduce((max, { length }) => Math.min(width, Math.max(max, length)), title.length),
    );
  const [lineWidths, wordWidths] = [longest(/\n/), longest(/\s/)];
  const last = head.length - 1;
  const minLastWidth = Math.min(lineWidths[last] ?? 0, MIN_TEXT_WIDTH);
  const inline = shrink(lineWidths, wordWidths.with(last, minLastWidth), width);
  const isLastColumnBelow = inline.some(
    (each, column) => each < (column < last ? (wordWidths[column] ?? 0) : minLastWidth),
  );
  const widths = isLastColumnBelow ? shrink(lineWidths.slice(0, last), wordWidths, width) : inline;

  const cells = (row: Row): string[] => widths.map((each, column) => wrap(row[column] ?? "", each));
  const table = new Table({
    head: cells(head),
    style: { head: [], border: [], compact: isCompact },
  });
  for (const row of rows) {
    table.push(cells(row));
    if (!isLastColumnBelow || /^-?$/.test(row[last] ?? "")) continue;
    table.push([
      { colSpan: last, content: wrap(`${head[last]}: ${row[last]}`, totalWidth(widths) - GAP) },
    ]);
  }
  // No rule between a row and the text below it.
  return table.toString().replace(/^├.*┴.*\n/gm, "");
}

/**
 * A table without borders, for many short rows. Only a row's last cell is wrapped, and it spans the columns that the row lacks.
 */
export function formatColumns(given: readonly Row[]): string {
  const rows = given.map((row) => row.map((text) => plain(text).replaceAll(/\s+/g, " ")));
  const width = Math.max(COLUMNS, process.stdout.columns ?? 0);
  const widthOf = (column: number): number =>
    Math.max(...rows.map((row) => row.slice(0, -1)[column]?.length ?? 0)) + 2;
  const lines = rows.map((row) => {
    const start = row
      .slice(0, -1)
      .map((text, column) => text.padEnd(widthOf(column)))
      .join("");
    const text = wrap(row.at(-1) ?? "", Math.max(MIN_TEXT_WIDTH, width - start.length));
    return start + text.replaceAll("\n", `\n${" ".repeat(start.length)}`);
  });
  return lines.join("\n");
}

const totalWidth = (widths: readonly number[]): number =>
  widths.reduce((all, each) => all + each + GAP, 0);

/** Narrows the widest column until the table fits. A column goes below its minimum only after all others have reached theirs. */
function shrink(natural: readonly number[], minimums: readonly number[], width: number): number[] {
  const widths = [...natural];
  while (totalWidth(widths) > width) {
    const spare = widths.map((each, column) => (each > (minimums[column] ?? 0) ? each : 0));
    const among = spare.some(Boolean) ? spare : widths;
    const widest = Math.max(...among);
    widths[among.indexOf(widest)] = widest - 1;
  }
  return widths;
}

/** Breaks lines at blanks, and inside words that are longer than a line. */
export function wrap(text: string, width: number): string {
  const line = new RegExp(`\\S.{0,${Math.max(0, width - 1)}}(?=\\s|$)|\\S{${width}}`, "gu");
  return (text.match(line) ?? []).map((each) => each.trimEnd()).join("\n");
}

/** A table with these fields of each row. */
export function formatRows<Row>(columns: Columns<NoInfer<Row>>, items: readonly Row[]): string {
  const { head, rows } = tabulate(columns, items);
  return formatTable(head, rows);
}
