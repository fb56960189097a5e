// hashicorp/nomad#8899: a client is ineligible after its machine was off.
import { expect, it } from "vitest";
import { startSweeping } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

async function powerOffAndOn(scenario: Runbooks) {
  const { autoScaling, ec2 } = scenario.cluster.aws;
  startSweeping(scenario);
  // As whoever repairs an instance does: the group is not to replace it meanwhile.
  autoScaling.suspendProcesses(GROUP, ["HealthCheck", "ReplaceUnhealthy"]);
  ec2.stop(scenario.first);
  await scenario.clock.advance(120);
  ec2.start(scenario.first);
  await scenario.clock.advance(300);
  autoScaling.resumeProcesses(GROUP);
}

it("gives a node work again whose instance was stopped and runs again", async () => {
  const scenario = await Runbooks.atWork();
  await powerOffAndOn(scenario);
  expect(scenario.node()?.eligible).toBe(true);
  expect(await scenario.history()).toContainEqual(
    expect.stringContaining("stopped, and is running again"),
  );
  expect((await scenario.record())?.finished?.outcome).toBe("cancelled");
});

it("keeps the node cordoned for as long as an operator has requested", async () => {
  const scenario = await Runbooks.atWork();
  await scenario.runToEnd("Drain Nodes", { nodes: [scenario.first], for: "1h" });
  await powerOffAndOn(scenario);
  expect(scenario.node()?.eligible).toBe(false);
  await scenario.clock.advance(3_600);
  expect(scenario.node()?.eligible).toBe(true);
});
