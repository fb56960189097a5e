import { expect, it, onTestFinished } from "vitest";
import { METRICS, type MetricName } from "../../core/contracts/names.ts";
import type { Mode } from "../../core/contracts/stored/mode.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import {
  type NomadJobs,
  type RegisteredJob,
  reconcileJobs,
} from "../../lambdas/submit-jobs/reconcile.ts";
import { VirtualClock } from "../../local/clock.ts";
import { drover } from "../cli/in-process.ts";
import { startCliWorld } from "../helpers/cli.ts";
import { countIn } from "../helpers/model-ports.ts";

/** One job. How a real Nomad counts versions is tested in test/e2e/real/platform.test.ts. */
class OneJob implements NomadJobs {
  job: RegisteredJob | undefined;
  isAway = false;
  writes = 0;

  write(digest?: string, isStopped = false): void {
    this.job = { digest, isStopped, version: this.writes++, index: this.writes };
  }
  read = async () => {
    if (this.isAway) throw new PortError("nomad", "unavailable", "No cluster leader");
    return this.job;
  };
  submit: NomadJobs["submit"] = async ({ digest }) => this.write(digest);
  health: NomadJobs["health"] = async () => ({ state: "running", detail: "healthy" });
  remove = async () => {
    this.job = undefined;
  };
}

/** Drover has submitted the file "first" as the job traefik. */
async function submitted() {
  const cli = await startCliWorld();
  onTestFinished(cli.stop);
  const clock = new VirtualClock();
  const nomad = new OneJob();
  const counted = new Map<MetricName, number>();
  const settings: { file?: string; mode: Mode } = { file: "first", mode: "act" };
  const pass = async (afterSeconds = 60) => {
    const { file, mode } = settings;
    await clock.advance(afterSeconds);
    await reconcileJobs({
      wanted: async () => new Map(file ? [["traefik", { file, variables: "", digest: file }]] : []),
      record: cli.jobs,
      mode: async () => mode,
      log: () => {},
      metrics: countIn(counted),
      nomad,
      clock,
    });
  };
  await pass();
  return {
    nomad,
    counted,
    settings,
    pass,
    jobs: (...args: string[]) => drover(["jobs", ...args], cli.environment),
  };
}

it("submits a job once, updates it, removes it with its part, and submits it when the part is back", async () => {
  const { nomad, settings, pass, jobs } = await submitted();
  await pass();
  expect(nomad.writes).toBe(1);
  expect((await jobs()).stdout).toMatch(/traefik\W+running/);
  settings.file = "second";
  await pass();
  expect(nomad.job?.digest).toBe("second");
  settings.file = undefined;
  await pass();
  expect(nomad.job).toBeUndefined();
  settings.file = "third";
  for (const isAway of [true, false]) {
    nomad.isAway = isAway;
    await pass();
  }
  expect(nomad.job?.digest).toBe("third");
});

it.each(["second", undefined])(
  "keeps and reports an operator's change when the file becomes %s, until a reset",
  async (file) => {
    const { nomad, counted, settings, pass, jobs } = await submitted();
    nomad.write();
    await pass();
    await pass();
    expect(counted.get(METRICS.jobChanged)).toBe(1);
    settings.file = file;
    await pass();
    expect(counted.get(METRICS.jobChanged)).toBe(2);
    expect(nomad.job).toMatchObject({ version: 1, digest: undefined });
    expect((await jobs()).stdout).toContain("an operator has submitted version 1");
    await jobs("reset", "traefik");
    await pass();
    expect(nomad.job).toEqual(file && expect.objectContaining({ digest: file }));
  },
);

it("a reset does not cover a later change", async () => {
  const { nomad, pass, jobs } = await submitted();
  expect(await jobs("reset", "traefik")).toMatchObject({ code: 1 });
  nomad.write();
  await pass();
  expect(await jobs("reset", "traefik")).toMatchObject({ code: 0 });
  nomad.write();
  await pass();
  await pass();
  expect(nomad.job).toMatchObject({ version: 2, digest: undefined });
});

it("a stopped job stays stopped through an outage and after Nomad has forgotten it", async () => {
  const { nomad, pass, jobs } = await submitted();
  nomad.write(undefined, true);
  await pass();
  nomad.isAway = true;
  await pass();
  nomad.isAway = false;
  await nomad.remove();
  await pass();
  expect(nomad.job).toBeUndefined();
  await jobs("reset", "traefik");
  await pass();
  expect(nomad.job?.digest).toBe("first");
});

it("a purged job is reported and stays away until a reset, also after an outage", async () => {
  const { nomad, counted, pass, jobs } = await submitted();
  nomad.isAway = true;
  await pass();
  nomad.isAway = false;
  await nomad.remove();
  await pass();
  expect(nomad.job).toBeUndefined();
  expect(counted.get(METRICS.jobChanged)).toBe(1);
  await jobs("reset", "traefik");
  await pass();
  expect(nomad.job?.digest).toBe("first");
});

it.each(["observe", "pause"] as const)("changes nothing in mode %s", async (mode) => {
  const { nomad, settings, pass, jobs } = await submitted();
  for (const file of ["second", undefined]) {
    Object.assign(settings, { mode, file });
    await pass();
    expect(nomad.job?.digest).toBe("first");
    expect((await jobs()).stdout).toContain(`but the mode is ${mode}`);
  }
});

it("raises the alarm when a job has been failing for 15 minutes", async () => {
  const { nomad, counted, pass, jobs } = await submitted();
  nomad.isAway = true;
  await pass();
  await pass(14 * 60);
  expect(counted.has(METRICS.jobFailing)).toBe(false);
  await pass();
  expect(counted.get(METRICS.jobFailing)).toBe(1);
  expect((await jobs()).stdout).toMatch(/failing.*No cluster leader/);
});
