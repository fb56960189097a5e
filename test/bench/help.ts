import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { copyRepository, npm, pack } from "../e2e/install/tarball.ts";
import { percentile, round } from "./measure.ts";

const RUNS = 21;
const TARGET_RATIO = 4;

/** How long the installed `drover --help` takes, in turns with a Node that does nothing. It needs npm's registry. */
export async function helpTime(): Promise<Record<string, unknown>[]> {
  const folder = mkdtempSync(join(tmpdir(), "drover-bench-"));
  try {
    await npm(
      folder,
      "install",
      "--global",
      "--prefix",
      folder,
      await pack(await copyRepository(folder)),
    );
    const turns = Array.from({ length: RUNS }, () => ({
      help: millisecondsOf(join(folder, "bin/drover"), "--help"),
      floor: millisecondsOf("node", "-e", "0"),
    }));
    const median = (of: (turn: (typeof turns)[0]) => number) =>
      round(percentile(turns.map(of), 0.5));
    return [
      {
        rounds: RUNS,
        milliseconds: median(({ help }) => help),
        floorMilliseconds: median(({ floor }) => floor),
        ratio: median(({ help, floor }) => help / floor),
        targetRatio: TARGET_RATIO,
      },
    ];
  } finally {
    rmSync(folder, { recursive: true });
  }
}

function millisecondsOf(command: string, ...args: string[]): number {
  const began = performance.now();
  execFileSync(command, args);
  return performance.now() - began;
}
