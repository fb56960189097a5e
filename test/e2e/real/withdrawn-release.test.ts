import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { checkDeploymentGc } from "../../../cli/doctor/failed-releases.ts";
import { LocalConfig } from "../../../local/stack/config.ts";
import { LOCAL_BUS, startLocalStack } from "../../../local/stack/stack.ts";
import { ask as request } from "../../helpers/runbooks.ts";
import { isAtLeast } from "../machinery/programs.ts";
import { startShippedNomad } from "../world/shipped-nomad.ts";

const INSTANCES = [1, 2].map((n) => `i-0000000000000d00${n}`);
const COLLECTION_SECONDS = 300;

function web(seconds: number) {
  const Config = { command: "/bin/sleep", args: [`${seconds}`] };
  const Tasks = [{ Name: "t", Driver: "raw_exec", Config }];
  const Update = { Canary: 1, MinHealthyTime: 1e9, HealthCheck: "task_states" };
  return { Job: { ID: "web", TaskGroups: [{ Name: "g", Update, Tasks }] } };
}

test("a withdrawn canary outlasts two collections and a roll only from Nomad 2.0.5 on", {
  timeout: 30 * 60_000,
}, async () => {
  const { ask, until, startClient, connection, variables } = await startShippedNomad(INSTANCES);
  const deployment = () => ask("job/web/deployment");
  const canaries = async () =>
    (await ask("job/web/allocations")).filter(({ JobVersion }) => JobVersion === 1);
  await ask("jobs", web(9_000));
  await expect.poll(deployment).toMatchObject({ Status: "successful" });
  const [{ NodeID, NodeName }] = await ask("job/web/allocations");
  await ask("jobs", web(9_001));
  await expect.poll(canaries).toMatchObject([{ ClientStatus: "running" }]);
  await ask(`deployment/fail/${(await deployment()).ID}`, {});
  await expect.poll(canaries).toMatchObject([{ ClientStatus: "complete" }]);

  const stack = await startLocalStack({
    config: LocalConfig.parse({ groups: [{ name: "clients", instances: INSTANCES }] }),
    real: { nomad: { ...connection, region: undefined } },
  });
  onTestFinished(() => stack.stop());
  const { aws } = stack.cluster;
  aws.ec2.onStateChange(({ id, state }) => void (state === "running" && startClient(id)));
  await pause((2 * COLLECTION_SECONDS + 10) * 1_000);

  const group = aws.autoScaling.group("clients");
  group.launchTemplate.latest += 1;
  const run = request(stack, "Roll Group", { group: "clients", settle: "30s" }, LOCAL_BUS);
  const isEligible = async () => (await ask(`node/${NodeID}`)).SchedulingEligibility === "eligible";
  await until("the roll's cordon", async () => !(await isEligible()));
  request(stack, "Stop Run", { run }, LOCAL_BUS);
  await until("the uncordon", isEligible);
  await pause(10_000);

  const isHonoured = isAtLeast("nomad", "2.0.5");
  expect(await canaries()).toHaveLength(isHonoured ? 1 : 2);
  expect(group.members.has(NodeName)).toBe(true);
  expect(await checkDeploymentGc(variables)).toEqual(
    isHonoured ? [{ state: "ok", text: expect.stringContaining("720h") }] : [],
  );
});
