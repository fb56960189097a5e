import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser } from "playwright-core";
import { npm } from "../e2e/install/tarball.ts";
import { launchChromium } from "../e2e/machinery/browser.ts";
import { spawnConsole } from "../helpers/console.ts";
import { extractCommit } from "../upgrade/releases.ts";
import { percentile, round } from "./measure.ts";
import { startModel, startReal } from "./services-pages-clusters.ts";

const ROUNDS = 5;
const LIST = ['[aria-label="Task groups"] td', '[aria-label="Batch jobs"] td'];
const JOB = ['[aria-label="Allocations"] td', ".log pre"];

type Spawn = typeof spawnConsole;
type Times = Record<"firstList" | "job" | "list", number>;

/**
 * Times the console's list of services and a job's page in Chromium, from the change of the address until the last card
 * has its rows. Each round starts a new console, and `firstList` begins when that has printed its address.
 * @param flags.real on a real Nomad instead of the model.
 * @param flags.baseline a commit whose console takes turns with the working tree's.
 */
export async function servicesPages({
  real,
  baseline,
}: {
  readonly real?: boolean;
  readonly baseline?: string;
}): Promise<Record<string, unknown>[]> {
  using folder = mkdtempDisposableSync(join(tmpdir(), "drover-bench-"));
  const sides = [spawnConsole, ...(baseline ? [await consoleOf(baseline, folder.path)] : [])];
  await using browser = await launchChromium();
  const lines = [];
  for (const jobs of [20, 2_000]) {
    await using cluster = await (real ? startReal : startModel)(jobs);
    const turns: Times[][] = sides.map(() => []);
    for (let turn = 0; turn < ROUNDS; turn++)
      for (const [side, spawn] of sides.entries())
        turns[side].push(await visit(browser, spawn, cluster.environment));
    for (const page of ["firstList", "job", "list"] as const) {
      const [seconds, baselineSeconds] = turns.map((all) =>
        percentile(
          all.map((times) => times[page]),
          0.5,
        ),
      );
      lines.push({
        nomad: cluster.nomad,
        jobs,
        page,
        seconds: round(seconds),
        ...(baseline && {
          baselineSeconds: round(baselineSeconds),
          ratio: round(seconds / baselineSeconds),
        }),
      });
    }
  }
  return lines;
}

async function consoleOf(commit: string, folder: string): Promise<Spawn> {
  extractCommit(commit, folder);
  await npm(folder, "ci", "--ignore-scripts");
  return (await import(join(folder, "test/helpers/console.ts"))).spawnConsole;
}

async function visit(browser: Browser, spawn: Spawn, environment: NodeJS.ProcessEnv) {
  await using page = await browser.newPage();
  const served = await spawn(environment);
  const address = await served.address();
  const time = async (hash: string, shown: string[], first?: () => unknown): Promise<number> => {
    const began = performance.now();
    await first?.();
    await page.evaluate(`location.hash = "${hash}"`);
    const test = shown.map((each) => `document.querySelector('${each}')`).join(" && ");
    while (!(await page.evaluate(`Boolean(${test})`))) await page.waitForTimeout(10);
    return (performance.now() - began) / 1_000;
  };
  const times: Times = {
    firstList: await time("#/services", LIST, async () => {
      await page.goto(address);
      await page.locator("nav").waitFor();
    }),
    job: await time("#/services/web", JOB),
    list: await time("#/services", LIST),
  };
  await served.stop();
  return times;
}
