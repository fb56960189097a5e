import { oneLine, quote } from "./text.ts";

/** How many lines of Drover's scripts are kept: a server has three agents that can fail. */
const MAX_SCRIPT_LINES = 4;

/** The last lines that Drover's scripts have written to a console, without anything that looks like a secret. */
export function scriptLinesOf(output: string): string[] {
  const lines = quote(output, Number.POSITIVE_INFINITY).match(/\bdrover: .*/g) ?? [];
  return [...new Set(lines.slice(-MAX_SCRIPT_LINES))];
}

const ERROR = /\b(error|fail(ed|ure|s)?|fatal|panic|exited|denied)\b/i;

/** The last line of a console that reads like an error, or else the last of Drover's scripts, redacted and cut. */
export function lastErrorIn(output: string): string | undefined {
  const lines = quote(output, Number.POSITIVE_INFINITY).split("\n");
  const own = scriptLinesOf(output);
  const line = [...lines, ...own].findLast((each) => ERROR.test(each)) ?? own.at(-1);
  return line && oneLine(line, 250);
}

/** The line that install.sh writes after each attempt of the owner's setup script. */
const SETUP_RESULT =
  /(?<=\bdrover: )the setup script (?:(?<success>has succeeded)|failed with .*)/g;
const MAX_SETUP_CHARACTERS = 700;

/** A setup script whose latest attempt has failed. */
export interface FailedSetup {
  readonly attempts: number;
  /** The exit status and the script's own lines. */
  readonly why: string;
}

/** @returns undefined unless a console shows that the latest attempt of the setup script has failed. */
export function failedSetupIn(output = ""): FailedSetup | undefined {
  const results = [...output.matchAll(SETUP_RESULT)];
  const last = results.at(-1);
  if (!last || last.groups?.success) return undefined;
  return { attempts: results.length, why: quote(last[0], MAX_SETUP_CHARACTERS) };
}
