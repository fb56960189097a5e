import { styleText } from "node:util";
import { CommanderError, InvalidArgumentError } from "commander";
import { plain } from "../core/contracts/util/text.ts";
import { formatTime } from "../core/contracts/util/time.ts";
import { explain } from "../views/errors.ts";
import { messageWidth, wrapMessage } from "./wrap.ts";

/**
 * Prints a text without control characters, since it can contain untrusted names and messages. All output goes through this file.
 */
export function print(text: string): void {
  printLabelled(text, {});
}

/** The style of each label, such as a verdict or a block's title. */
export type LabelStyles = Readonly<Record<string, Parameters<typeof styleText>[0]>>;

/** As `print`, and colours the labels that begin a line. `NO_COLOR` and a pipe turn the colours off. */
export function printLabelled(text: string, styles: LabelStyles): void {
  const colour = (line: string): string => {
    const [label, style] = Object.entries(styles).find(([each]) => line.startsWith(each)) ?? [];
    return label && style ? `${styleText(style, label)}${line.slice(label.length)}` : line;
  };
  showStatusLine();
  if (captured) captured.push(plain(text));
  else console.log(plain(text).replace(/^.+/gm, colour));
}

let captured: string[] | undefined;

/** Runs a command, and returns its standard output instead of printing it. Its exit code is dropped. */
export async function captureOutput(command: () => Promise<unknown>): Promise<string> {
  const { exitCode } = process;
  captured = [];
  try {
    await command();
    return captured.join("\n");
  } finally {
    captured = undefined;
    process.exitCode = exitCode;
  }
}

/** As `print`, to standard error. */
export function printError(text: string): void {
  showStatusLine();
  console.error(wrapMessage(plain(text), messageWidth(process.stderr)));
}

/** Says what a slow command is doing, if standard error is a terminal. */
export function printActivity(text: string): void {
  if (process.stderr.isTTY) printError(`${text} …`);
}

/** Prints one line that is never wrapped, if standard error is a terminal. A command whose output is captured prints none. */
export function printContext(text: string): void {
  if (process.stderr.isTTY && !captured) console.error(plain(text).replace(/\s/g, " "));
}

let hasStatusLine = false;

/** In a terminal, shows a status line below the output until more is printed. Without a text, removes the status line. */
export function showStatusLine(text = ""): void {
  const { stdout } = process;
  if (!stdout.isTTY || !(text || hasStatusLine)) return;
  // Truncated, since a line that wraps could not be erased.
  stdout.write(`\r\u001b[K${plain(text).slice(0, (stdout.columns || 80) - 1)}`);
  hasStatusLine = text !== "";
}

/** Prints an error and makes the process exit with code 1. */
export function failWith(error: unknown): void {
  // Commander also throws after it has printed what was asked for, such as the help.
  const isHelp = error instanceof CommanderError && !error.message.startsWith("error: ");
  process.exitCode = isHelp ? error.exitCode : 1;
  if (isHelp) return;
  const text =
    error instanceof CommanderError
      ? `${error.message.slice("error: ".length)} (see drover --help or drover COMMAND --help)`
      : error instanceof Error
        ? explain(error)
        : error;
  printError(`drover: ${text}`);
}

/** An entry of a journal, as `history` and `demo` print it. */
export interface TimelineLine {
  readonly at: Date;
  readonly who: string;
  readonly kind: "saw" | "did" | "would";
  readonly text: string;
}

const MARKS = { saw: " ", did: "*", would: "?" } as const;
const STYLES = { saw: "reset", did: "green", would: "yellow" } as const;

/**
 * Prints one entry of a timeline: time, seconds since its beginning, source and text. `*` marks an action, `?`
 * one that the mode `observe` prevented. Further lines of the text are indented, so that none looks like an entry.
 */
export function printEntry(line: TimelineLine, beganAt: Date): void {
  const seconds = ((line.at.getTime() - beganAt.getTime()) / 1_000).toFixed(1);
  printColumns(`${formatTime(line.at)} ${`+${seconds}s`.padStart(8)}`, line, 18);
}

/** Like `printEntry`, with whole seconds in place of the time. */
export function printShortEntry(line: TimelineLine, beganAt: Date): void {
  const seconds = Math.round((line.at.getTime() - beganAt.getTime()) / 1_000);
  printColumns(`${seconds} s`.padStart(7), line, 13);
}

function printColumns(time: string, { who, kind, text }: TimelineLine, whoWidth: number): void {
  const parts = [
    styleText("dim", time),
    styleText("cyan", plain(who).padEnd(whoWidth)),
    styleText(STYLES[kind], `${MARKS[kind]} ${plain(text).replaceAll("\n", "\n    ")}`),
  ];
  showStatusLine();
  console.log(parts.join("  "));
}

/** Reads the option `--port`. */
export function readPort(text: string): number {
  const port = Number(text);
  if (Number.isInteger(port) && port >= 0 && port < 65_536) return port;
  throw new InvalidArgumentError("a port is a whole number from 0 to 65535.");
}

/** Settles when the user or the system asks the process to end. */
export function interrupted(): Promise<unknown> {
  return new Promise((resolve) => {
    process.once("SIGINT", resolve);
    process.once("SIGTERM", resolve);
  });
}
