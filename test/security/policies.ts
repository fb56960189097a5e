import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { CORE_FUNCTIONS } from "../../core/contracts/functions.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { config } from "../infra/automation-stack/sample-stack.ts";
import {
  allow,
  BUS,
  type Caller,
  decide,
  functionNamed,
  managedPolicy,
  queueOf,
  ruleOf,
} from "./iam.ts";

// What IAM lets Drover's functions, the instances and others in the account do, by the policies of the template.

const { account, region } = config;
const arn = (service: string, rest: string) => `arn:aws:${service}:${region}:${account}:${rest}`;
const instance = (id: string) => arn("ec2", `instance/${id}`);
const parameter = (name: string) => arn("ssm", `parameter${name}`);
const OWN = "i-0123456789abcdef0";
const OTHER = "i-0fedcba9876543210";
const inGroup = (group: string) => ({ "aws:ResourceTag/aws:autoscaling:groupName": group });
const tagged = (id: string) => ({ "aws:ResourceTag/drover:instance": instance(id) });
const introduction = (id: string) => parameter(`/drover/nodes/${id}/introduction`);
const report = (id: string) => parameter(`/drover/nodes/${id}/report`);
const from = (source: string) => ({ "events:source": source });

/** What AWS's own policies allow on all resources of the services that Drover uses. */
const AWS_MANAGED = {
  AmazonSSMManagedInstanceCore: allow("ssm:GetParameter", "ssm:GetParameters"),
  AmazonSSMReadOnlyAccess: allow("ssm:Describe*", "ssm:Get*", "ssm:List*"),
  ReadOnlyAccess: allow("ssm:Get*", "sqs:Get*", "sqs:List*", "sqs:Receive*", "ec2:Get*"),
  AmazonSSMFullAccess: allow("ssm:*"),
  AmazonSQSFullAccess: allow("sqs:*"),
  AmazonEventBridgeFullAccess: allow("events:*"),
};

/** An instance, whose role also has policies of AWS, even one that nobody should give it. */
const onInstance: Caller = {
  role: "nomad-client",
  statements: [...managedPolicy("drover-introduction"), ...Object.values(AWS_MANAGED)],
  context: { "ec2:SourceInstanceARN": instance(OWN) },
};
/** Somebody else with as many rights to queues, buses and parameters. */
const inAccount: Caller = { role: "developer", statements: Object.values(AWS_MANAGED) };
/** The one that `replay.principals` names. */
const operator: Caller = { ...inAccount, role: "operator" };

/** One that `runbooks.principals` names, and `replay.principals` does not. */
const onCall: Caller = { ...inAccount, role: "on-call" };

type Row = readonly [
  may: "allowed" | "denied",
  action: string,
  resource: string,
  context?: Readonly<Record<string, string>>,
];

function describeCaller(name: string, caller: Caller, rows: readonly Row[], own?: unknown[]): void {
  describe(name, () => {
    const titled = rows.map((row) => [titleOf(row), row] as const);
    it.each(titled)("is %s", async (_title, [may, action, resource, context]) => {
      expect(await decide(caller, action, resource, context, own)).toBe(may);
    });
  });
}

function titleOf([may, action, resource, context = {}]: Row): string {
  const name = resource
    .split(":")
    .slice(5)
    .join(":")
    .replace(/^drover-automation-/, "");
  const when = Object.entries(context).map(([key, value]) => `, ${key} ${value.split(":").at(-1)}`);
  return `${may} ${action} on ${name}${when.join("")}`;
}

const hook = "autoscaling:CompleteLifecycleAction";
const groupArn = (name: string) =>
  arn("autoscaling", `autoScalingGroup:1:autoScalingGroupName/${name}`);
const rule = (name: string) => arn("events", `rule/${name}`);
const secret = (name: string) => arn("secretsmanager", `secret:${name}-AbCdEf`);
const command = (group: string) => ({ "ssm:resourceTag/aws:autoscaling:groupName": group });

describeCaller("drain-client", functionNamed("drain-client"), [
  ["allowed", hook, groupArn("nomad-clients")],
  ["denied", hook, groupArn("databases")],
  ["allowed", "sqs:SendMessage", queueOf("drain-client")],
  ["allowed", "sqs:ReceiveMessage", queueOf("drain-client")],
  ["allowed", "sqs:SendMessage", queueOf("join-client")],
  ["denied", "sqs:SendMessage", queueOf("heal-node")],
  ["allowed", "ssm:GetParameters", report(OWN)],
  ["denied", "ssm:GetParameters", introduction(OWN)],
  ["denied", "ssm:PutParameter", introduction(OWN)],
  ["denied", "ec2:TerminateInstances", instance(OWN)],
]);

