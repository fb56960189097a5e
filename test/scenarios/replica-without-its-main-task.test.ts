// Nomad calls an allocation `running` while any of its tasks runs, be it a sidecar or a prestart task.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { teamCluster } from "../helpers/team-cluster.ts";

const TASK = { killTimeoutSeconds: 5, shutdownDelaySeconds: 0 };
const SIDECAR = { ...TASK, lifecycle: { hook: "prestart", isSidecar: true } } as const;

it.each(
  gateRow([
    ["beside a running sidecar", [TASK, SIDECAR]],
    ["alone", [TASK]],
  ]),
)("a main task that awaits its restart %s is reported", async (_, tasks) => {
  const { aws, nomad, clock } = await teamCluster();
  // As with `restart { mode = "delay" }`.
  nomad.registerJob({ id: "worker", tasks, restarts: { attempts: 1_000, delaySeconds: 1_740 } });
  await clock.advance(600);
  nomad.setJobFault("worker", { how: "crash", hitsRunning: true });
  await clock.advance(3_600);
  expect(aws.mails.map(({ subject }) => subject)).toEqual(["[shop] worker: no healthy replica"]);
});

it.each([
  ["waits behind a prestart task, and has no checks", {}, "its main task is not running"],
  ["fails its check", { check: true }, "its health checks fail"],
])("the outage of a service that %s names what was seen", async (_, job, sign) => {
  const { aws, nomad, clock } = await teamCluster();
  nomad.registerJob({ id: "app", neverHealthy: true, ...job });
  await clock.advance(25 * 60);
  expect(aws.mails.map(({ subject }) => subject)).toEqual(["[shop] app: no healthy replica"]);
  expect(aws.mails[0].text).toContain(`(${sign})`);
});
