/** The start of a recorded line that is a read. */
const READ = /^\["[^"]+","(GET |Get|BatchGet|Query|Describe|List)/;

/** Drover draws Vault's secret ids at random. */
const SECRET_ID = /\b[0-9a-f]{64}\b/g;

/**
 * Compares two recordings of a story. The order of an object's keys does not count, nor that of reads at the same moment.
 * @param ignored the names of fields that do not count.
 */
export function firstDifference(
  before: readonly string[],
  after: readonly string[],
  ignored: readonly string[] = [],
): { before: string | undefined; after: string | undefined } | undefined {
  const [old, now] = [withReadsSorted(before), withReadsSorted(after)];
  for (let n = 0; n < Math.max(old.length, now.length); n++) {
    if (old[n] === now[n]) continue;
    const found = { before: canonical(old[n], ignored), after: canonical(now[n], ignored) };
    if (found.before !== found.after) return found;
  }
  return undefined;
}

/** Whether both recordings have the same requests at the same times. One more `await` can reorder concurrent invocations. */
export function haveSameRequests(
  before: readonly string[],
  after: readonly string[],
  ignored: readonly string[] = [],
): boolean {
  const [old = [], now = []] = [before, after].map((lines) =>
    lines.map((line) => canonical(line, ignored)).sort(),
  );
  return old.length === now.length && old.every((line, n) => line === now[n]);
}

function withReadsSorted(lines: readonly string[]): string[] {
  const timeOf = (line = "") => line.slice(0, line.indexOf(","));
  const runs: string[][] = [];
  for (const line of lines) {
    const run = runs.at(-1);
    const isConcurrent =
      READ.test(line) && READ.test(run?.[0] ?? "") && timeOf(line) === timeOf(run?.[0]);
    if (isConcurrent) run?.push(line);
    else runs.push([line]);
  }
  return runs.flatMap((run) => run.sort());
}

function canonical(line: string | undefined, ignored: readonly string[]): string | undefined {
  const sortKeys = (_key: string, value: unknown) => {
    if (!value || typeof value !== "object" || Array.isArray(value)) return value;
    const entries = Object.entries(value).filter(([key]) => !ignored.includes(key));
    return Object.fromEntries(entries.sort(([a], [b]) => (a < b ? -1 : 1)));
  };
  return line && JSON.stringify(JSON.parse(line.replace(SECRET_ID, "random"), sortKeys));
}
