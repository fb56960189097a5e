import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { CloudFormation } from "@aws-sdk/client-cloudformation";
import { CloudWatchLogs } from "@aws-sdk/client-cloudwatch-logs";
import { expect } from "vitest";
import { parse, stringify } from "yaml";
import { listGroups } from "../../../core/clients/aws/auto-scaling.ts";

/** Changes the deployed cluster `trial` as its owner would. MiniStack's groups have no instances to drain. */
export async function expectSafeChanges({ file, drover, completePlatform }) {
  const [stacks, logs] = [new CloudFormation({}), new CloudWatchLogs({})];
  const config = parse(readFileSync(file, "utf8"));
  const deploy = (wanted) => {
    writeFileSync(file, stringify(wanted));
    return drover("deploy", "--yes");
  };
  const withLogs = { platform: { logs: {} } };
  await deploy({ ...config, ...withLogs });
  await completePlatform();
  const stream = { logGroupName: "/drover/trial/jobs", logStreamName: "web" };
  await logs.createLogStream(stream);
  await logs.putLogEvents({ ...stream, logEvents: [{ timestamp: Date.now(), message: "kept" }] });

  const { Stacks: untouched } = await stacks.describeStacks({});
  const moved = { ...config.cluster, network: { ...config.cluster.network, cidr: "10.80.0.0/16" } };
  await expect(deploy({ ...config, ...withLogs, cluster: moved })).rejects.toThrow(
    "the plan refuses cluster.network.cidr",
  );
  expect((await stacks.describeStacks({})).Stacks).toEqual(untouched);

  Object.assign(config.cluster.pools[0], { name: "apps", nodePool: "default" });
  const states = new Set<string>();
  const look = async () => {
    const groups = await listGroups(new AutoScalingClient({}), ["trial-apps", "trial-default"]);
    states.add(
      groups
        .map(({ AutoScalingGroupName, MinSize }) => `${AutoScalingGroupName} ${MinSize}`)
        .sort()
        .join(", "),
    );
  };
  const deployment = deploy({ ...config, platform: {} });
  let printed: string | undefined;
  while (printed === undefined) {
    printed = await Promise.race([deployment, pause(500)]);
    await look();
  }
  expect(printed).toMatch(
    /Deploy Pools.*nodes of trial-default.*removal in Pools.*removal in Automation/s,
  );
  expect([...states].slice(-2)).toEqual(["trial-apps 1, trial-default 0", "trial-apps 1"]);

  expect(await deploy({ ...config, ...withLogs })).toContain(
    "Import the retained resources of Platform",
  );
  expect((await logs.getLogEvents(stream)).events).toMatchObject([{ message: "kept" }]);
  expect(JSON.parse(await drover("plan", "--json"))).toMatchObject({
    verdict: "safe",
    changes: [],
    rolls: [],
  });
}
