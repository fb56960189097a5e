import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { checkWritten } from "../../../core/contracts/config/file.ts";
import { serviceControlStatements } from "../../../infra/permissions/service-control-policy.ts";
import { IS_GATE, outsideGate } from "../../helpers/gate.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { EVERY_FIELD, EXAMPLES, ISOLATED, withResources } from "./examples.ts";
import { synthesize } from "./sample-stack.ts";

/** Names that CloudFormation generates end in a logical id here. The real ones have up to 14 random characters more. */
function size(value = "") {
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return Buffer.byteLength(text) + 14 * (text.match(/[a-z][0-9A-F]{8}\b/g)?.length ?? 0);
}
const count = (value = {}) => Object.keys(value).length;
const ofStacks =
  (measure) =>
  ({ assembly }) =>
    assembly.stacks.map((stack) => [stack.id, measure(stack)]);
const of = (type, measure) => (example) =>
  example.ofType(type).map((each) => [each.id, measure(each.Properties, each, example)]);
const all =
  (type) =>
  ({ ofType }) => [["all", ofType(type).length]];
const widgets = ({ DashboardBody }) =>
  JSON.parse(DashboardBody).widgets.map((each) => each.properties);
const ofWidgets = (measure) =>
  of("CloudWatch::Dashboard", (it) => Math.max(0, ...widgets(it).flatMap(measure)));
const attached = (type, { arn }, { ofType }) =>
  ofType(type)
    .map(({ Properties }) => Properties)
    .filter(({ Roles }) => Roles?.includes(arn.split("/").at(-1)));

/** AWS's limits, and its default quotas. Those of a stack leave room for a larger configuration. */
const LIMITS = [
  ["resources of a stack (500)", 450, ofStacks(({ template }) => count(template.Resources))],
  [
    "bytes of a template (1 MB)",
    800_000,
    ofStacks((it) => readFileSync(it.templateFullPath).length),
  ],
  ["outputs of a stack", 200, ofStacks(({ template }) => count(template.Outputs))],
  ["parameters of a stack", 200, ofStacks(({ template }) => count(template.Parameters))],
  ["widgets of a dashboard", 500, of("CloudWatch::Dashboard", (it) => widgets(it).length)],
  ["alarms in a widget", 100, ofWidgets(({ alarms }) => count(alarms))],
  ["metrics in a widget", 100, ofWidgets(({ metrics }) => count(metrics))],
  [
    "characters of a search",
    1_024,
    ofWidgets(({ metrics = [] }) => metrics.map(([it]) => size(it.expression))),
  ],
  [
    "characters of an alarm's description",
    1_024,
    of("CloudWatch::Alarm", (it) => size(it.AlarmDescription)),
  ],
  ["bytes of a queue's policy", 8_192, of("SQS::QueuePolicy", (it) => size(it.PolicyDocument))],
  [
    "statements of a queue's policy",
    20,
    of("SQS::QueuePolicy", (it) => count(it.PolicyDocument.Statement)),
  ],
  [
    "characters of the bus's policy",
    10_240,
    ({ ofType }) => [
      ["bus", size(ofType("Events::EventBusPolicy").map((it) => it.Properties.Statement))],
    ],
  ],
  [
    "characters of a statement's id",
    64,
    of("Events::EventBusPolicy", (it) => size(it.StatementId)),
  ],
  ["rules", 300, all("Events::Rule")],
  ["characters of an event pattern", 2_048, of("Events::Rule", (it) => size(it.EventPattern))],
  ["targets of a rule", 5, of("Events::Rule", (it) => count(it.Targets))],
  ["characters of a function's name", 64, of("Lambda::Function", (it) => size(it.FunctionName))],
  [
    "bytes of a function's environment",
    4_096,
    of(
      "Lambda::Function",
      (it) =>
        size(it.Environment) + URL_BYTES * (JSON.stringify(it).match(/WorkQueue/g)?.length ?? 0),
    ),
  ],
  ["characters of a role's name", 64, of("IAM::Role", (it) => size(it.RoleName))],
  [
    "characters of a trust policy",
    2_048,
    of("IAM::Role", (it) => size(it.AssumeRolePolicyDocument)),
  ],
  [
    "characters of a role's inline policies",
    10_240,
    of("IAM::Role", ({ Policies = [] }, ...role) =>
      size([...Policies, ...attached("IAM::Policy", ...role)].map((it) => it.PolicyDocument)),
    ),
  ],
  [
    "managed policies of a role",
    10,
    of(
      "IAM::Role",
      (it, ...role) => count(it.ManagedPolicyArns) + count(attached("IAM::ManagedPolicy", ...role)),
    ),
  ],
  [
    "characters of a managed policy",
    6_144,
    of("IAM::ManagedPolicy", (it) => size(it.PolicyDocument)),
  ],
  [
    "characters of the service control policy",
    5_120,
    ({ config }) => [
      ["policy", size({ Version: "2012-10-17", Statement: serviceControlStatements(config) })],
    ],
  ],
  ["characters of a bucket's name", 63, of("S3::Bucket", (it) => size(it.BucketName))],
  ["bytes of a bucket's policy", 20_480, of("S3::BucketPolicy", (it) => size(it.PolicyDocument))],
  ["bytes of a parameter", 4_096, of("SSM::Parameter", (it) => size(it.Value))],
  ["bytes of a document", 65_536, of("SSM::Document", (it) => size(it.Content))],
  [
    "bytes of user data",
    16_384,
    of("EC2::LaunchTemplate", (it) => size(it.LaunchTemplateData.UserData)),
  ],
  [
    "characters of an image's component",
    16_000,
    of("ImageBuilder::Component", (it) => size(it.Data)),
  ],
  ["Elastic IP addresses", 5, all("EC2::EIP")],
  [
    "inbound rules of a security group",
    60,
    of(
      "EC2::SecurityGroup",
      (it, { id }, { ofType }) =>
        count(it.SecurityGroupIngress) +
        ofType("EC2::SecurityGroupIngress").filter((rule) => rule.Properties.GroupId.endsWith(id))
          .length,
    ),
  ],
];

