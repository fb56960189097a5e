// From 2.0.3 on, Nomad stops a run at its `max_run_duration`, and shows it as complete.
import { expect, it, onTestFinished } from "vitest";
import { operator, startModelCluster } from "../../contract-suites/nomad/clusters.ts";
import { clientOf, jobBody, runOn } from "../../contract-suites/nomad/jobs.ts";

const LIMITED = { id: "check", type: "batch", group: { MaxRunDuration: 20e9 } } as const;

async function start() {
  const cluster = await startModelCluster();
  onTestFinished(() => cluster.stop());
  return { cluster, nomad: clientOf(cluster), nodeId: cluster.nodes[0].id };
}

it.each([
  [10, { kind: "passed" }],
  [30, { kind: "cannot-run", why: "the probe job exceeded its max_run_duration" }],
])("a probe that needs %i s of its 20 s", async (runsSeconds, expected) => {
  const { cluster, nomad, nodeId } = await start();
  const probe = jobBody({ ...LIMITED, runsSeconds, parameterized: true });
  await operator(cluster, "POST", "/v1/jobs", probe);
  const run = { nodeId, job: { id: "check", namespace: "default" }, at: cluster.now() };
  await nomad.startProbe(run);
  const read = () => nomad.readProbe(run, cluster.now());
  await cluster.until(async () => (await read()).kind !== "running", 60);
  expect(await read()).toEqual(expected);
});

it("a batch run that exceeds its limit is no evidence that its node works", async () => {
  const { cluster, nomad, nodeId } = await start();
  await runOn(cluster, cluster.nodes[0], [LIMITED]);
  const read = async () => (await nomad.outcomesOn([nodeId]))[0];
  await cluster.until(async () => (await read()).state !== "live", 60);
  expect(await read()).toMatchObject({ state: "ended", failure: undefined });
});
