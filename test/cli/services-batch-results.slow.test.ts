// Batch jobs in `drover services` and the console. test/e2e/real/batch-results.test.ts has real Nomads.
import { join } from "node:path";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { connectTable } from "../../cli/deployment.ts";
import { jobPage } from "../../console/server/job-page.ts";
import { servicesPage } from "../../console/server/services.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { VirtualClock } from "../../local/clock.ts";
import { PINNED_VERSIONS } from "../../local/versions.ts";
import { watchCluster } from "../../views/sources/watch.ts";
import { ID, OTHER, startCliWorld } from "../helpers/cli.ts";
import { cardsOf } from "../helpers/job-page.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { drover } from "./in-process.ts";

const FILE = join(REPOSITORY, "examples/production.yaml");
const BATCH = {
  ...{ type: "batch", cpu: 1, memoryMb: 1, disk: { sizeMb: 1 }, runsSeconds: 1 },
  ...{ restarts: { attempts: 0 }, reschedule: { attempts: 0 } },
  logs: { stderr: ["ERROR: no database"] },
};

async function start(version: string = PINNED_VERSIONS.nomad) {
  const clock = new VirtualClock(new Date(Date.now() - 3_600_000));
  const world = await startCliWorld({}, clock);
  onTestFinished(world.stop);
  const { nomad } = world.cluster;
  nomad.state.version = version;
  world.cluster.addGroup({ name: "production-default", instances: [ID, OTHER] });
  const variables = {
    ...world.environment,
    DROVER_CONFIG_FILE: FILE,
    NOMAD_TOKEN: nomad.createToken({
      node: "read",
      namespaces: { "*": ["read-job", "read-logs"] },
    }),
  };
  const run = (...args: string[]) => drover(["services", ...args], variables);
  function look(open) {
    for (const [name, value] of Object.entries(world.environment)) vi.stubEnv(name, value);
    const deployment = { config: readConfigFile(FILE), table: connectTable(undefined), variables };
    return cardsOf(watchCluster(deployment), open);
  }
  const submit = (id: string, job = {}) => nomad.registerJob({ ...BATCH, id, ...job });
  return {
    ...{ clock, nomad, run, look, submit },
    dispatch: (id: string, fails: boolean, job = {}): string =>
      nomad.dispatchJob(submit(id, { parameterized: true, fails, ...job })).id,
    pageOf: (id: string) => look((cluster) => jobPage(cluster, `default/${id}`, "")),
    async results(...args: string[]): Promise<Record<string, string>> {
      const { batchJobs } = JSON.parse((await run("--json", ...args)).stdout);
      return Object.fromEntries(batchJobs.map(({ jobId, result }) => [jobId, result]));
    },
  };
}

describe.each(["1.7.7", "1.11.3", PINNED_VERSIONS.nomad])("on Nomad %s", (version) => {
  it("runs that end together are all listed, and each is found by its name", async () => {
    const { clock, run, dispatch, results, pageOf } = await start(version);
    const runs = [true, true, false, false].map((fails) => dispatch("export", fails));
    await clock.advance(5);
    expect(Object.keys(await results("--problems")).sort()).toEqual(runs.slice(0, 2).sort());
    expect(await results()).toMatchObject({ [runs[2]]: "complete", [runs[3]]: "complete" });
    expect((await pageOf("export"))["Latest runs"].rows).toHaveLength(4);
    for (const id of runs.slice(0, 2))
      expect((await run(id)).stdout).toContain("ERROR: no database");
  });

  it("--problems has all 20 failures among 500 runs, and a job's page its oldest", async () => {
    const { clock, dispatch, results, pageOf } = await start(version);
    const failed = [];
    for (let count = 0; count < 500; count++) {
      // 20 scattered numbers, since 211 and 500 have no common divisor.
      const fails = (count * 211) % 500 < 20;
      const id = dispatch("export", fails);
      if (fails) failed.push(id);
      if (count % 7 === 0) await clock.advance(2);
    }
    await clock.advance(5);
    expect(Object.keys(await results("--problems")).sort()).toEqual(failed.toSorted());
    const { rows } = (await pageOf("export"))["Latest runs"];
    expect(rows.slice(0, 20).map(({ Job }) => Job)).toContain(`default/${failed[0]}`);
  });

  it("a job's result is that of its latest run or version, however many runs of others follow", async () => {
    const { clock, submit, dispatch, results } = await start(version);
    for (const isFirst of [true, false]) {
      submit("fixed", { fails: isFirst });
      submit("regressed", { fails: !isFirst });
      dispatch("repaired", isFirst);
      dispatch("broken", !isFirst);
      await clock.advance(5);
    }
    for (let count = 0; count < 210; count++) dispatch("busy", false);
    await clock.advance(5);
    expect(await results()).toMatchObject({
      fixed: "complete",
      regressed: "failed",
      repaired: expect.stringMatching(/latest complete$/),
      broken: expect.stringMatching(/latest failed$/),
    });
    expect(await results("--problems")).not.toHaveProperty("fixed");
  });
});