describeCaller("join-client", functionNamed("join-client"), [
  ["allowed", "ec2:GetConsoleOutput", instance(OWN), inGroup("nomad-clients")],
  ["denied", "ec2:GetConsoleOutput", instance(OWN), inGroup("databases")],
  ["denied", "ec2:GetConsoleOutput", instance(OWN)],
  ["allowed", "ssm:PutParameter", introduction(OWN)],
  ["denied", "ssm:PutParameter", parameter("/databases/password")],
  ["allowed", "sqs:SendMessage", queueOf("drain-client")],
  ["allowed", "autoscaling:TerminateInstanceInAutoScalingGroup", groupArn("nomad-clients")],
  ["denied", "autoscaling:TerminateInstanceInAutoScalingGroup", groupArn("databases")],
]);

describeCaller("register-node", functionNamed("register-node"), [
  ["denied", hook, groupArn("nomad-clients")],
  ["denied", "sqs:SendMessage", queueOf("drain-client")],
  ["denied", "ssm:GetParameters", report(OWN)],
]);

describeCaller("heal-node", functionNamed("heal-node"), [
  ["denied", "ec2:RebootInstances", instance(OWN), inGroup("databases")],
  ["denied", "ec2:RebootInstances", instance(OWN)],
  ["allowed", "ssm:SendCommand", arn("ssm", "document/Drover-RestartAgents-drover")],
  ["denied", "ssm:SendCommand", arn("ssm", "document/AWS-RunShellScript")],
  ["allowed", "ssm:SendCommand", instance(OWN), command("nomad-clients")],
  ["denied", "ssm:SendCommand", instance(OWN), command("databases")],
  ["allowed", "sqs:SendMessage", queueOf("drain-client")],
  ["denied", hook, groupArn("nomad-clients")],
]);

describeCaller("sweep", functionNamed("sweep"), [
  ["allowed", "sqs:SendMessage", queueOf("join-client")],
  ["denied", "sqs:SendMessage", queueOf("rotate-tokens")],
  ["denied", hook, groupArn("nomad-clients")],
]);

describeCaller("rotate-tokens", functionNamed("rotate-tokens"), [
  ["allowed", "secretsmanager:PutSecretValue", secret("ci/nomad-token")],
  ["denied", "secretsmanager:PutSecretValue", secret("drover/nomad-token")],
  ["denied", "secretsmanager:GetSecretValue", secret("databases/password")],
  ["denied", "sqs:SendMessage", queueOf("drain-client")],
]);

describeCaller("notify", functionNamed("notify"), [
  ["allowed", "sns:Publish", arn("sns", "platform-team")],
  ["denied", "sns:Publish", arn("sns", "operations")],
  ["allowed", "secretsmanager:GetSecretValue", secret("drover/slack-token")],
  ["denied", "secretsmanager:GetSecretValue", secret("drover/nomad-token")],
  ["denied", "sqs:SendMessage", queueOf("drain-client")],
]);

describe("each function", () => {
  it.each(CORE_FUNCTIONS)(
    "%s puts outcomes on Drover's bus, and nothing that starts work",
    async (name) => {
      const caller = functionNamed(name);
      const put = (source: string) => decide(caller, "events:PutEvents", BUS, from(source));
      expect([await put("drover.outcome"), await put("drover.replay")]).toEqual([
        // notify only tells people what the others have put there, and scale-pools has no outcomes.
        ["notify", "scale-pools"].includes(name) ? "denied" : "allowed",
        "denied",
      ]);
    },
  );
});

describeCaller("EventBridge", { role: "events.amazonaws.com", statements: [] }, [
  ...CORE_FUNCTIONS.flatMap((name): Row[] => [
    ["allowed", "sqs:SendMessage", queueOf(name), { "aws:SourceArn": ruleOf(name) }],
    ["allowed", "sqs:SendMessage", queueOf(name, "DeadLetters"), { "aws:SourceArn": ruleOf(name) }],
  ]),
  ["denied", "sqs:SendMessage", queueOf("drain-client"), { "aws:SourceArn": rule("an-attackers") }],
]);

const READS = ["ssm:GetParameter", "ssm:GetParameters", "ssm:GetParameterHistory"] as const;
// The evaluator knows no parameter without a name, so "/" is left out. It is in permissions.txt.
const ABOVE = [
  "/drover",
  "/drover/",
  "/drover/nodes",
  "/drover/nodes/",
  "//drover",
  "/drover//nodes",
];

