// A service fails on a real Nomad, and the cause is removed. The command that Drover prints has to bring it back.
import { exec } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { afterAll, it } from "vitest";
import { operator, startOwnCluster } from "../../contract-suites/nomad/clusters.ts";
import { rowIn } from "../../contract-suites/nomad/deployments.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { eventually } from "../../helpers/wait.ts";
import { program } from "../machinery/programs.ts";

const cluster = await startOwnCluster(program("nomad"));
const folder = mkdtempSync(join(tmpdir(), "drover-advice-"));
afterAll(() => cluster.stop().finally(() => rmSync(folder, { recursive: true })));
await operator(cluster, "POST", "/v1/namespace", { Name: "shop" });

const env = {
  PATH: `${dirname(program("nomad"))}:${process.env.PATH}`,
  NOMAD_ADDR: cluster.address,
  NOMAD_TOKEN: cluster.managementToken,
};
const POLICIES = {
  off: { Attempts: 0, Unlimited: false },
  "used-up": {
    Attempts: 1,
    Unlimited: false,
    Interval: 3_600e9,
    Delay: 5e9,
    DelayFunction: "constant",
  },
};

it.concurrent.for([
  { reschedule: "off", deployment: "failed" },
  { reschedule: "off", deployment: "successful" },
  { reschedule: "used-up", deployment: "failed" },
  { reschedule: "used-up", deployment: "successful" },
])(
  "the advice works with rescheduling $reschedule and a $deployment deployment",
  async ({ reschedule, deployment }, { expect }) => {
    const id = `${reschedule}-${deployment}`;
    const cause = join(folder, id);
    const ReschedulePolicy = POLICIES[reschedule];
    const get = (path: string) => operator(cluster, "GET", `/v1/job/${id}/${path}?namespace=shop`);
    const statuses = async () => (await get("allocations")).map(({ ClientStatus }) => ClientStatus);
    const { Job } = jobBody({
      id,
      update: { HealthyDeadline: 30e9, ProgressDeadline: 32e9 },
      group: { RestartPolicy: { Attempts: 0, Mode: "fail" }, ReschedulePolicy },
      task: {
        Config: {
          command: "/bin/sh",
          args: ["-c", `until test -e "${cause}"; do sleep 1; done; exit 1`],
        },
      },
    });

    if (deployment === "failed") writeFileSync(cause, "");
    await operator(cluster, "POST", "/v1/jobs", { Job: { ...Job, Namespace: "shop" } });
    await eventually(async () =>
      expect(await get("deployment")).toMatchObject({ Status: deployment }),
    );
    writeFileSync(cause, "");
    await expect.poll(statuses).toEqual(Array(ReschedulePolicy.Attempts + 1).fill("failed"));
    rmSync(cause);

    const { repair } = await rowIn(cluster, id);
    await promisify(exec)(repair.command, { env });
    await expect.poll(statuses).toContain("running");
  },
);

it("the advice brings back a replica whose sticky volume is lost, and leaves the other's claim", async ({
  expect,
}) => {
  const id = "sticky";
  const Capability = { AccessMode: "single-node-single-writer", AttachmentMode: "file-system" };
  const createVolume = (NodeID: string) =>
    operator(cluster, "PUT", "/v1/volume/host/create?namespace=shop", {
      Volume: {
        Name: "db",
        Namespace: "shop",
        PluginID: "mkdir",
        NodeID,
        RequestedCapabilities: [Capability],
      },
    });
  const get = (path: string) => operator(cluster, "GET", `${path}?namespace=shop`);
  const claims = () => get("/v1/volumes/claims");
  const running = async () =>
    (await get(`/v1/job/${id}/allocations`)).filter((each) => each.ClientStatus === "running");
  const [kept] = cluster.nodes;
  const lost = await cluster.addNodeTo("default");
  for (const node of [kept, lost]) await createVolume(node.id);
  const Volumes = { db: { Name: "db", Type: "host", Source: "db", Sticky: true, ...Capability } };
  const { Job } = jobBody({ id, count: 2, group: { Volumes }, update: { MaxParallel: 2 } });
  await operator(cluster, "POST", "/v1/jobs", { Job: { ...Job, Namespace: "shop" } });
  await expect.poll(() => get(`/v1/job/${id}/deployment`)).toMatchObject({ Status: "successful" });
  const survivor = (await running()).find(({ NodeID }) => NodeID === kept.id);
  const claim = (await claims()).find(({ AllocID }) => AllocID === survivor.ID);

  await cluster.killClient(cluster.nodes.length);
  await expect.poll(running).toHaveLength(1);
  await createVolume(cluster.nodes[1].id);
  const { repair } = await eventually(async () => {
    const row = await rowIn(cluster, id);
    expect(row.repair.advice).toContain("sticky volume db");
    return row;
  });
  // Nomad forgets the lost replica, and keeps its claim.
  const later = await eventually(async () => {
    await operator(cluster, "PUT", "/v1/system/gc");
    const row = await rowIn(cluster, id);
    expect(row.repair.advice).toContain("To list the claims");
    return row.repair;
  });
  const { stdout } = await promisify(exec)(later.command, { env });
  expect(stdout.match(/ sticky /g)).toHaveLength(2);
  expect(await running()).toHaveLength(1);
  await promisify(exec)(repair.command, { env });
  await expect.poll(running).toHaveLength(2);
  expect((await claims()).map(({ ID }) => ID)).toContain(claim.ID);
});