it("a list that can't hold all failures counts the rest, and keeps each job's latest", async () => {
  const { clock, run, look, dispatch, results } = await start();
  const nightly = dispatch("nightly", true);
  for (let count = 0; count < 410; count++) dispatch("noisy", true);
  await clock.advance(5);
  const { rows, note } = (await look(servicesPage))["Batch jobs"];
  expect(rows.map(({ Job }) => Job)).toContain(`default/${nightly}`);
  const [, omitted] = /lacks (\d+) older failures: drover services --problems/.exec(note);
  expect(rows.filter(({ Kind }) => Kind === "run")).toHaveLength(411 - omitted);
  expect((await run()).stdout).toMatch(/more, of which \d+ failed: pass --problems/);
  expect(Object.keys(await results("--problems"))).toHaveLength(411);
  expect((await run("--problems")).stdout.match(/dispatch-/g)).toHaveLength(411);
});

it("a job's page has the log of a run that failed before 200 good ones, and names the run", async () => {
  const { clock, dispatch, pageOf } = await start();
  const failed = dispatch("export", true);
  for (let count = 0; count < 200; count++) dispatch("export", false);
  await clock.advance(5);
  const cards = await pageOf("export");
  expect(cards["Failed allocations"].logs).toMatchObject([{ text: "ERROR: no database" }]);
  expect(`export/${cards.Allocations.rows[0].Run}`).toBe(failed);
});

it.each([
  ["a batch job that can't be placed", { memoryMb: 9e6 }, /can't place group .*memory exhausted/],
  ["a stopped service", { type: "service", runsSeconds: undefined }, /The job is stopped/],
])("%s says so", async (_, job, why) => {
  const { clock, nomad, run, submit, pageOf } = await start("1.7.7");
  submit("idle", job);
  await clock.advance(5);
  if (job.type === "service") nomad.stopJob("idle");
  await clock.advance(30);
  const cards = await pageOf("idle");
  expect([cards.Status.note, cards["Task groups"]]).toEqual([
    expect.stringMatching(why),
    undefined,
  ]);
  expect(await run("idle")).toMatchObject({ code: 0, stdout: expect.stringMatching(why) });
});

it("a run whose node is gone leads to the stored logs", async () => {
  const { clock, nomad, run, submit } = await start();
  const node = nomad.addNode({ nodePool: "batch" });
  submit("report", { nodePool: "batch", fails: true });
  await clock.advance(30);
  nomad.purge(node);
  const printed = (await run("report")).stdout.replace(/\s+/g, " ");
  expect(printed).toMatch(/Failed allocation.*node is gone.*drover logs JOB has the stored lines/);
  expect(printed).not.toMatch(/its logs with it|Configure platform\.logs/);
});
