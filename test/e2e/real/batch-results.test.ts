// The results of batch jobs on real Nomads: one without /v1/jobs/statuses, and the one under test, whose list may omit jobs.
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { listBatchJobs } from "../../../core/clients/nomad/batch-jobs.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { findBatches, readBatches, readRunsOf } from "../../../views/job-batches.ts";
import { readWhyIdle } from "../../../views/job-idle.ts";
import { operator, startOwnCluster } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { eventually, until } from "../../helpers/wait.ts";
import { isAtLeast, program } from "../machinery/programs.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-batch-"));
afterAll(() => rmSync(folder, { recursive: true }));

const ONCE = {
  RestartPolicy: { Attempts: 0, Mode: "fail" },
  ReschedulePolicy: { Attempts: 0, Unlimited: false },
};
const ref = (jobId: string) => ({ namespace: "default", jobId });

describe.each(["existing-nomad", "nomad"] as const)("%s", (name) => {
  let nomad: Awaited<ReturnType<typeof startOwnCluster>>;
  let api: ReturnType<typeof openApi>;
  beforeAll(async () => {
    nomad = await startOwnCluster(program(name));
    const token = await nomad.createToken("everywhere");
    api = openApi(NOMAD, { address: nomad.address, token: async () => token });
  });
  afterAll(async () => {
    api?.close();
    await nomad?.stop();
  });

  const get = (id: string, part = "") =>
    operator(nomad, "GET", `/v1/job/${encodeURIComponent(id)}${part}`);
  const ended = (id: string) => until(async () => (await get(id)).Status === "dead");
  const resultOf = async (id: string) =>
    (await readBatches(api.http)).rows.find(({ jobId }) => jobId === id)?.result;

  function submit(id: string, script: string, job = {}, whole = {}) {
    const task = { Config: { command: "/bin/sh", args: ["-c", script] } };
    const { Job } = jobBody({ id, type: "batch", group: ONCE, task, ...job });
    return operator(nomad, "POST", "/v1/jobs", { Job: { ...Job, ...whole } });
  }

  const WITH_CODE = { ParameterizedJob: { MetaRequired: ["code"] } };
  const dispatch = async (id: string, code: number): Promise<string> =>
    (await operator(nomad, "POST", `/v1/job/${id}/dispatch`, { Meta: { code: `${code}` } }))
      .DispatchedJobID;

  it("lists and finds each of six runs that end together", async () => {
    const signal = join(folder, name);
    const script = `until test -e ${signal}; do sleep 0.05; done; exit $NOMAD_META_code`;
    await submit("together", script, {}, WITH_CODE);
    const runs = [];
    for (const code of [1, 1, 1, 1, 1, 0]) runs.push(await dispatch("together", code));
    for (const id of runs)
      await until(async () => (await get(id, "/allocations"))[0]?.ClientStatus === "running");
    writeFileSync(signal, "");
    for (const id of runs) await ended(id);

    const expected = [...Array(5).fill("failed"), "complete"];
    const { rows } = await readRunsOf(api.http, ref("together"));
    expect(rows.map(({ result }) => result)).toEqual(expected);
    for (const [index, id] of runs.entries()) {
      expect(await resultOf(id)).toBe(expected[index]);
      expect((await findBatches(api.http, id)).rows).toMatchObject([{ result: expected[index] }]);
    }

    // What the model imitates.
    const raw = await api.http.send({
      method: "GET",
      path: "/v1/jobs/statuses",
      query: { include_children: "true", filter: 'ParentID == "together"' },
    });
    const entries = new Set(await Promise.all(runs.map(async (id) => (await get(id)).ModifyIndex)));
    const listed = isAtLeast("nomad", "2.0.4") ? runs.length : entries.size;
    expect(raw && JSON.parse(raw.body).length).toBe(name === "nomad" ? listed : undefined);
  });

  it("keeps failed runs behind newer ones, and judges each job by its latest run", async () => {
    for (const id of ["broken", "repaired", "busy"])
      await submit(id, "exit $NOMAD_META_code", {}, WITH_CODE);
    const failed = [await dispatch("broken", 1), await dispatch("repaired", 1)];
    for (const id of failed) await ended(id);
    const [good, early] = [await dispatch("repaired", 0), await dispatch("busy", 1)];
    for (const id of [good, early]) await ended(id);
    const later = [];
    for (let count = 0; count < 21; count++) later.push(await dispatch("busy", 0));
    for (const id of later) await ended(id);

    const { rows, notes } = await readRunsOf(api.http, ref("busy"));
    expect(rows[0]).toMatchObject({ jobId: early, result: "failed" });
    expect(notes).toEqual([expect.stringContaining("latest 20")]);
    const { jobs } = await listBatchJobs(api.http, { namespace: "*", maxRuns: 5, maxFailed: 99 });
    expect(jobs.map(({ jobId }) => jobId)).toEqual(expect.arrayContaining([...failed, good]));
    expect(await resultOf("broken")).toMatch(/latest failed$/);
    expect(await resultOf("repaired")).toMatch(/latest complete$/);
  });

  it.each([
    ["fixed", [1, 0], "complete"],
    ["regressed", [0, 1], "failed"],
  ])("a job that is %s has the result of its latest version", async (id, codes, result) => {
    for (const code of codes) {
      await submit(id, `exit ${code}`);
      await ended(id);
    }
    await expect.poll(() => get(id, "/allocations")).toHaveLength(2);
    await expect.poll(() => resultOf(id)).toBe(result);
  });

  it("a failure counts neither after a successful retry nor after a purge", async () => {
    const marker = join(folder, `${name}-tried`);
    const ReschedulePolicy = { Attempts: 1, Interval: 3_600e9, Delay: 5e9, Unlimited: false };
    await submit("retried", `test -e ${marker} || { touch ${marker}; exit 1; }`, {
      group: { ...ONCE, ReschedulePolicy },
    });
    await submit("purged", "exit 1");
    await expect.poll(() => resultOf("purged")).toBe("failed");
    await operator(nomad, "DELETE", "/v1/job/purged?purge=true");
    expect(await resultOf("purged")).toBeUndefined();
    await submit("purged", "exit 0");
    await eventually(async () => {
      expect(await get("retried", "/allocations")).toHaveLength(2);
      expect([await resultOf("retried"), await resultOf("purged")]).toEqual([
        "complete",
        "complete",
      ]);
    });
  });

  it.each(["batch", "sysbatch"])("says why a %s job is not placed", async (type) => {
    await submit(`huge-${type}`, "exit 0", { type, memoryMb: 9_000_000, group: {} });
    const why = () => readWhyIdle(api.http, ref(`huge-${type}`), { isBatch: true });
    await expect.poll(why).toBe("Nomad can't place group g: memory exhausted.");
    expect((await findBatches(api.http, `huge-${type}`)).rows).toHaveLength(1);
  });
});
