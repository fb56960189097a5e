import { join } from "node:path";
import { VirtualClock } from "../../local/clock.ts";
import { launchChromium } from "../e2e/machinery/browser.ts";
import { startCliWorld } from "../helpers/cli.ts";
import { instanceIds, spawnConsole } from "../helpers/console.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { percentile, round } from "./measure.ts";

const ROUNDS = 5;

/**
 * Times the console's list of services and a job's page in Chromium, on the model of Nomad, from the change of the
 * address until the last card has its rows. A tenth of the jobs are batch jobs. Each round starts a new console, and
 * `firstListSeconds` begins when that has printed its address.
 */
export async function servicesPages(): Promise<Record<string, unknown>[]> {
  return [await measure(20), await measure(2_000)];
}

async function measure(jobs: number): Promise<Record<string, unknown>> {
  const clock = new VirtualClock(new Date());
  const world = await startCliWorld({}, clock);
  const { nomad } = world.cluster;
  world.cluster.addGroup({ name: "small-default", instances: instanceIds("pages", 20) });
  const small = { cpu: 10, memoryMb: 10, disk: { sizeMb: 10 } };
  nomad.registerJob({ ...small, id: "web", count: 20, check: true, logs: { stdout: ["ready"] } });
  for (let n = 1; n < jobs; n++)
    nomad.registerJob({ ...small, id: `job-${n}`, type: n % 10 === 1 ? "batch" : "service" });
  await clock.advance(60);
  const browser = await launchChromium();
  const environment = {
    ...world.environment,
    DROVER_CONFIG_FILE: join(REPOSITORY, "examples/small.yaml"),
    NOMAD_TOKEN: nomad.managementToken,
  };
  const times: Record<string, number[]> = { firstList: [], job: [], list: [] };
  for (let turn = 0; turn < ROUNDS; turn++) {
    const page = await browser.newPage();
    const served = await spawnConsole(environment);
    const address = await served.address();
    const time = async (name: string, hash: string, shown: string[], first?: () => unknown) => {
      const began = performance.now();
      await first?.();
      await page.evaluate(`location.hash = "${hash}"`);
      const test = shown.map((each) => `document.querySelector('${each}')`).join(" && ");
      while (!(await page.evaluate(`Boolean(${test})`))) await page.waitForTimeout(10);
      times[name]?.push((performance.now() - began) / 1_000);
    };
    const list = ['[aria-label="Task groups"] td', '[aria-label="Batch jobs"] td'];
    await time("firstList", "#/services", list, async () => {
      await page.goto(address);
      await page.locator("nav").waitFor();
    });
    await time("job", "#/services/web", ['[aria-label="Allocations"] td', ".log pre"]);
    await time("list", "#/services", list);
    await page.close();
    await served.stop();
  }
  await Promise.all([browser.close(), world.stop()]);
  const medians = Object.entries(times).map(([name, all]) => [
    `${name}Seconds`,
    round(percentile(all, 0.5)),
  ]);
  return { jobs, ...Object.fromEntries(medians) };
}
