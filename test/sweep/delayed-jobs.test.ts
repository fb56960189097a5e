// What the sweep makes of Nomad's answers in the states that the model does not reach.
import { expect, it } from "vitest";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { retryDelayedJobs } from "../../lambdas/sweep/delayed-jobs.ts";
import { testConfig } from "../helpers/samples.ts";

const NOW = new Date("2026-01-01T12:00:00Z");
const FAILED_AT = addSeconds(NOW, -360);
const WEB = { namespace: "shop", jobId: "web", group: "g" };
const GROUP = { name: "g", nodePool: "default", localData: [], hasDefaultReschedule: true };

/** @returns the log of a sweep, six minutes after a replica has failed. */
async function sweep({
  deployment = undefined,
  isStable = true,
  running = 1,
  isForced = false,
  mayForce = true,
}) {
  const log: unknown[] = [];
  const ports = {
    nomad: {
      unreplacedFailures: async () => [
        { group: "g", createdAt: FAILED_AT, failedAt: FAILED_AT, isForced },
      ],
      job: async () => ({ version: 1, isStable, groups: [GROUP] }),
      copies: async () => [{ version: running }],
      latestDeployment: async () => deployment && { version: 1, status: deployment },
      forceReschedule: async () => mayForce,
    },
    control: { modes: async () => () => "act" },
    clock: { now: () => NOW },
    jobJournal: { write: async (lines: unknown[]) => log.push(...lines) },
  };
  const outages = [{ ...WEB, short: { since: FAILED_AT } }];
  await retryDelayedJobs({ services: [] }, outages, { config: testConfig(), ports }, (_, call) =>
    call(),
  );
  return log;
}

it.each([
  ["has succeeded", { deployment: "successful" }],
  ["was garbage-collected, and has left the version stable", {}],
])("a job is retried, and that is in its journal, if its deployment %s", async (_, state) => {
  expect(await sweep(state)).toMatchObject([
    { namespace: "shop", jobId: "web", outcome: "retried" },
  ]);
});

it.each([
  ["the deployment is paused", { deployment: "paused" }],
  ["the deployment still runs", { deployment: "running" }],
  ["the deployment was garbage-collected, and the version is not stable", { isStable: false }],
  ["the deployment was garbage-collected, and an older version still runs", { running: 0 }],
  ["a forced reschedule has not replaced the allocation", { isForced: true }],
  ["Nomad denies the request", { mayForce: false }],
])("no retry is logged if %s", async (_, state) => {
  expect(await sweep(state)).toEqual([]);
});
