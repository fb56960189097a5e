// What docs/reference/security.md warns of: the requests that no policy of Drover refuses, not even the service control
// policy. If a row becomes "denied", correct the page.
import { describe, expect, it } from "vitest";
import { FUNCTION_NAMES } from "../../core/contracts/functions.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { serviceControlStatements } from "../../infra/permissions/service-control-policy.ts";
import {
  EVERY_FIELD,
  EXAMPLES,
  ISOLATED,
  rolesOf,
  titleOf,
} from "../infra/automation-stack/examples.ts";
import { allow, decide } from "./iam.ts";

const arn = (service, rest) => `arn:aws:${service}:eu-central-1:123456789012:${rest}`;
const developerWith = (...actions) => ({ role: "developer", statements: [allow(...actions)] });

function accessIn(example) {
  const roles = rolesOf(example);
  const resource = (type, title = "") =>
    example.ofType(type).find((each) => titleOf(each).includes(title));
  /** @param statements the resource's own policy. */
  const may = (caller, action, on, context = {}, statements = []) =>
    decide(
      caller,
      action,
      on,
      context,
      serviceControlStatements(example.config),
      statements.map((statement) => ({ on, statement })),
    );
  return { may, resource, role: (part) => roles.find(({ title }) => title.includes(part)) };
}

const { may, resource, role } = accessIn(EXAMPLES.production);
const bus = resource("Events::EventBus").arn;
const busPolicy = EXAMPLES.production
  .ofType("Events::EventBusPolicy")
  .map(({ Properties }) => Properties.Statement);
const instance = arn("ec2", "instance/i-other");
const client = {
  ...role("Pools/"),
  context: { "ec2:SourceInstanceARN": arn("ec2", "instance/i-own") },
};

describe("a role with broad rights", () => {
  it("s3:* can't bypass the snapshots' default lock until it has deleted the bucket's policy", async () => {
    const { may, resource } = accessIn(ISOLATED);
    const bucket = resource("S3::Bucket", "Backup/").arn;
    const { Statement } = resource("S3::BucketPolicy", "Backup/").Properties.PolicyDocument;
    const caller = developerWith("s3:*");
    const bypass = (policy) =>
      may(caller, "s3:BypassGovernanceRetention", `${bucket}/nomad.snap`, {}, policy);
    expect(await bypass(Statement)).toBe("denied");
    expect(await may(caller, "s3:DeleteBucketPolicy", bucket, {}, Statement)).toBe("allowed");
    expect(await bypass([])).toBe("allowed");
  });

  it.each([
    ["ec2:CreateSnapshots", instance],
    ["ec2:CreateVolume", "arn:aws:ec2:eu-central-1::snapshot/snap-of-a-server"],
    ["ebs:GetSnapshotBlock", "arn:aws:ec2:eu-central-1::snapshot/snap-of-a-server"],
  ])("may call %s for a server's disk", async (action, on) => {
    const ofServer = { "aws:ResourceTag/aws:autoscaling:groupName": "production-servers" };
    expect(await may(developerWith("ec2:*", "ebs:*"), action, on, ofServer)).toBe("allowed");
  });

  it.each(["UpdateFunctionCode", "UpdateFunctionConfiguration"])(
    "may call lambda:%s on first-start",
    async (action) => {
      const on = resource("Lambda::Function", "FirstStart").arn;
      expect(await may(developerWith("lambda:*"), `lambda:${action}`, on)).toBe("allowed");
    },
  );

  it("may replace the policy that keeps it out of a queue", async () => {
    const { Queues, PolicyDocument } = resource(
      "SQS::QueuePolicy",
      "DrainClientWorkQueue",
    ).Properties;
    const { arn: queue } = EXAMPLES.production
      .ofType("SQS::Queue")
      .find((each) => each.arn.endsWith(Queues[0]));
    const call = (action) =>
      may(developerWith("sqs:*"), action, queue, {}, PolicyDocument.Statement);
    expect(await call("sqs:SendMessage")).toBe("denied");
    expect(await call("sqs:SetQueueAttributes")).toBe("allowed");
  });

  it("may remove the policy that keeps it off the bus", async () => {
    const caller = developerWith("events:*");
    const replay = { "events:source": "drover.replay" };
    expect(await may(caller, "events:PutEvents", bus, replay, busPolicy)).toBe("denied");
    // IAM knows no resource for this action.
    expect(await may(caller, "events:RemovePermission", "*", {}, busPolicy)).toBe("allowed");
  });

  it("may write the table, and so the mode", async () => {
    const { arn: table, Properties } = resource("DynamoDB::Table");
    const policy = Properties.ResourcePolicy?.PolicyDocument.Statement;
    const mode = { "dynamodb:LeadingKeys": ["control"] };
    expect(await may(developerWith("dynamodb:*"), "dynamodb:PutItem", table, mode, policy)).toBe(
      "allowed",
    );
  });

  it("may sign with the CA's key once it has deleted the key's alias", async () => {
    const { arn: key, Properties } = resource("KMS::Key", "CaKey");
    const call = (action, on, context) =>
      may(developerWith("kms:*"), action, on, context, Properties.KeyPolicy.Statement);
    const aliased = { "kms:ResourceAliases": ["alias/production-ca"] };
    expect(await call("kms:Sign", key, aliased)).toBe("denied");
    expect(await call("kms:DeleteAlias", key, aliased)).toBe("allowed");
    expect(await call("kms:DeleteAlias", arn("kms", "alias/production-ca"))).toBe("allowed");
    expect(await call("kms:Sign", key)).toBe("allowed");
  });
});

