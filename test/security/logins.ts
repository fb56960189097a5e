// What IAM allows the roles of pipelines, and people with the policy for drover connect.
import { readFileSync } from "node:fs";
import { runSimulation } from "@cloud-copilot/iam-simulate";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { parseWritten } from "../../core/contracts/config/index.ts";
import { synthesize } from "../infra/automation-stack/sample-stack.ts";
import { decide } from "./iam.ts";

const small = parse(readFileSync("examples/small.yaml", "utf8"));
// The section of the manual, and a pipeline of GitLab.
const { logins } = parse(
  /```yaml\n(.+?)```/s.exec(readFileSync("docs/tasks/logins.md", "utf8"))[1],
).cluster;
logins.teams.push({
  name: "blog",
  pipelines: [{ provider: "gitlab", repository: "acme/blog", branch: "main" }],
});
logins.gitlab = { createIamProvider: false };
const withImages = (repositories) =>
  parseWritten(
    { ...small, cluster: { ...small.cluster, logins }, platform: { images: { repositories } } },
    "test",
  );
const { assembly } = await synthesize(withImages(["hello", "other"]));
const ofType = (type, stack = "foundation") =>
  Object.values(assembly.getStackByName(`small-${stack}`).template.Resources)
    .filter(({ Type }) => Type === `AWS::${type}`)
    .map(({ Properties }) => Properties);
const arn = (service, rest) => `arn:aws:${service}:${small.region}:${small.account}:${rest}`;
const callerOf = ({ PolicyDocument }) => ({ role: "caller", statements: PolicyDocument.Statement });
const [shop, blog] = ofType("IAM::Policy").map(callerOf);
const callers = { shop, blog, person: callerOf(ofType("IAM::ManagedPolicy")[0]) };

const inGroup = (name, namesDocument = "true") => ({
  "ssm:resourceTag/aws:autoscaling:groupName": name,
  "ssm:SessionDocumentAccessCheck": namesDocument,
});
const sessionOf = (id) => ({
  "aws:userid": "AROA:own",
  "ssm:resourceTag/aws:ssmmessages:session-id": id,
});
const SERVER = arn("ec2", "instance/i-0a");
const ALL = ["shop", "blog", "person"];

it.for([
  ["autoscaling:DescribeAutoScalingGroups", "*", ALL],
  ["ssm:GetParameters", arn("ssm", "parameter/drover/small/ca.pem"), ALL],
  ["ssm:GetParameters", arn("ssm", "parameter/drover/small/nodes/i-0a/introduction"), []],
  ["ssm:StartSession", SERVER, ALL, inGroup("small-servers")],
  ["ssm:StartSession", SERVER, [], inGroup("small-servers", "false")],
  ["ssm:StartSession", SERVER, [], inGroup("small-default")],
  ["ssm:StartSession", arn("ssm", "document/Drover-Connect-nomad-small"), ALL],
  ["ssm:StartSession", arn("ssm", "document/Drover-Connect-vault-small"), ["person"]],
  ["ssm:StartSession", arn("ssm", "document/SSM-SessionManagerRunShell"), []],
  ["ssm:StartSession", arn("ssm", "document/AWS-StartPortForwardingSession"), []],
  ["ssm:SendCommand", SERVER, []],
  ["ssm:TerminateSession", arn("ssm", "session/a"), ALL, sessionOf("AROA:own")],
  ["ssm:TerminateSession", arn("ssm", "session/a"), [], sessionOf("AROA:other")],
  [
    "secretsmanager:GetSecretValue",
    arn("secretsmanager", "secret:small/cluster/vault-keys-AbCdEf"),
    [],
  ],
  ["ecr:GetAuthorizationToken", "*", ["shop"]],
  ["ecr:PutImage", arn("ecr", "repository/small/hello"), ["shop"]],
  ["ecr:UploadLayerPart", arn("ecr", "repository/small/hello"), ["shop"]],
  ["ecr:PutImage", arn("ecr", "repository/small/other"), []],
  ["ecr:BatchDeleteImage", arn("ecr", "repository/small/hello"), []],
])("%s on %s is for %j", async ([action, resource, allowed, context]) => {
  for (const [name, caller] of Object.entries(callers)) {
    const expected = allowed.includes(name) ? "allowed" : "denied";
    expect(await decide(caller, action, resource, context), name).toBe(expected);
  }
});