/** A reference to a queue is its name here, and its URL on AWS. */
const URL_BYTES = "https://sqs.ap-southeast-1.amazonaws.com/123456789012/".length;

/** production.yaml with the longest names, and with copies of its first pool. */
async function enlarged(poolCount: number, platform = {}) {
  const folder = join(REPOSITORY, "examples");
  const file = parse(readFileSync(join(folder, "production.yaml"), "utf8"));
  const { pools } = file.cluster;
  while (pools.length < poolCount)
    pools.push({ ...pools[0], name: `pool-${pools.length}`.padEnd(31, "x") });
  Object.assign(file, { name: "n".repeat(31), region: "ap-southeast-2" });
  Object.assign(file.platform, platform);
  const config = checkWritten(file, "drover.yaml", folder);
  return withResources({ config, ...(await synthesize(config)) });
}

const LARGEST = [EXAMPLES.production, ISOLATED, EVERY_FIELD, await enlarged(8)];
if (!IS_GATE) LARGEST.push(await enlarged(48));

outsideGate(() => {
  it("more pools than a deployment can hold are refused at synthesis", async () => {
    await expect(enlarged(100)).rejects.toThrow(/a deployment of their own/);
  });

  it("a job's role that IAM would refuse is refused at synthesis", async () => {
    const resources = Array.from({ length: 500 }, (_, n) => `arn:aws:s3:::bucket-${n}`);
    const jobRoles = [{ job: "web", allow: [{ actions: ["s3:ListBucket"], resources }] }];
    await expect(enlarged(0, { jobRoles })).rejects.toThrow(/web.* IAM allows 10240/);
  });
});

it.each(LIMITS)("the largest configurations stay within the %s: %i", (_, max, measure) => {
  const found = LARGEST.flatMap((example) =>
    measure(example).map(([id, value]) => ({ name: example.config.name, id, value })),
  );
  expect(Math.max(...found.map(({ value }) => value))).toBeGreaterThan(0);
  expect(found.filter(({ value }) => value > max)).toEqual([]);
});

it("the dashboard shows every alarm of the functions", () => {
  const { ofType } = EXAMPLES.production;
  const shown = widgets(ofType("CloudWatch::Dashboard")[0].Properties).flatMap(
    ({ alarms = [] }) => alarms,
  );
  const alarms = ofType("CloudWatch::Alarm").filter(({ stack }) => stack === "Automation");
  expect(shown.sort()).toEqual(alarms.map(({ arn }) => arn).sort());
});