it.each(["Replace Nodes", "Roll Group", "Set Mode"])(
  "a role of runbooks.principals may start %s",
  async (runbook) => {
    const operator = { ...developerWith("events:PutEvents"), role: "YOUR-OPERATORS" };
    const context = { "events:source": "drover.runbook", "events:detail-type": runbook };
    expect(await may(operator, "events:PutEvents", bus, context, busPolicy)).toBe("allowed");
  },
);

describe("a client's role", () => {
  it.each([
    ["ssm:SendCommand", instance],
    ["ssm:SendCommand", arn("ssm", "document/AWS-RunShellScript")],
    ["ssm:StartSession", instance],
  ])("may call %s on %s only with ssm:*", async (action, on) => {
    const ofServer =
      on === instance ? { "ssm:resourceTag/aws:autoscaling:groupName": "production-servers" } : {};
    const withFullAccess = { ...client, statements: [...client.statements, allow("ssm:*")] };
    expect(await may(client, action, on, ofServer)).toBe("denied");
    expect(await may(withFullAccess, action, on, ofServer)).toBe("allowed");
  });

  it.each([
    ["clients", "i-other", "allowed"],
    ["jobs", "jobs/shop/web/i-other", "allowed"],
    ["servers", "i-other", "denied"],
  ])("writing to the log group %s, stream %s, is %s", async (group, stream, answer) => {
    const on = arn("logs", `log-group:/drover/production/${group}:log-stream:${stream}`);
    expect(await may(client, "logs:PutLogEvents", on)).toBe(answer);
  });
});

describe("the role of a function", () => {
  it.each([
    ["JoinClient", "default"],
    ["DrainServer", "servers"],
  ])("%s may terminate an instance of the group %s, and complete its hook", async (name, group) => {
    const on = arn("autoscaling", `autoScalingGroup:1:autoScalingGroupName/production-${group}`);
    for (const action of ["TerminateInstanceInAutoScalingGroup", "CompleteLifecycleAction"])
      expect(await may(role(name), `autoscaling:${action}`, on), action).toBe("allowed");
  });

  it.each([
    ["HealNode", EXAMPLES.production],
    ["HealNode", EXAMPLES.attach],
    ["RotateTokens", EVERY_FIELD],
  ])("%s may read the output of any Run Command (%#)", async (name, example) => {
    const { may, role } = accessIn(example);
    expect(await may(role(name), "ssm:GetCommandInvocation", "*")).toBe("allowed");
  });

  it.each(["RestartAgents", "ReloadAgents"])("the document %s accepts any unit", (title) => {
    const { parameters } = accessIn(EVERY_FIELD).resource("SSM::Document", title).Properties
      .Content;
    expect("sshd").toMatch(new RegExp(parameters.Units.allowedPattern));
    expect(parameters.Action.allowedValues).toContain("restart");
  });

  it("only three functions can read no Consul token that creates tokens", async () => {
    const roles = rolesOf(EXAMPLES.production);
    const { consulSnapshotToken } = clusterSecrets("production");
    const without = [];
    for (const name of FUNCTION_NAMES) {
      const caller = roles.find((each) => each.role === `production-${name}`);
      const token = name === "snapshot-servers" ? consulSnapshotToken : "production/consul-token";
      const on = arn("secretsmanager", `secret:${token}-AbCdEf`);
      if ((await may(caller, "secretsmanager:GetSecretValue", on)) === "denied") without.push(name);
    }
    expect(without.sort()).toEqual(["issue-certificates", "notify", "submit-jobs"]);
  });
});