it("the caller of a session chooses only the local port", () => {
  const documents = ofType("SSM::Document").map(({ Name, Content }) => [
    Name,
    Content.sessionType,
    Content.properties.portNumber,
    Object.keys(Content.parameters),
  ]);
  expect(documents).toEqual([
    ["Drover-Connect-nomad-small", "Port", "4646", ["localPortNumber"]],
    ["Drover-Connect-vault-small", "Port", "8200", ["localPortNumber"]],
  ]);
});

const GITHUB = "token.actions.githubusercontent.com";
const ofGitHub = (repository, ref, sub = `repo:${repository}:ref:${ref}`) => ({
  repository,
  ref,
  sub,
});
const MAIN = "refs/heads/main";

it.for([
  [GITHUB, ofGitHub("acme/shop", MAIN), ["shop"]],
  [GITHUB, ofGitHub("acme/shop", MAIN, `repo:acme@1/shop@2:ref:${MAIN}`), ["shop"]],
  [GITHUB, ofGitHub("acme/shop2", MAIN), []],
  [GITHUB, ofGitHub("acme/other", MAIN, `repo:acme@1/other@3:workflow:a/shop@2:ref:${MAIN}`), []],
  [GITHUB, ofGitHub("acme/shop", "refs/heads/other"), []],
  [GITHUB, ofGitHub("acme/shop", MAIN, "repo:acme/shop:pull_request"), []],
  [GITHUB, { ...ofGitHub("acme/shop", MAIN), aud: "other" }, []],
  ["gitlab.com", { sub: "project_path:acme/blog:ref_type:branch:ref:main" }, ["blog"]],
  ["gitlab.com", { sub: "project_path:acme/blog:ref_type:tag:ref:main" }, []],
  ["gitlab.com", { sub: "project_path:acme/shop:ref_type:branch:ref:main" }, []],
])("a JWT of %s with %j gets the roles of %j", async ([host, claims, teams]) => {
  const context = Object.entries({ aud: "sts.amazonaws.com", ...claims });
  const assumed = [];
  for (const { RoleName, Description, AssumeRolePolicyDocument } of ofType("IAM::Role")) {
    const simulation = {
      request: {
        action: "sts:AssumeRoleWithWebIdentity",
        principal: `arn:aws:iam::${small.account}:oidc-provider/${host}`,
        resource: {
          resource: `arn:aws:iam::${small.account}:role/${RoleName}`,
          accountId: small.account,
        },
        contextVariables: Object.fromEntries(
          context.map(([key, value]) => [`${host}:${key}`, value]),
        ),
      },
      identityPolicies: [],
      serviceControlPolicies: [],
      resourceControlPolicies: [],
      resourcePolicy: AssumeRolePolicyDocument,
    };
    // Every issuer has the keys aud and sub, but the evaluator knows them only of a few.
    const text = JSON.stringify(simulation).replaceAll(
      new RegExp(`${host}(?=:(aud|sub)")`, "g"),
      "accounts.google.com",
    );
    const { overallResult, result } = await runSimulation(JSON.parse(text), {});
    expect(result.ignoredContextKeys).toEqual([]);
    if (overallResult === "Allowed") assumed.push(Description.split(" ").at(-1));
  }
  expect(assumed).toEqual(teams);
});

it("creates an IAM provider unless the account has it", () => {
  expect(ofType("IAM::OIDCProvider")).toMatchObject([{ Url: `https://${GITHUB}` }]);
});

it("keeps that provider without a pipeline, since the account's other roles may use it", () => {
  const resources = Object.values(assembly.getStackByName("small-foundation").template.Resources);
  expect(resources.find(({ Type }) => Type === "AWS::IAM::OIDCProvider")).toMatchObject({
    DeletionPolicy: "RetainExceptOnCreate",
    UpdateReplacePolicy: "Retain",
  });
});

it("changes no machine, so one deployment is enough", async () => {
  const config = withImages(["hello", "other"]);
  const before = await synthesize({ ...config, cluster: { ...config.cluster, logins: undefined } });
  for (const stack of ["small-servers", "small-pools"]) {
    const [is, was] = [assembly, before.assembly].map(
      (each) => each.getStackByName(stack).template,
    );
    expect(is).toEqual(was);
  }
});

it("lets first-start read the client secret, and not change it", () => {
  const statements = ofType("IAM::Policy", "automation")
    .flatMap(({ PolicyDocument }) => PolicyDocument.Statement)
    .filter(({ Resource }) => JSON.stringify(Resource).includes(logins.oidc.clientSecretName));
  expect(statements.map(({ Action }) => Action)).toEqual(["secretsmanager:GetSecretValue"]);
});

it("refuses an image that has no repository", async () => {
  await expect(synthesize(withImages([]))).rejects.toThrow("shop has the image hello");
});
