import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { FUNCTION_NAMES } from "../../core/contracts/functions.ts";
import { functionFolder } from "../../infra/bundle.ts";
import { percentile, round } from "./measure.ts";

const RUNS = 9;

/** What a fresh process says of importing a module: milliseconds, and resident megabytes after. */
const PROBE = `
const began = performance.now();
await import(process.argv[1]);
const took = performance.now() - began;
console.log(JSON.stringify({ took, resident: process.memoryUsage.rss() / 1e6 }));`;

/** Size, import time and resident memory of each function's bundle, beside an empty handler. */
export async function bundleSizes(): Promise<Record<string, unknown>[]> {
  const folder = mkdtempSync(join(tmpdir(), "drover-bench-"));
  const empty = join(folder, "empty.mjs");
  writeFileSync(empty, "export const handler = async () => undefined;\n");
  const lines: Record<string, unknown>[] = [];
  for (const name of FUNCTION_NAMES) {
    const path = join(functionFolder(name), "index.mjs");
    lines.push({
      function: name,
      kilobytes: round(statSync(path).size / 1_000),
      ...measure(path),
      empty: measure(empty),
    });
  }
  rmSync(folder, { recursive: true });
  return lines;
}

function measure(path: string) {
  const runs = Array.from({ length: RUNS }, () => {
    const output = execFileSync(process.execPath, ["--input-type=module", "-e", PROBE, path]);
    return JSON.parse(output.toString()) as { took: number; resident: number };
  });
  return {
    importMillisecondsP50: round(
      percentile(
        runs.map(({ took }) => took),
        0.5,
      ),
    ),
    residentMegabytesP50: round(
      percentile(
        runs.map(({ resident }) => resident),
        0.5,
      ),
    ),
  };
}
