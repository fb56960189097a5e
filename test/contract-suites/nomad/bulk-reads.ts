import { afterEach, describe, expect, test } from "vitest";
import { createNomad } from "../../../core/clients/nomad/index.ts";
import { allocationsOf, type Cluster, operator } from "./clusters.ts";
import { jobsIn, stopJob } from "./jobs.ts";

/** The answers that stand in for a request for each job or allocation. */
export function bulkReadsContract(cluster: () => Cluster): void {
  const { nomad, until, get, jobOf, tidy } = jobsIn(cluster);

  /** A client that has cached no job. */
  async function coldClient() {
    const token = await cluster().createToken("drover");
    return createNomad({ address: cluster().address, token: async () => token });
  }

  async function copyOf(id: string) {
    const all = await allocationsOf(nomad(), cluster().nodes[0], id);
    return all.find(({ desiredStatus }) => desiredStatus === "run").placedJob;
  }

  describe("an allocation's copy of its job", () => {
    afterEach(tidy);

    test("has the current specification and index, but not the mark of a stable version", async () => {
      const job = jobOf({ id: "contract-copy" });
      await job.runOnFirst();
      await until(async () => (await nomad().job(job.ref)).isStable);
      const [copy, current] = [await copyOf("contract-copy"), await nomad().job(job.ref)];

      expect(copy).toEqual({ ...current, isStable: false, submitTime: expect.any(Number) });
      const client = await coldClient();
      expect(await client.job(job.ref, copy)).toBe(copy);
      const [, withoutCopy] = await Promise.all([client.job(job.ref, copy), client.job(job.ref)]);
      expect(withoutCopy.isStable).toBe(true);
      client.close();
    });

    test("does not stand in for a job that was scaled, stopped, or purged and submitted again", async () => {
      const id = "contract-outdated-copy";
      const job = jobOf({ id });
      await job.runOnFirst();
      const copy = await copyOf(id);
      const read = async (offered = copy) => {
        const client = await coldClient();
        return client.job(job.ref, offered).finally(client.close);
      };

      await operator(cluster(), "POST", `/v1/job/${id}/scale`, {
        Count: 2,
        Target: { Group: "g" },
      });
      expect(await read()).toMatchObject({ version: 1, groups: [{ count: 2 }] });

      await job.deployed(1);
      const scaled = await copyOf(id);
      await stopJob(cluster(), id);
      expect(await read(scaled)).toBeUndefined();

      await operator(cluster(), "DELETE", `/v1/job/${id}?purge=true`);
      await job.register({ count: 3 });
      expect(await read()).toMatchObject({ version: copy.version, groups: [{ count: 3 }] });
    });
  });

  describe("the list of allocations", () => {
    afterEach(tidy);

    async function pageOf(query: Record<string, string>) {
      const { address, managementToken } = cluster();
      const filter = 'JobID matches "^contract-paged-"';
      const search = new URLSearchParams({ namespace: "*", filter, per_page: "2", ...query });
      const headers = { "X-Nomad-Token": managementToken };
      const answer = await fetch(`${address}/v1/allocations?${search}`, { headers });
      const jobs = (await answer.json()).map(({ JobID }) => JobID.at(-1)).join("");
      return { jobs, next: answer.headers.get("x-nomad-nexttoken") };
    }

    test("has full pages after its filter, oldest first, and a token finds what was placed meanwhile", async () => {
      const place = async (id: string) => {
        await jobOf({ id }).register();
        await until(async () => (await get(`/v1/job/${id}/allocations`)).length > 0);
      };
      for (const name of ["paged-a", "unpaged", "paged-b", "paged-c"])
        await place(`contract-${name}`);

      const first = await pageOf({});
      expect(first.jobs).toBe("ab");
      await place("contract-paged-d");
      expect(await pageOf({ next_token: first.next })).toEqual({ jobs: "cd", next: null });

      const newest = await pageOf({ reverse: "true" });
      expect(newest.jobs).toBe("dc");
      expect((await pageOf({ reverse: "true", next_token: newest.next })).jobs).toBe("ba");
    });
  });
}
