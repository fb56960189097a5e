import { AsyncLocalStorage } from "node:async_hooks";
import { vi } from "vitest";
import { runDrover } from "../../cli/program.ts";
import type { CliRun } from "../helpers/cli.ts";

/** Several commands may run at the same time: each has its own output. */
const output = new AsyncLocalStorage<{ stdout: string; stderr: string }>();

/**
 * Runs a command of `drover` in this process, which takes a hundredth of the time of `runCli`.
 * Standard input and signals need one of their own.
 */
export async function drover(
  args: readonly string[],
  environment: Readonly<Record<string, string | undefined>> = {},
): Promise<CliRun> {
  vi.unstubAllEnvs();
  // A command may set it, and the next one must not inherit that.
  const variables = { NO_COLOR: "1", AWS_PROFILE: process.env.AWS_PROFILE, ...environment };
  for (const [variable, value] of Object.entries(variables)) {
    vi.stubEnv(variable, value);
  }
  const print = (stream: "stdout" | "stderr") => (text: unknown) => {
    const printed = output.getStore();
    if (printed) printed[stream] += `${text}\n`;
  };
  vi.spyOn(console, "log").mockImplementation(print("stdout"));
  vi.spyOn(console, "error").mockImplementation(print("stderr"));
  const printed = { stdout: "", stderr: "" };
  await output.run(printed, () => runDrover(args));
  const code = Number(process.exitCode ?? 0);
  process.exitCode = undefined;
  return { code, ...printed };
}

/** The rows of the tables in a text, each as one line: `│ cell │ cell │`, and then the text that stands below it. */
export function rowsOf(text: string): string[] {
  const rows: { cells: string[]; below: string }[] = [];
  let starts: number[] = [];
  for (const line of text.split("\n")) {
    if (/^[A-Z]+[A-Z ,]* {2}[A-Z ,]+$/.test(line))
      starts = [...line.matchAll(/(?<=^| {2})\S/g)].map(({ index }) => index);
    const cells = starts.map((start, column) => line.slice(start, starts[column + 1]));
    const row = rows.at(-1);
    if (!line.startsWith(" ")) {
      if (cells[0]?.endsWith("  ")) rows.push({ cells, below: "" });
      else starts = [];
    } else if (starts.length === 0) continue;
    else if (row.below || cells[0].trim()) row.below += line;
    else row.cells = row.cells.map((cell, column) => `${cell} ${cells[column]}`);
  }
  return rows.map(({ cells, below }) =>
    `│ ${cells.join(" │ ")} │ ${below}`.replace(/\s+/g, " ").trim(),
  );
}
