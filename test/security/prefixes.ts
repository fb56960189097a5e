import { expect, it } from "vitest";
import { testConfig } from "../helpers/samples.ts";
import { config, roleStatements, synthesize } from "../infra/automation-stack/sample-stack.ts";
import { decide, functionNamed } from "./iam.ts";

const { region, account, name, vpc } = config;
const groups = [
  {
    prefix: "clients-",
    keepTerminateHook: true,
    disruption: { finalSnapshot: {} },
    heal: { reboot: true },
  },
  { name: "batch" },
];
const { template } = await synthesize(testConfig({ region, account, name, vpc, groups }));

const INSTANCE = `arn:aws:ec2:${region}:${account}:instance/i-0123456789abcdef0`;

async function ask(role, action: string, group: string) {
  const own = roleStatements(template, role).filter(({ Action }) =>
    [Action].flat().includes(action),
  );
  const text = JSON.stringify(own, (_, value) =>
    value?.["Fn::Join"]
      ? value["Fn::Join"][1].map((part) => (part.Ref ? "aws" : part)).join("")
      : value,
  );
  const arn = `arn:aws:autoscaling:${region}:${account}:autoScalingGroup:0a1b:autoScalingGroupName/${group}`;
  const key = action.startsWith("ssm") ? "ssm:resourceTag" : "aws:ResourceTag";
  const tags = { [`${key}/aws:autoscaling:groupName`]: group };
  const caller = { role: functionNamed(role).role, statements: JSON.parse(text) };
  return decide(caller, action, action.startsWith("autoscaling") ? arn : INSTANCE, tags);
}

it.each([
  ["drain-client", "autoscaling:CompleteLifecycleAction"],
  ["drain-client", "ec2:CreateSnapshots"],
  ["heal-node", "ssm:SendCommand"],
  ["heal-node", "ec2:GetConsoleOutput"],
  ["heal-node", "ec2:RebootInstances"],
  ["sweep", "autoscaling:PutLifecycleHook"],
])("a prefix allows %s the action %s in its groups only", async (role, action) => {
  expect(await ask(role, action, "clients-green")).toBe("allowed");
  expect(await ask(role, action, "old-clients-green")).toBe("denied");
});

it("the sweep may add no hook to a group without keepTerminateHook", async () => {
  expect(await ask("sweep", "autoscaling:PutLifecycleHook", "batch")).toBe("denied");
});

it("heal-node may reboot no instance of a group without heal.reboot", async () => {
  expect(await ask("heal-node", "ec2:RebootInstances", "batch")).toBe("denied");
});

it("without heal.reboot, no role may reboot an instance", async () => {
  const plain = await synthesize(
    testConfig({ region, account, name, vpc, groups: [{ name: "batch" }] }),
  );
  expect(JSON.stringify(plain.template)).not.toContain("ec2:RebootInstances");
});
