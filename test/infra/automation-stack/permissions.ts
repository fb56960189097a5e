import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Match, type Template } from "aws-cdk-lib/assertions";
import { describe, expect, it } from "vitest";
import { functionsOf } from "../../../core/contracts/config/index.ts";
import { Platform } from "../../../core/contracts/config/platform.ts";
import { CORE_FUNCTIONS, type FunctionName } from "../../../core/contracts/functions.ts";
import { InstanceId } from "../../../core/contracts/ids.ts";
import { introductionNames } from "../../../core/contracts/stored/introduction.ts";
import { functionFolder } from "../../../infra/bundle.ts";
import {
  actionsOf,
  allowed,
  allowedWith,
  config,
  idOf,
  logicalId,
  managedStatements,
  resourcesOf,
  roleStatements,
  type Statement,
  stackRotating,
  synthesizeQuiet,
  template,
} from "./sample-stack.ts";

/** What Lambda itself does with the role. */
const FOR_LAMBDA = [
  "logs:CreateLogStream",
  "logs:PutLogEvents",
  "sqs:ChangeMessageVisibility",
  "sqs:DeleteMessage",
  "sqs:GetQueueAttributes",
  "sqs:GetQueueUrl",
  "sqs:ReceiveMessage",
];
/** The same for functions in the VPC. */
const FOR_THE_VPC = [
  "ec2:AssignPrivateIpAddresses",
  "ec2:CreateNetworkInterface",
  "ec2:DeleteNetworkInterface",
  "ec2:DescribeNetworkInterfaces",
  "ec2:DescribeSubnets",
  "ec2:UnassignPrivateIpAddresses",
];
/** What other services of AWS do in the caller's name, with keys. */
const BY_OTHERS: Partial<Record<FunctionName, string[]>> = {
  "join-client": ["kms:GenerateDataKey"],
  "rotate-tokens": ["kms:Decrypt", "kms:Encrypt", "kms:GenerateDataKey"],
};
/** What heal-node alone does by Systems Manager. */
const COMMANDS = ["ssm:GetCommandInvocation", "ssm:ListCommandInvocations", "ssm:SendCommand"];
const CA_OF_SERVERS = "ssm:GetParameters";
/** The sample has no sites outside AWS. */
const MACHINES_OF_SITES = "ssm:DescribeInstanceInformation";
/** The sample has no `servers`. */
const FINDING_SERVERS = "ec2:DescribeInstances";
/** Calls of a client that its function carries but never makes, or not with this configuration. */
const NEVER_MADE: Partial<Record<FunctionName, string[]>> = {
  "drain-client": [
    ...COMMANDS,
    "autoscaling:CancelInstanceRefresh",
    "dynamodb:UpdateItem",
    "ec2:GetConsoleOutput",
    "ec2:ListVolumesInRecycleBin",
    "ssm:AddTagsToResource",
    "ssm:PutParameter",
    // Only for the standby of a kept node: security/kept-volumes.test.ts checks these.
    "autoscaling:SetDesiredCapacity",
    "autoscaling:SetInstanceProtection",
    "ec2:DescribeLaunchTemplates",
  ],
  // It reads status checks only in a pool with a kept volume.
  "join-client": ["autoscaling:SetInstanceHealth", "ec2:DescribeInstanceStatus", ...COMMANDS],
  "run-runbook": [
    CA_OF_SERVERS,
    MACHINES_OF_SITES,
    "autoscaling:CancelInstanceRefresh",
    "autoscaling:CompleteLifecycleAction",
    "autoscaling:DescribeInstanceRefreshes",
    "autoscaling:DescribeLifecycleHooks",
    "autoscaling:RecordLifecycleActionHeartbeat",
    "autoscaling:SetInstanceHealth",
    "autoscaling:TerminateInstanceInAutoScalingGroup",
    // Only the groups of a cluster that Drover creates get another image: patching.ts checks these.
    "ec2:CreateLaunchTemplateVersion",
    "ec2:DescribeLaunchTemplateVersions",
    "ec2:TerminateInstances",
  ],
  // It logs in to Consul through Vault. Only a token of Consul's own stands in a secret.
  "register-node": ["secretsmanager:GetSecretValue", CA_OF_SERVERS, FINDING_SERVERS],
  "rotate-tokens": [CA_OF_SERVERS],
  // Images only in a cluster that Drover creates, and hooks only with keepTerminateHook: security/prefixes.ts checks that.
  sweep: [CA_OF_SERVERS, "ec2:DescribeImages", "autoscaling:PutLifecycleHook"],
  // It suspends a process only in pools that Drover creates: security/kept-volumes.ts checks that.
  "scale-pools": [CA_OF_SERVERS, FINDING_SERVERS, "autoscaling:SuspendProcesses"],
  "heal-node": [
    CA_OF_SERVERS,
    "autoscaling:CancelInstanceRefresh",
    "autoscaling:CompleteLifecycleAction",
    "autoscaling:DescribeLifecycleHooks",
    "autoscaling:RecordLifecycleActionHeartbeat",
    "autoscaling:SetInstanceHealth",
    "autoscaling:TerminateInstanceInAutoScalingGroup",
    // Of an instance's disks, it only asks whether the type has instance store.
    "ec2:CreateTags",
    "ec2:DescribeTags",
    "ec2:DescribeVolumes",
    "ec2:ListVolumesInRecycleBin",
  ],
};

