import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import cdk from "../../cdk.json" with { type: "json" };
import { percentile, round } from "./measure.ts";

const REPOSITORY = join(import.meta.dirname, "../..");
const BEFORE = join(REPOSITORY, "test/fixtures/edits/before.yaml");
const RUNS = 3;
const TARGET_RATIO = 1.2;
/** The text to replace, and its replacement. */
const EDITS = {
  "a template changes": ["[m7g.xlarge]", "[m7g.2xlarge]"],
  "only the functions' configuration changes": ["singleReplica: restart", "singleReplica: auto"],
} as const;

/** How long `drover plan --from` takes, in turns with one synthesis by the CDK app alone. */
export function planTime(): Record<string, unknown>[] {
  const folder = mkdtempSync(join(tmpdir(), "drover-bench-"));
  const synthesize = () =>
    secondsOf(["bin/app.ts"], {
      CDK_CONTEXT_JSON: JSON.stringify({ ...cdk.context, config: BEFORE }),
      CDK_OUTDIR: mkdtempSync(join(folder, "out-")),
    });
  try {
    // A clone bundles the functions at its first synthesis.
    synthesize();
    return Object.entries(EDITS).map(([edit, [old, wanted]]) => {
      const file = join(folder, "after.yaml");
      writeFileSync(file, readFileSync(BEFORE, "utf8").replace(old, wanted));
      const turns = Array.from({ length: RUNS }, () => ({
        plan: secondsOf(["bin/drover.ts", "plan", "--from", BEFORE, file]),
        floor: synthesize(),
      }));
      const median = (of: (turn: (typeof turns)[0]) => number) =>
        round(percentile(turns.map(of), 0.5));
      return {
        edit,
        rounds: RUNS,
        seconds: median(({ plan }) => plan),
        floorSeconds: median(({ floor }) => floor),
        ratio: median(({ plan, floor }) => plan / floor),
        targetRatio: TARGET_RATIO,
      };
    });
  } finally {
    rmSync(folder, { recursive: true });
  }
}

function secondsOf(args: string[], variables = {}): number {
  const began = performance.now();
  const env = { ...process.env, ...variables };
  execFileSync(process.execPath, args, { cwd: REPOSITORY, env, stdio: "pipe" });
  return (performance.now() - began) / 1_000;
}
