import { describe, expect, it } from "vitest";
import { functionsOf } from "../../../core/contracts/config/index.ts";
import {
  actionsOf,
  allowed,
  allowedWith,
  arnOf,
  config,
  logicalId,
  managedStatements,
  stackRotating,
  synthesize,
  template,
} from "./sample-stack.ts";

const SCHEDULE = "AWS::SecretsManager::RotationSchedule";
const FUNCTION = arnOf(template, "AWS::Lambda::Function", "RotateTokens");
const secret = (name: string) =>
  `arn:aws:secretsmanager:eu-central-1:123456789012:secret:${name}-??????`;

/** What is rotated, as a stack of its own. */
const stackOf = (...of: object[]) => stackRotating(of);
/** What the others are let in with at Nomad: it is watched, whatever is rotated. */
const WATCHED = [secret("drover/nomad-client-certificate"), secret("drover/nomad-token")];
const TOKEN = { name: "one", kind: "consul-token", secret: "one", startedBy: "schedule" };
const SECRET_ID = { name: "one", kind: "vault-secret-id", role: "one", secret: "one" };

describe("rotation", () => {
  it("is nowhere when nothing is rotated", async () => {
    const { rotate: _none, ...rest } = config;
    const { template: without } = await synthesize(rest);
    const { Resources } = without.toJSON();
    expect(Object.keys(Resources).filter((id) => /Rotat/.test(id))).toEqual([]);
    without.resourceCountIs("AWS::Lambda::Function", functionsOf(rest).length);
    without.resourceCountIs("AWS::KMS::Key", 0);
  });

  it("is scheduled by Secrets Manager for the secrets that it is to start, as configured", () => {
    const rules = Object.values(template.findResources(SCHEDULE)).map(({ Properties }) => [
      Properties.SecretId,
      Properties.RotationRules,
    ]);
    const monthly = { ScheduleExpression: "rate(30 days)" };
    expect(rules).toEqual([
      ["nomad/vault-token", { ScheduleExpression: "cron(0 2 ? * SUN *)", Duration: "3h" }],
      ["backup/vault", monthly],
      ["nomad/client-certificate", monthly],
      ["exporter/consul-token", monthly],
      ["consul/agents-token", monthly],
      ["consul/gossip-key", monthly],
    ]);
    template.allResourcesProperties(SCHEDULE, {
      RotationLambdaARN: FUNCTION,
      RotateImmediatelyOnUpdate: false,
    });
  });

  it("lets Secrets Manager call the function, from this account, before there is a schedule", () => {
    const id = logicalId(template, "AWS::Lambda::Permission", "Rotat");
    expect(template.findResources("AWS::Lambda::Permission")[id]?.Properties).toEqual({
      Action: "lambda:InvokeFunction",
      FunctionName: FUNCTION,
      Principal: "secretsmanager.amazonaws.com",
      SourceAccount: "123456789012",
    });
    for (const { DependsOn } of Object.values(template.findResources(SCHEDULE))) {
      expect(DependsOn).toContain(id);
    }
  });

  it("is every so many hours or days", async () => {
    const every = (name: string, everySeconds: number) => ({
      ...{ ...TOKEN, name, secret: name, startedBy: "secrets-manager", everySeconds },
      ...{ verifySeconds: 60, graceSeconds: 60 },
    });
    const made = await stackOf(every("hours", 4 * 3_600), every("day", 86_400));
    for (const [SecretId, ScheduleExpression] of [
      ["hours", "rate(4 hours)"],
      ["day", "rate(1 day)"],
    ]) {
      made.hasResourceProperties(SCHEDULE, { SecretId, RotationRules: { ScheduleExpression } });
    }
  });

  it.each([3_600, 5 * 86_400 + 3_600])(
    "every %i s Secrets Manager does not know",
    async (every) => {
      const wrong = { ...TOKEN, startedBy: "secrets-manager", everySeconds: every };
      await expect(stackOf({ ...wrong, verifySeconds: 60, graceSeconds: 60 })).rejects.toThrow(
        /^rotate\.of \(one\)\.everySeconds: .* startedBy: schedule$/,
      );
    },
  );
});

it("a secret is named in full where the configuration has the whole ARN", async () => {
  const arn = "arn:aws:secretsmanager:eu-central-1:123456789012:secret:one-AbCdEf";
  const made = await stackOf({ ...TOKEN, secret: arn });
  const [[, resources] = []] = allowedWith(made, "rotate-tokens", "secretsmanager:Describe");
  expect(resources).toEqual([arn]);
});

