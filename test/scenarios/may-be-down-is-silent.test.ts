import { expect, it } from "vitest";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const FITS_NOWHERE = [{ attribute: "meta.gpu", operator: "=", value: "yes" }] as const;
const withRule = (rule = "$1") => SHIPPED.init().replace(/# (rules: .*mayBeDown.*)/, rule);

async function developerSubmits(file: string, ...jobs: object[]) {
  const world = await WholeCluster.deployed(file);
  world.nomad.state.namespaces.add("dev");
  for (const job of jobs) {
    world.nomad.registerJob({ id: "try", namespace: "dev", constraints: FITS_NOWHERE, ...job });
    await world.clock.advance(60);
  }
  await world.clock.advance(19 * 60);
  const alarms = [world.alarmStates("service-down"), world.alarmStates("job-waiting")];
  return { mails: world.mails, alarms };
}

it.each([
  ["a service with the meta key", SHIPPED.init(), { meta: { drover_may_be_down: "true" } }],
  ["a service under the rule that drover init suggests", withRule(), {}],
  [
    "a run whose parent a rule names",
    withRule("rules: [{job: try, mayBeDown: true}]"),
    { id: "try/dispatch-1", type: "batch" },
  ],
])("%s waits for placement in silence", async (_, file, job) => {
  expect(await developerSubmits(file, job)).toEqual({ mails: [], alarms: [[], []] });
});

it("a job that is not exempt raises both alarms beside an exempt job, and its mail names the exemption after the repair", async () => {
  const { mails, alarms } = await developerSubmits(withRule(), {}, { namespace: "default" });

  expect(alarms).toEqual([["ALARM"], ["ALARM"]]);
  expect(mails).toMatchObject([
    {
      subject: "[shop] try: no healthy replica",
      text: expect.stringMatching(/would help:\n\ndrover status --jobs\n.*mayBeDown: drover docs/s),
    },
  ]);
});

it("a pool with exempt jobs is scaled to zero in silence", async () => {
  const world = await WholeCluster.deployed(withRule());
  world.nomad.state.namespaces.add("dev");
  world.nomad.registerJob({ id: "try", namespace: "dev", count: 2, check: true });
  await world.clock.advance(120);

  world.aws.autoScaling.updateGroup(world.pool().name, { min: 0, max: 0, desired: 0 });
  await world.clock.advance(30 * 60);

  expect(world.nomad.serving("try", "dev")).toEqual([]);
  const alarms = [world.alarmStates("service-down"), world.alarmStates("job-waiting")];
  expect([world.mails, alarms]).toEqual([[], [[], []]]);
});
