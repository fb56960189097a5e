import { expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { mustKeepSystemJobs } from "../../lambdas/drain-client/system-jobs.ts";

const BALANCED = { loadBalancer: { replacesFailingTargets: false } };
const throttled = () => Promise.reject(new PortError("auto-scaling", "throttled", "Rate exceeded"));

function passOf({
  group = async () => BALANCED,
  reason = "health",
  kind = "voluntary",
  action = "replace",
  ...more
} = {}) {
  return {
    ...{ group: "clients", policy: {}, policies: { disruption: {} } },
    ...{ plan: { class: kind, action }, record: { intents: [{ reason }] } },
    ports: { autoScaling: { group }, metrics: { count() {} } },
    saw() {},
    readTrialStage: async () => undefined,
    ...more,
  };
}

it.each([
  ["a voluntary replacement", {}, true],
  ["a termination whose hook has not begun", { kind: "forced", action: "drain" }, true],
  ["maintenance while Auto Scaling can't be read", { kind: "maintenance", group: throttled }, true],
  ["a terminate hook", { kind: "forced", action: "drain", reason: "terminate-hook" }, false],
  ["a pool with a kept volume", { policies: { disruption: { keptMounts: {} } } }, false],
  ["a group with drain.ignoreSystemJobs", { policy: { ignoreSystemJobs: true } }, false],
])("behind a load balancer, system jobs are left to the hook in %s", async (_, story, isKept) => {
  expect(await mustKeepSystemJobs(passOf(story))).toBe(isKept);
});

it("behind a load balancer, a read that shows no system job yet does not stop the ingress", async () => {
  expect(await mustKeepSystemJobs(passOf(), [])).toBe(true);
});

it("a cached group without the load balancer does not stop the ingress", async () => {
  const group = async (_, age) => (age === "fresh" ? BALANCED : {});
  expect(await mustKeepSystemJobs(passOf({ group }))).toBe(true);
});

it("a voluntary drain does not begin while its group can't be read", async () => {
  await expect(mustKeepSystemJobs(passOf({ group: throttled }))).rejects.toThrow("Rate exceeded");
});