describeCaller("root on an instance", onInstance, [
  ["allowed", "ssm:GetParameter", introduction(OWN), tagged(OWN)],
  ["allowed", "ssm:PutParameter", report(OWN), tagged(OWN)],
  ...READS.map((action): Row => ["denied", action, introduction(OTHER), tagged(OTHER)]),
  ["denied", "ssm:PutParameter", report(OTHER), tagged(OTHER)],
  ["denied", "ssm:PutParameter", introduction(OTHER)],
  ["denied", "ssm:AddTagsToResource", introduction(OTHER), tagged(OTHER)],
  ["denied", "ssm:DeleteParameter", introduction(OTHER), tagged(OTHER)],
  ...ABOVE.map((path): Row => ["denied", "ssm:GetParametersByPath", parameter(path)]),
  ["allowed", "ssm:GetParametersByPath", parameter("/my-service/settings")],
  ["denied", "sqs:SendMessage", queueOf("drain-client")],
  ["denied", "sqs:ReceiveMessage", queueOf("drain-client")],
  ["denied", "events:PutEvents", BUS, from("drover.replay")],
]);

describeCaller("somebody else in the account", inAccount, [
  ...CORE_FUNCTIONS.flatMap((name): Row[] => [
    ["denied", "sqs:SendMessage", queueOf(name)],
    ["denied", "sqs:ReceiveMessage", queueOf(name)],
    ["denied", "sqs:PurgeQueue", queueOf(name)],
    ["denied", "sqs:SendMessage", queueOf(name, "DeadLetters")],
    ["allowed", "sqs:ReceiveMessage", queueOf(name, "DeadLetters")],
  ]),
  ["denied", "events:PutEvents", BUS, from("drover.replay")],
  ["denied", "events:PutEvents", BUS, from("drover.outcome")],
  ["denied", "events:PutEvents", BUS, from("drover.runbook")],
  // Only the organization's policy below keeps them out.
  ["allowed", "ssm:PutParameter", report(OWN), tagged(OWN)],
]);

describeCaller("an operator of replay.principals", operator, [
  ["allowed", "events:PutEvents", BUS, from("drover.replay")],
  ["denied", "events:PutEvents", BUS, from("drover.outcome")],
  // Moving dead letters back sends them in the operator's name.
  ["allowed", "sqs:SendMessage", queueOf("drain-client")],
]);

describeCaller("an operator of runbooks.principals", onCall, [
  ["allowed", "events:PutEvents", BUS, from("drover.runbook")],
  ["denied", "events:PutEvents", BUS, from("drover.replay")],
  ["denied", "events:PutEvents", BUS, from("drover.outcome")],
]);

const file = join(REPOSITORY, "infra/policies/aws-introductions.json");
const { Statement: guard } = JSON.parse(readFileSync(file, "utf8")) as { Statement: unknown[] };

describeCaller(
  "somebody else, with infra/policies/aws-introductions.json for the whole account",
  inAccount,
  [
    ...READS.map((action): Row => ["denied", action, introduction(OWN), tagged(OWN)]),
    ["denied", "ssm:PutParameter", report(OWN), tagged(OWN)],
    ["denied", "ssm:PutParameter", introduction(OWN)],
    ["denied", "ssm:DeleteParameter", report(OWN), tagged(OWN)],
    ["denied", "ssm:AddTagsToResource", report(OWN), tagged(OWN)],
    ...ABOVE.map((path): Row => ["denied", "ssm:GetParametersByPath", parameter(path)]),
    ["allowed", "ssm:PutParameter", parameter("/my-service/settings")],
  ],
  guard,
);
describeCaller(
  "an instance with that policy",
  onInstance,
  [
    ["allowed", "ssm:GetParameter", introduction(OWN), tagged(OWN)],
    ["allowed", "ssm:PutParameter", report(OWN), tagged(OWN)],
    ["denied", "ssm:GetParameter", introduction(OTHER), tagged(OTHER)],
  ],
  guard,
);
describeCaller(
  "join-client with that policy",
  functionNamed("join-client"),
  [
    ["allowed", "ssm:PutParameter", introduction(OWN)],
    ["allowed", "ssm:AddTagsToResource", introduction(OWN), { "aws:TagKeys": "drover:instance" }],
    ["allowed", "ssm:GetParameters", report(OWN), tagged(OWN)],
    ["allowed", "ssm:DeleteParameters", report(OWN), tagged(OWN)],
  ],
  guard,
);