describe("what only some rotations need", () => {
  it("a document that reloads agents, and a key for parameters, which is rotated and outlives the stack", () => {
    template.hasResourceProperties("AWS::SSM::Document", { Name: "Drover-ReloadAgents-drover" });
    template.hasResource("AWS::KMS::Key", {
      Properties: { EnableKeyRotation: true },
      // A first deployment that fails leaves none behind.
      DeletionPolicy: "RetainExceptOnCreate",
    });
    template.hasResourceProperties("AWS::KMS::Alias", {
      AliasName: "alias/drover-rotated-parameters",
    });
  });

  it("a look at the machines whose Consul agents are given a token", async () => {
    const agents = { groups: ["clients"], kinds: ["agent"], port: 8600 };
    const made = await stackOf({ ...TOKEN, agents });
    const actions = allowed(made, "rotate-tokens").flatMap(actionsOf);
    expect(actions).toContain("ec2:DescribeInstances");
    expect(actions.filter((action) => /^(ssm|autoscaling):/.test(action))).toEqual([
      "autoscaling:DescribeAutoScalingGroups",
    ]);
    const [group] = Object.values(made.findResources("AWS::EC2::SecurityGroup"));
    expect(group?.Properties.SecurityGroupEgress).toContainEqual(
      expect.objectContaining({ FromPort: 8600, Description: "Consul agents" }),
    );
  });

  it("a look at the machines that values are wrapped for", async () => {
    const wrapped = { groups: ["backup"], path: "/one" };
    const made = await stackOf({ ...SECRET_ID, wrapped });
    expect(allowedWith(made, "rotate-tokens", "autoscaling:")).toEqual([
      [["autoscaling:DescribeAutoScalingGroups"], ["*"]],
    ]);
  });

  it("the others have none of it", async () => {
    const made = await stackOf(TOKEN, { name: "barrier", kind: "vault-barrier-key" });
    for (const type of ["AWS::KMS::Key", SCHEDULE]) {
      made.resourceCountIs(type, 0);
    }
    made.resourcePropertiesCountIs(
      "AWS::Lambda::Permission",
      { Principal: "secretsmanager.amazonaws.com" },
      0,
    );
    const actions = allowed(made, "rotate-tokens").flatMap(actionsOf);
    expect(actions.filter((action) => /^(ssm|autoscaling):/.test(action))).toEqual([]);
    made.resourceCountIs("AWS::SSM::Document", 1);
    const unwrapped = await stackOf(SECRET_ID);
    expect(managedStatements(unwrapped, "drover-wrapped")).toEqual([]);
    unwrapped.resourceCountIs("AWS::KMS::Key", 0);
    expect(allowedWith(unwrapped, "rotate-tokens", "ssm:")).toEqual([]);
  });
});

it.each([
  ["nothing, for the watch alone", []],
  ["a key that the cluster keeps by itself", [{ name: "barrier", kind: "vault-barrier-key" }]],
])(
  "rotation of %s is the function with its look and alarms, and reads what is watched and no more",
  async (_, of) => {
    const made = await stackRotating(of, synthesize);
    arnOf(made, "AWS::Lambda::Function", "RotateTokens");
    expect(allowedWith(made, "rotate-tokens", "secretsmanager:")).toEqual([
      [["secretsmanager:GetSecretValue"], WATCHED],
    ]);
    const actions = allowed(made, "rotate-tokens").flatMap(actionsOf);
    expect(actions.filter((action) => /^(kms|ssm|autoscaling):/.test(action))).toEqual([]);
    made.hasResourceProperties("AWS::Events::Rule", { ScheduleExpression: "rate(5 minutes)" });
    for (const alarm of [
      "credential-expiring",
      "rotation-unwatched",
      "rotation-look-not-running",
    ]) {
      made.hasResourceProperties("AWS::CloudWatch::Alarm", {
        AlarmName: `drover-rotate-tokens-${alarm}`,
      });
    }
    for (const type of [SCHEDULE, "AWS::KMS::Key"]) {
      made.resourceCountIs(type, 0);
    }
    made.resourcePropertiesCountIs(
      "AWS::Lambda::Permission",
      { Principal: "secretsmanager.amazonaws.com" },
      0,
    );
  },
);
