import { afterEach, describe, expect, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { readHostUsage } from "../../../core/clients/nomad/host-usage.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { readDeployedVersions } from "../../../core/clients/nomad/job-history.ts";
import type { Cluster } from "./clusters.ts";
import { jobsIn } from "./jobs.ts";

/** What only the pages of a node and of a job read. */
export function detailsContract(cluster: () => Cluster): void {
  const { get, jobOf, tidy } = jobsIn(cluster);

  async function readAs(kind, read) {
    const token = await cluster().createToken(kind);
    const { http, close } = openApi(NOMAD, {
      address: cluster().address,
      token: async () => token,
    });
    return read(http).finally(close);
  }

  describe("the details of a node and a job", () => {
    afterEach(tidy);

    test("a client reports its CPU, memory and disk to a token that reads nodes", async () => {
      const [{ id }] = cluster().nodes;
      const { cpu, memory, disk } = await readAs("looking", (http) => readHostUsage(http, id));
      for (const { usedPercent } of [cpu, memory, disk]) {
        expect(usedPercent).toBeGreaterThanOrEqual(0);
        expect(usedPercent).toBeLessThanOrEqual(100);
      }
      expect(Math.min(memory.size, disk.size)).toBeGreaterThan(2 ** 28);
    });

    test("a job lists its deployments with their versions, to a token with read-job", async () => {
      const job = jobOf({ id: "contract-history" });
      expect(await get("/v1/job/contract-history/deployments")).toEqual([]);
      await job.register();
      await job.deployed(0);
      await job.register({ memoryMb: 900_000, image: "2" });
      await job.deployed(1, "running");
      expect(
        await readAs("everywhere", (http) => readDeployedVersions(http, job.ref)),
      ).toMatchObject([
        { version: 1, deployment: { status: "running", description: "Deployment is running" } },
        { version: 0, deployment: { status: "successful" } },
      ]);
      await expect(
        readAs("nowhere", (http) => readDeployedVersions(http, job.ref)),
      ).rejects.toMatchObject({
        kind: "denied",
      });
    });
  });
}
