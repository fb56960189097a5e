import { counted } from "../../core/contracts/util/text.ts";
import { explain } from "../../views/errors.ts";
import { print, printLabelled } from "../output.ts";
import { hang, messageWidth, wrapMessage } from "../wrap.ts";

/** The state of what could not be checked. It is never taken for "ok". */
export const unknown = "could not check";

/** One line of `drover doctor`. */
export interface Finding {
  /** What was checked, such as `group nomad-clients`. */
  readonly about: string;
  readonly state: "ok" | "wrong" | typeof unknown;
  readonly text: string;
  /** A command that repairs the fault, or the field to change. With the state "ok", it is only a suggestion. */
  readonly fix?: string;
  /** What else a person may want to do. */
  readonly advice?: string;
}

/** A finding as a check returns it. The check's `Subject` supplies `about`. */
export type Result = Omit<Finding, "about">;

/** @param advice a suggestion that implies no fault. It is stored in the field `fix`, where scripts expect it. */
export const ok = (text: string, advice?: string): Result => ({
  state: "ok",
  text,
  ...(advice && { fix: advice }),
});
export const wrong = (text: string, fix: string): Result => ({ state: "wrong", text, fix });
/** The result of a check that could not be completed. */
export const unsure = (text: string, fix?: string): Result => ({
  state: unknown,
  text,
  ...(fix && { fix }),
});

/** What to check, and how. A check may throw. */
export type Subject = readonly [about: string, check: () => Promise<Result[]>];

/** Runs a check. If the check throws, its finding is "could not check", and the other checks continue. */
export async function runCheck([about, check]: Subject): Promise<Finding[]> {
  const results = await check().catch((error: Error) => [unsure(explain(error))]);
  return results.map((result) => ({ about, ...result }));
}

/** The labels, from the least to the most severe. */
const STYLES = { ok: "green", note: "cyan", [unknown]: "yellow", wrong: "red" } as const;

/** An "ok" finding with a suggestion is labelled "note". */
function labelOf({ state, fix }: Finding): keyof typeof STYLES {
  return state === "ok" && fix ? "note" : state;
}

/** Orders findings for a terminal, whose last lines are seen without scrolling. */
export function worstLast(findings: readonly Finding[]): Finding[] {
  return Object.keys(STYLES).flatMap((label) => findings.filter((each) => labelOf(each) === label));
}

/** Prints a finding, and its fix below it. */
export function printFinding(finding: Finding): void {
  const { about, text, fix, advice } = finding;
  printLabelled(
    hang(`${labelOf(finding).padEnd(unknown.length)}  `, `${about}: ${text}`, messageWidth()),
    STYLES,
  );
  for (const line of [fix, advice])
    if (line) print(wrapMessage(`${" ".repeat(unknown.length)}    ${line}`));
}

/** Prints the totals, or all findings as JSON. The exit code is 1 if any finding is wrong, else 2 if any could not be checked. */
export function conclude(findings: readonly Finding[], json = false): void {
  const count = (label: keyof typeof STYLES) =>
    findings.filter((each) => labelOf(each) === label).length;
  const notes = count("note") > 0 ? `${counted(count("note"), "note")}, ` : "";
  const totals = `\n${count("ok")} ok, ${notes}${count("wrong")} wrong, ${count(unknown)} could not be checked`;
  print(json ? JSON.stringify(findings, null, 2) : totals);
  process.exitCode = count("wrong") > 0 ? 1 : count(unknown) > 0 ? 2 : 0;
}
