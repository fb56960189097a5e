import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { startLocal } from "../e2e/install/local-cluster.ts";
import { copyRepository, npm, pack, run } from "../e2e/install/tarball.ts";
import { extractCommit } from "../upgrade/releases.ts";
import { percentile, round } from "./measure.ts";

/** 0.8.0, the last release whose CLI was not bundled. */
const BASELINE = "bddcdec0";
const ROUNDS = 11;
const TARGET_RATIO = { megabytes: 0.6, seconds: 0.5 };

/** The installed size, and the processor time of `drover status`, beside the baseline's. It needs npm's registry. */
export async function installCost(): Promise<Record<string, unknown>[]> {
  const folder = mkdtempSync(join(tmpdir(), "drover-bench-"));
  try {
    const released = join(folder, "released");
    mkdirSync(released);
    extractCommit(BASELINE, released);
    const current = await install(await copyRepository(folder));
    const baseline = await install(released);
    const size = {
      of: "the installed package",
      megabytes: current.megabytes,
      baselineMegabytes: baseline.megabytes,
      ratio: round(current.megabytes / baseline.megabytes),
      targetRatio: TARGET_RATIO.megabytes,
    };
    return [size, await compareStatus(current.bin, baseline.bin)];
  } finally {
    rmSync(folder, { recursive: true });
  }
}

async function install(source: string): Promise<{ bin: string; megabytes: number }> {
  const prefix = `${source}-installed`;
  await npm(source, "install", "--global", "--prefix", prefix, await pack(source));
  const megabytes = Number.parseInt(await run(prefix, process.env, "du", "-sm", "."), 10);
  return { bin: join(prefix, "bin/drover"), megabytes };
}

/** Both commands take turns on one local cluster. The first round fills Node's compile cache, and is reported apart. */
async function compareStatus(bin: string, baselineBin: string): Promise<Record<string, unknown>> {
  const { env, stop } = await startLocal(baselineBin, process.env);
  try {
    const turn = async () => ({
      seconds: await statusSeconds(bin, env),
      baselineSeconds: await statusSeconds(baselineBin, env),
    });
    const first = await turn();
    const turns = await Array.fromAsync({ length: ROUNDS }, turn);
    const median = (of: (turn: typeof first) => number) => round(percentile(turns.map(of), 0.5));
    return {
      of: "the processor time of drover status",
      rounds: ROUNDS,
      seconds: median(({ seconds }) => seconds),
      baselineSeconds: median(({ baselineSeconds }) => baselineSeconds),
      ratio: median(({ seconds, baselineSeconds }) => seconds / baselineSeconds),
      targetRatio: TARGET_RATIO.seconds,
      first,
    };
  } finally {
    await stop();
  }
}

const PRINT_USAGE = `data:text/javascript,process.on("exit", () => console.log(JSON.stringify(process.cpuUsage())))`;

async function statusSeconds(bin: string, env: NodeJS.ProcessEnv): Promise<number> {
  const printed = await run(tmpdir(), env, "node", "--import", PRINT_USAGE, bin, "status");
  const { user, system } = JSON.parse(printed.trim().split("\n").at(-1) ?? "");
  return round((user + system) / 1e6);
}
