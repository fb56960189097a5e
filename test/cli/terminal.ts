import { Writable } from "node:stream";
import { WriteStream } from "node:tty";
import { vi } from "vitest";

/** The variables of a shell in a terminal with colours. */
export const COLOUR_TERMINAL = {
  TERM: "xterm-256color",
  CI: undefined,
  FORCE_COLOR: undefined,
  NO_COLOR: undefined,
};

/** Makes standard output and standard error a terminal for the rest of the test. */
export function pretendTerminal(columns?: number): void {
  const terminal = Object.assign(new Writable({ write: (_chunk, _encoding, done) => done() }), {
    isTTY: true,
    columns,
    getColorDepth: WriteStream.prototype.getColorDepth,
  });
  for (const stream of ["stdout", "stderr"] as const)
    vi.spyOn(process, stream, "get").mockReturnValue(terminal);
}
