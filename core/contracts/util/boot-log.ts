import { quote } from "./text.ts";

/** How many lines of Drover's scripts are kept: a server has three agents that can fail. */
const MAX_SCRIPT_LINES = 4;

/** The last lines that Drover's scripts have written to a console, without anything that looks like a secret. */
export function scriptLinesOf(output: string): string[] {
  const lines = quote(output, Number.POSITIVE_INFINITY).match(/\bdrover: .*/g) ?? [];
  return [...new Set(lines.slice(-MAX_SCRIPT_LINES))];
}
