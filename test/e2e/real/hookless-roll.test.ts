import { expect, it } from "vitest";
import { RunEvent } from "../../../core/contracts/events/outcomes.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { startTeamWithDrover } from "../world/attach.ts";

const OLD = [1, 2, 3].map((n) => `i-00000000000b0b00${n}`);
const BOOT_SECONDS = 150;
/** The boots alone can take most of the usual limit. */
const timeout = 1_500_000;

it("a group without a launch hook is rolled without an alarm, although its nodes register late", {
  timeout,
}, async () => {
  const { nomad, aws, run, alarms } = await startTeamWithDrover(OLD, {}, BOOT_SECONDS);
  const get = (path: string) => operator(nomad, "GET", `/v1/${path}`);
  await operator(nomad, "POST", "/v1/jobs", jobBody({ id: "web", count: 3 }));
  await expect.poll(async () => (await get("job/web/deployment"))?.Status).toBe("successful");
  const outcomes: string[] = [];
  aws.eventBridge.onEvent((event) => {
    const { data } = RunEvent.safeParse(event);
    if (data) outcomes.push(data.detail.outcome);
  });

  const { launchTemplate, members } = aws.autoScaling.group("nomad-clients");
  launchTemplate.latest += 1;
  await run("drover run roll-group nomad-clients --reason 'a new image' --settle 30s");
  await expect.poll(() => outcomes, { timeout }).toHaveLength(2);

  expect({ outcomes, alarms: alarms() }).toEqual({ outcomes: ["started", "done"], alarms: [] });
  expect(OLD.filter((id) => members.get(id)?.lifecycleState === "InService")).toEqual([]);
  const replicas = await get("job/web/allocations");
  expect(replicas.filter(({ ClientStatus }) => ClientStatus === "running")).toHaveLength(3);
});
