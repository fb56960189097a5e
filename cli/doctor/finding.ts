import { explain } from "../../views/errors.ts";
import { print } from "../output.ts";

/** The state of what could not be checked. It is never taken for "ok". */
export const unknown = "could not check";

/** One line of `drover doctor`. */
export interface Finding {
  /** What was checked, such as `group nomad-clients`. */
  readonly about: string;
  readonly state: "ok" | "wrong" | typeof unknown;
  readonly text: string;
  /** A command that repairs it, or the field to change. */
  readonly fix?: string;
}

/** A finding as a check makes it, which knows what it is about. */
export type Result = Omit<Finding, "about">;

export const ok = (text: string, fix?: string): Result => ({
  state: "ok",
  text,
  ...(fix && { fix }),
});
export const wrong = (text: string, fix: string): Result => ({ state: "wrong", text, fix });
export const unsure = (text: string, fix?: string): Result => ({
  ...ok(text, fix),
  state: unknown,
});

/** The command that shows a function's latest errors. */
export function errorsOf(functionName: string): string {
  return `aws logs tail --since 15m --filter-pattern ERROR "$(aws lambda get-function-configuration --function-name ${functionName} --query LoggingConfig.LogGroup --output text)"`;
}

/** What to check, and how. A check may throw. */
export type Subject = readonly [about: string, check: () => Promise<Result[]>];

/** Makes a check. One that fails could not look, and the others go on. */
export async function look([about, check]: Subject): Promise<Finding[]> {
  const results = await check().catch((error: Error) => [unsure(explain(error))]);
  return results.map((result) => ({ about, ...result }));
}

/** Prints a finding, and its fix below it. */
export function printFinding({ state, about, text, fix }: Finding): void {
  print(`${state.padEnd(unknown.length)}  ${about}: ${text}`);
  if (fix) print(`${" ".repeat(unknown.length)}    ${fix}`);
}

/** Prints the totals, or all findings as JSON. The exit code is 1 if one is wrong, else 2 if one could not be checked. */
export function conclude(findings: readonly Finding[], json = false): void {
  const count = (state: Finding["state"]) => findings.filter((each) => each.state === state).length;
  const totals = `\n${count("ok")} ok, ${count("wrong")} wrong, ${count(unknown)} could not be checked`;
  print(json ? JSON.stringify(findings, null, 2) : totals);
  process.exitCode = count("wrong") > 0 ? 1 : count(unknown) > 0 ? 2 : 0;
}
