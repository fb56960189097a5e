import { expect, it } from "vitest";
import { PortError } from "../../core/engine/ports/index.ts";
import { blame, hasRecovered } from "../../core/health/blame.ts";
import { findSuspect } from "../../core/health/checked-starts.ts";
import { failuresOfImage } from "../../core/health/image.ts";

const at = (seconds: number) => new Date(seconds * 1_000);
const SINCE = at(0);
const NOW = at(600);

function running(jobId: string, nodeId: string, seconds: number, more = {}) {
  const times = { createdAt: at(seconds), changedAt: at(seconds), startedAt: at(seconds) };
  const job = { namespace: "default", jobId, group: "g", jobType: "service", version: 0 };
  return { ...job, ...times, nodeId, state: "live", healthy: true, ...more };
}

function failed(jobId: string, nodeId: string, seconds: number, kind = "crash", more = {}) {
  const failure = { kind, at: at(seconds + 5), message: "" };
  return running(jobId, nodeId, seconds, { state: "ended", healthy: false, failure, ...more });
}

it.each([
  ["crash", "other", 110, true],
  ["crash", "other", 90, false],
  ["setup", "other", 110, false],
  ["setup", "api", 110, true],
])(
  "after a verdict about a %s at 100 s, a start of %s at %i s shows a recovery: %s",
  (kind, job, seconds, expected) => {
    const own = [failed("api", "n", 100, kind), running(job, "n", seconds)];
    expect(hasRecovered(own, { jobs: ["api"], since: at(200) }, NOW)).toBe(expected);
  },
);

it.each([
  [50, false],
  [-50, true],
])(
  "a node whose long batch job finished at %i s is blamed for five crashes: %s",
  (end, expected) => {
    const batch = { jobType: "batch", healthy: undefined };
    const all = [
      running("long", "n", -3_600, { ...batch, state: "finished", changedAt: at(end) }),
      ...[100, 110, 120, 130, 140].map((seconds) => failed("import", "n", seconds, "crash", batch)),
      running("import", "other", 150, batch),
    ];
    expect(blame("n", all, SINCE, NOW) !== undefined).toBe(expected);
  },
);

it.each([
  ["a system job", "system", 1],
  ["a service", "service", 0],
])("a node that ran %s before the roll has its failures counted", (_what, jobType, count) => {
  const all = [
    running("earlier", "new", -600, { jobType }),
    failed("wiki", "new", 100),
    running("wiki", "old", -600, { state: "ended" }),
  ];
  expect(failuresOfImage(["new"], all, SINCE, NOW)).toHaveLength(count);
});

it.each([
  ["has no checks", async () => ({ groups: [{ name: "g" }] }), ["api", "web"]],
  ["can't be read", () => Promise.reject(new PortError("nomad", "unavailable", "500")), undefined],
])("after failed checks, the start of a job that %s", async (_what, job, blamed) => {
  const all = [
    ...["api", "web"].flatMap((id) => [failed(id, "n", 100, "check"), running(id, "other", 150)]),
    running("later", "n", 200),
  ];
  const suspect = await findSuspect({ nomad: { job } }, "n", all, SINCE, NOW);
  expect(suspect?.jobs).toEqual(blamed);
});