/** The SDK calls in a function's bundle: each is named by its IAM action, for the error's text. */
function callsOf(name: FunctionName): string[] {
  const source = readFileSync(join(functionFolder(name), "index.mjs"), "utf8");
  // A field's description can name an action too, after a space.
  const named = source.matchAll(/(?<! )["`]([a-z0-9]+:[A-Z][a-z]\w+)["`]/g);
  return [...new Set([...named].map(([, call]) => call))];
}

it.each(CORE_FUNCTIONS)(
  "%s may do what its bundle calls, and what AWS does in its name",
  (name) => {
    // Only a cluster that Drover creates has its CA in KMS.
    const neverMade = ["kms:GetPublicKey", ...(NEVER_MADE[name] ?? [])];
    // Every client of EC2 carries the reboot.
    if (name !== "heal-node") neverMade.push("ec2:RebootInstances");
    const calls = callsOf(name).filter((call) => !neverMade.includes(call));
    const ofLambda = name === "notify" ? FOR_LAMBDA : [...FOR_LAMBDA, ...FOR_THE_VPC];
    const expected = [...calls, ...ofLambda, ...(BY_OTHERS[name] ?? [])];
    expect([...new Set(allowed(template, name).flatMap(actionsOf))].sort()).toEqual(
      [...new Set(expected)].sort(),
    );
  },
);

/** A statement in one line, with resources by their logical ids or ARNs, without region and account. */
function lineOf(statement: Statement): string {
  const { Effect, Condition } = statement;
  const resources = resourcesOf(statement).map((each) => JSON.stringify(each));
  const when = Condition ? ` if ${JSON.stringify(Condition)}` : "";
  return `${Effect} ${actionsOf(statement).join(" ")} on ${resources.join(" ")}${when}`
    .replaceAll(/\{"Fn::GetAtt":\["(\w+)[0-9A-F]{8}","Arn"\]\}/g, "$1")
    .replaceAll(/arn:aws:([a-z0-9]+):eu-central-1:123456789012:/g, "$1:")
    .replaceAll('"', "");
}

it("the policies of all functions and machines are those of permissions.txt", async () => {
  const ofFunctions = CORE_FUNCTIONS.map((name) => {
    const lines = roleStatements(template, name).map(lineOf);
    return lines.map((line) => line.replace(idOf(name), "Own").replace(`drover-${name}`, "Own"));
  });
  // notify is not in the VPC, and puts no events.
  const others = ofFunctions.filter((_lines, i) => CORE_FUNCTIONS[i] !== "notify");
  const shared = (others[0] ?? []).filter((line) => others.every((of) => of.includes(line)));
  const sections = [
    ["every function but notify", shared],
    ...CORE_FUNCTIONS.map((name, i) => [
      name,
      (ofFunctions[i] ?? []).filter((line) => name === "notify" || !shared.includes(line)),
    ]),
    ...["drover-introduction", "drover-wrapped"].map((name) => [
      `machines with the policy ${name}`,
      managedStatements(template, name).map(lineOf),
    ]),
  ] as const;
  const text = sections.map(([who, lines]) => [who, ...lines].join("\n  ")).join("\n\n");
  await expect(`${text}\n`).toMatchFileSnapshot("automation-stack/permissions.txt");
  template.allResourcesProperties("AWS::IAM::Role", { ManagedPolicyArns: Match.absent() });
});

it.each([
  ["nomad", "register-node"],
  ["consul", "submit-jobs"],
])("with %s.servers, each function that calls them may list instances", async (section, other) => {
  const servers = { group: "servers" };
  const found = {
    ...config,
    [section]: { ...config[section], servers },
    rotate: { of: [] },
    platform: Platform.parse({}),
  };
  const { template } = await synthesizeQuiet(found);
  const mayNot = functionsOf(found).filter(
    (name) => !allowed(template, name).flatMap(actionsOf).includes(FINDING_SERVERS),
  );
  expect(mayNot.sort()).toEqual(["notify", other]);
});

it("a secret of another account may be decrypted with a key of that account", async () => {
  const tokenSecret = "arn:aws:secretsmanager:eu-central-1:999999999999:secret:nomad-AbCdEf";
  const shared = await synthesizeQuiet({ ...config, nomad: { ...config.nomad, tokenSecret } });
  expect(allowedWith(template, "sweep", "kms:")).toEqual([]);
  expect(allowedWith(shared.template, "sweep", "kms:")).toEqual([
    [["kms:Decrypt"], ["arn:aws:kms:eu-central-1:999999999999:key/*"]],
  ]);
});

describe("the policy for the role of the instances", () => {
  it("fits the names that Drover gives the parameters", () => {
    const { path } = config.introduction ?? { path: "" };
    const names = introductionNames(path, InstanceId.parse("i-0123456789abcdef0"));
    const patterns = managedStatements(template, "drover-introduction").flatMap(resourcesOf);
    for (const name of [names.introduction, names.report]) {
      const pattern = name.replace("i-0123456789abcdef0", "*");
      expect(patterns).toContain(`arn:aws:ssm:eu-central-1:123456789012:parameter${pattern}`);
    }
  });

  it("gets a key that ends with the stack, unless the configuration names one", async () => {
    const { kmsKeyId: _none, ...introduction } = { ...config.introduction };
    const { rotate: _rotated, ...rest } = config;
    const { template: other } = await synthesizeQuiet({
      ...rest,
      introduction: { ...introduction } as typeof config.introduction,
    });
    other.hasResource("AWS::KMS::Key", { DeletionPolicy: "Delete" });
    other.hasResourceProperties("AWS::KMS::Alias", { AliasName: "alias/drover-introductions" });
    expect(JSON.stringify(template.toJSON())).not.toContain("drover-introductions");
  });

  it("is not made where new instances are given nothing", async () => {
    const { introduction: _none, rotate: _rotated, ...rest } = config;
    const { template: other } = await synthesizeQuiet(rest);
    other.resourceCountIs("AWS::IAM::ManagedPolicy", 0);
    expect(JSON.stringify(other.toJSON())).not.toMatch(/ssm:\w+Parameter|Introduction(Policy|Key)/);
  });
});

// IAM's quotas, in characters without spaces: "IAM and AWS STS quotas" in its guide.
const INLINE_OF_A_ROLE = 10_240;
const MANAGED = 6_144;
const MANAGED_OF_A_ROLE = 10;
/** KMS's. */
const KEY_POLICY = 32_768;
/** In place of a reference: as long as the ARN of a queue or table with a name that CloudFormation makes. */
const REFERENCE = "x".repeat(130);

const names = (count: number) =>
  Array.from({ length: count }, (_, n) => `backups/service-${String(n).padStart(3, "0")}`);

function rotationOf(name: string, more: object = {}): object {
  const named = { name: name.replaceAll("/", "-"), kind: "consul-token", secret: name };
  return { ...named, startedBy: "schedule", ...more };
}

/** How long the policies of a function's role are: those in it, together, and each that is attached to it. */
function lengthsOf(template: Template) {
  const role = JSON.stringify([{ Ref: logicalId(template, "AWS::IAM::Role", "RotateTokens") }]);
  const of = (type: string) =>
    Object.values(template.findResources(type))
      .filter(({ Properties }) => JSON.stringify(Properties.Roles) === role)
      .map(({ Properties }) => charactersOf(Properties.PolicyDocument));
  const inline = of("AWS::IAM::Policy").reduce((sum, each) => sum + each, 0);
  return { inline, managed: of("AWS::IAM::ManagedPolicy") };
}

function charactersOf(document: unknown): number {
  const isReference = (value: unknown) => /^\{"(Ref|Fn::\w+)":/.test(JSON.stringify(value));
  return JSON.stringify(document, (_key, value) => (isReference(value) ? REFERENCE : value)).length;
}

function expectToFit(template: Template): void {
  const { inline, managed } = lengthsOf(template);
  expect(inline).toBeLessThanOrEqual(INLINE_OF_A_ROLE);
  expect(managed.length).toBeLessThanOrEqual(MANAGED_OF_A_ROLE);
  expect(managed.filter((each) => each > MANAGED)).toEqual([]);
}

/** On what the statements with an action allow it, over all policies. */
function allowedOnAll(template: Template, action: string): string[] {
  return allowedWith(template, "rotate-tokens", action).flatMap(([, on = []]) => on as string[]);
}

function contextsOf(template: Template, key: string): string[] {
  return allowed(template, "rotate-tokens").flatMap(({ Condition }) => {
    const { StringLike = {} } = (Condition ?? {}) as { StringLike?: Record<string, string[]> };
    return StringLike[`kms:EncryptionContext:${key}`] ?? [];
  });
}

describe("the role of rotate-tokens with 200 rotations, each with a parameter", async () => {
  const all = names(200);
  const template = await stackRotating(
    all.map((name) => rotationOf(name, { parameter: `/${name}` })),
  );
  const secrets = all.map((name) => secretOf(name));
  const parameters = all.map((name) => parameterOf(name));

  it("has no policy that IAM would refuse", () => {
    expectToFit(template);
    expect(lengthsOf(template).managed.length).toBeGreaterThan(0);
  });

  it("may rotate each of them, and nothing else", () => {
    expect(allowedOnAll(template, "secretsmanager:PutSecretValue").sort()).toEqual(secrets);
    expect(allowedOnAll(template, "ssm:PutParameter").sort()).toEqual(parameters);
    expect(contextsOf(template, "SecretARN").sort()).toEqual(secrets);
    expect(contextsOf(template, "PARAMETER_ARN").sort()).toEqual(parameters);
  });

  it("uses keys through their services alone, in each of the policies", () => {
    const uses = allowed(template, "rotate-tokens").filter((one) =>
      JSON.stringify(one.Action).includes("kms:"),
    );
    expect(uses.length).toBeGreaterThan(2);
    for (const { Condition } of uses) {
      expect(Condition).toMatchObject({
        StringEquals: { "kms:ViaService": expect.stringMatching(/^(ssm|secretsmanager)\.eu-/) },
      });
    }
  });

  it("has all of it before the function can be called", () => {
    const [fn] = Object.entries(template.findResources("AWS::Lambda::Function")).filter(([id]) =>
      id.startsWith(idOf("rotate-tokens")),
    );
    const ids = Object.keys(template.findResources("AWS::IAM::ManagedPolicy")).filter((id) =>
      id.startsWith("RotateTokens"),
    );
    expect(fn?.[1].DependsOn).toEqual(expect.arrayContaining(ids));
  });
});

function secretOf(name: string): string {
  return `arn:aws:secretsmanager:eu-central-1:123456789012:secret:${name}-??????`;
}

function parameterOf(name: string): string {
  return `arn:aws:ssm:eu-central-1:123456789012:parameter/${name}`;
}

describe("the role of rotate-tokens", () => {
  it("fits with secrets that the stack makes, and so does the policy of their key", async () => {
    const [readers, operators] = ["backup", "operator"].map((role) => [
      `arn:aws:iam::123456789012:role/${role}`,
    ]);
    const make = { readers, operators };
    const template = await stackRotating(names(120).map((name) => rotationOf(name, { make })));
    expectToFit(template);
    const [key] = Object.values(template.findResources("AWS::KMS::Key"));
    expect(charactersOf(key?.Properties.KeyPolicy)).toBeLessThanOrEqual(KEY_POLICY);
  });

  it("fits with a group to each rotation", async () => {
    const reload = (name: string) => ({ groups: [name], units: ["backup"] });
    const template = await stackRotating(
      names(100).map((name) => rotationOf(name, { reload: reload(name) })),
    );
    expectToFit(template);
  });

  it("has no more policies than before, as long as one is enough", async () => {
    expect(
      lengthsOf(await stackRotating(names(20).map((name) => rotationOf(name)))).managed,
    ).toEqual([]);
  });

  it("is said to be too small before it is deployed", async () => {
    const many = names(500).map((name) => rotationOf(name));
    await expect(stackRotating(many)).rejects.toThrow(
      /^what drover-rotate-tokens may do takes 1\d policies of 6144 characters, and a role can have 11/,
    );
  });
});

function wrapped(count: number): object[] {
  return names(count).map((name) => ({
    ...{ name: name.replaceAll("/", "-"), kind: "vault-secret-id", role: "backup", secret: name },
    ...{ startedBy: "schedule", wrapped: { groups: ["backup"], path: `/${name}` } },
  }));
}

describe("the policy of machines that wrapped values are for", () => {
  it("fits IAM's size limit with ten paths in every statement", async () => {
    const template = await stackRotating(wrapped(10));
    const statements = managedStatements(template, "drover-wrapped");
    const document = { Version: "2012-10-17", Statement: statements };
    expect(charactersOf(document)).toBeLessThanOrEqual(MANAGED);
    const everywhere = names(10).map((name) => parameterOf(`${name}/*`));
    const onAll = statements.filter(({ Resource }) =>
      everywhere.every((each) => [Resource].flat().includes(each)),
    );
    expect(onAll.map(({ Effect }) => Effect)).toEqual(["Allow", "Deny", "Deny", "Deny"]);
    expectToFit(template);
  });

  it("is said to be too small before it is deployed", async () => {
    await expect(stackRotating(wrapped(30))).rejects.toThrow(
      /^rotate\.of: the 30 paths of `wrapped` are \d+ characters more than the policy drover-wrapped takes/,
    );
  });
});
