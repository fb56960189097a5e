import { join } from "node:path";
import { afterAll, expect, it, onTestFinished } from "vitest";
import { ID, OTHER, startCliWorld } from "../helpers/cli.ts";
import { outsideGate } from "../helpers/gate.ts";
import { follow, startRelay } from "../helpers/job-page.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { until } from "../helpers/wait.ts";

// `drover logs --follow` without platform.logs. test/e2e/real/job-details.test.ts has a real Nomad.

const world = await startCliWorld();
const { nomad } = world.cluster;
const relay = await startRelay(world.environment.NOMAD_ADDR, 3);
world.cluster.addGroup({ name: "small-default", instances: [ID, OTHER] });
afterAll(() => Promise.all([relay.close(), world.stop()]));

async function start(job) {
  nomad.registerJob({ updateMinHealthySeconds: 0, restarts: { delaySeconds: 0.1 }, ...job });
  await until(() => nomad.serving(job.id).length === (job.count ?? 1));
  const printed = follow(job.id, {
    ...world.environment,
    DROVER_CONFIG_FILE: join(REPOSITORY, "examples/minimal.yaml"),
    NOMAD_ADDR: relay.address,
    NOMAD_TOKEN: nomad.createToken({ namespaces: { "*": ["read-job", "read-logs"] } }),
  });
  onTestFinished(printed.stop);
  const count = (text) => () => printed.stdout.split(text).length - 1;
  return { printed, count };
}

it("follows a deployment of a job whose logs take all connections", async () => {
  const job = { id: "wide", count: 21, logs: { stdout: ["old version"] } };
  const { printed, count } = await start(job);
  await expect.poll(count("old version")).toBe(20);
  expect(printed.stderr).toContain("2 more logs must wait");
  const next = { image: "2", updateMinHealthySeconds: 0, logs: { stdout: ["new version ✓"] } };
  nomad.registerJob({ ...job, ...next, count: 20 });
  await expect.poll(count("new version ✓")).toBe(20);
});

outsideGate(() => {
  it("keeps a quiet log open behind a load balancer, and opens a broken one again", async () => {
    const { printed, count } = await start({ id: "quiet", logs: { stderr: ["started"] } });
    const restart = () => nomad.exitTask(nomad.serving("quiet")[0]);
    await expect.poll(count("started")).toBe(1);
    const polls = () => relay.paths.filter((path) => path.includes("quiet/allocations")).length;
    await expect.poll(polls).toBeGreaterThan(4);
    restart();
    await expect.poll(count("started")).toBe(2);
    expect(printed.stderr).toBe("");

    relay.failing = /./;
    for (const response of relay.open) response.destroy();
    await expect.poll(() => printed.stderr).toContain("until Nomad answers");
    relay.failing = undefined;
    await expect.poll(() => printed.stderr).toContain("stderr: connected again");
    restart();
    await expect.poll(count("started")).toBe(3);
  });

  it("says once that a log is unread whose stream Nomad has ended without an error", async () => {
    const { printed, count } = await start({ id: "lost", logs: { stderr: ["started"] } });
    await expect.poll(count("started")).toBe(1);
    onTestFinished(() => {
      relay.failing = undefined;
    });
    relay.failing = /fs\/logs.*type=stderr/;
    const before = relay.paths.length;
    for (const response of relay.open) if (relay.failing.test(response.req.url)) response.end();
    const tries = () => relay.paths.slice(before).filter((path) => relay.failing.test(path));
    await expect.poll(() => tries().length).toBeGreaterThan(2);
    expect(printed.stderr.match(/stderr: .*internal error/g)).toHaveLength(1);
  });
});
