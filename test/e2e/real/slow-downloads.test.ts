import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, it, onTestFinished } from "vitest";
import { RunEvent } from "../../../core/contracts/events/outcomes.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { startTeamWithDrover } from "../world/attach.ts";

const OLD = [1, 2].map((n) => `i-00000000000d0d00${n}`);
const JOBS = Array.from({ length: 8 }, (_, n) => `service-${n}`);
const DOWNLOAD_SECONDS = 60;
/** The downloads alone take most of the usual limit. */
const timeout = 1_500_000;

/** Serves an artifact for each job. After `slowDown`, the next download of each takes a minute, one after the other. */
async function startArtifactServer() {
  const slow = new Set<string>();
  let freeAt = 0;
  const server = createServer(({ method, url = "" }, response) => {
    if (method !== "GET" || !slow.delete(url.slice(1))) return void response.end("artifact");
    freeAt = Math.max(freeAt, Date.now()) + DOWNLOAD_SECONDS * 1_000;
    setTimeout(() => response.end("artifact"), freeAt - Date.now()).unref();
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void server.close().closeAllConnections());
  return {
    address: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    slowDown: () => JOBS.map((id) => slow.add(id)),
  };
}

it("a roll to a good image finishes although artifacts queue for eight minutes", {
  timeout,
}, async () => {
  const artifacts = await startArtifactServer();
  const { nomad, aws, run, alarms } = await startTeamWithDrover(OLD);
  const get = (path: string) => operator(nomad, "GET", `/v1/${path}`);
  for (const id of JOBS) {
    const task = { Artifacts: [{ GetterSource: `${artifacts.address}/${id}` }] };
    // An empty `migrate` block has Nomad's defaults.
    const group = { Migrate: {}, Constraints: [{ Operand: "distinct_hosts", RTarget: "true" }] };
    const update = { HealthyDeadline: 300e9, ProgressDeadline: 600e9 };
    await operator(nomad, "POST", "/v1/jobs", jobBody({ id, count: 2, task, group, update }));
  }
  for (const id of JOBS)
    await expect.poll(async () => (await get(`job/${id}/deployment`))?.Status).toBe("successful");
  const ends: RunEvent["detail"][] = [];
  aws.eventBridge.onEvent((event) => {
    const { data } = RunEvent.safeParse(event);
    if (data && data.detail.outcome !== "started") ends.push(data.detail);
  });

  artifacts.slowDown();
  const { launchTemplate, members } = aws.autoScaling.group("nomad-clients");
  launchTemplate.latest += 1;
  await run("drover run roll-group nomad-clients --reason 'a new image' --settle 30s");
  await expect.poll(() => ends, { timeout }).toHaveLength(1);

  expect([ends[0].outcome, alarms()], ends[0].why).toEqual(["done", []]);
  expect(OLD.filter((id) => members.get(id)?.lifecycleState === "InService")).toEqual([]);
  const running = (await get("allocations")).filter(
    ({ JobID, ClientStatus }) => JOBS.includes(JobID) && ClientStatus === "running",
  );
  expect(running).toHaveLength(2 * JOBS.length);
  const late = running.filter(({ DeploymentStatus }) => DeploymentStatus?.Healthy === false);
  expect(late.length).toBeGreaterThanOrEqual(4);
});
