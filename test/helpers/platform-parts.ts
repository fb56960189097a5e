import { readFileSync } from "node:fs";
import { join } from "node:path";
import { runSimulation } from "@cloud-copilot/iam-simulate";
import { Validations } from "aws-cdk-lib";
import { AwsSolutionsChecks } from "cdk-nag";
import { parse } from "yaml";
import { parseWritten } from "../../core/contracts/config/index.ts";
import { PlatformStack } from "../../infra/stacks/platform-stack.ts";
import { lightApp } from "./cdk.ts";
import { REPOSITORY } from "./samples.ts";

const read = (file: string) => parse(readFileSync(join(REPOSITORY, file), "utf8"));
const ACCOUNT = "111111111111";
const PROVIDER = `arn:aws:iam::${ACCOUNT}:oidc-provider/drover-oidc-${ACCOUNT}.s3.eu-central-1.amazonaws.com`;
export const SUBMITTER = `arn:aws:iam::${ACCOUNT}:role/submit-jobs`;

/** An existing cluster with logs, images, storage, a job role and a site, as somebody would write it. */
export function withParts(change: object = {}) {
  const platform = {
    clientSecurityGroupIds: ["sg-0123456789abcdef0"],
    logs: {},
    images: { repositories: ["hello"] },
    storage: { pool: "default", ebsBackupDays: 14 },
    jobRoles: [
      { job: "reports", allow: [{ actions: ["s3:Get*"], resources: ["arn:aws:s3:::reports/*"] }] },
    ],
    sites: [{ name: "berlin", cidr: "127.0.0.0/8" }],
    ...change,
  };
  return { ...read("examples/attach.yaml"), account: ACCOUNT, introduction: {}, platform };
}

/** Synthesizes only its platform stack, which cdk-nag checks. */
export function synthesizeParts(change: object = {}) {
  const config = parseWritten(withParts(change), "the test");
  const app = lightApp(read("cdk.json").context);
  const alarms = { off: true, because: "a test" } as const;
  const env = { account: ACCOUNT, region: config.region };
  new PlatformStack(app, "Platform", { config, env, alarms, submitterArn: SUBMITTER });
  Validations.of(app).addPlugins(new AwsSolutionsChecks(app));
  const { Resources } = app.synth().getStackByName("Platform").template;
  const arnOf = (id: string) => {
    const { BucketName, Url } = Resources[id]?.Properties ?? {};
    return BucketName ? `arn:aws:s3:::${BucketName}` : Url ? PROVIDER : `arn:aws:none:::${id}`;
  };
  /** The properties of the resource of a type with a word in its logical id, with ARNs in the place of references. */
  const find = (type: string, word: string) => {
    const id = Object.keys(Resources).find(
      (each) => each.includes(word) && Resources[each].Type === `AWS::${type}`,
    );
    if (!id) throw new Error(`the stack has no ${type} ${word}`);
    return JSON.parse(JSON.stringify(Resources[id].Properties), (_key, value) => {
      const target = value?.Ref ?? value?.["Fn::GetAtt"]?.[0];
      return target ? arnOf(target) : (value?.["Fn::Join"]?.[1].join("") ?? value);
    });
  };
  return { config, find };
}

interface Request {
  readonly action: string;
  readonly resource: string;
  /** @default a role */
  readonly principal?: string;
  readonly context?: Record<string, string>;
}

/** Whether IAM allows a request, by the caller's policies and that of the resource. */
export async function isAllowed(
  request: Request,
  own: readonly object[],
  resourcePolicy?: object,
): Promise<boolean> {
  const {
    action,
    resource,
    principal = `arn:aws:iam::${ACCOUNT}:role/somebody`,
    context,
  } = request;
  const answer = await runSimulation(
    {
      request: {
        action,
        principal,
        resource: { resource, accountId: ACCOUNT },
        contextVariables: {
          "aws:PrincipalArn": principal,
          "aws:SecureTransport": "true",
          ...context,
        },
      },
      identityPolicies: own.map((policy, index) => ({ name: `${index}`, policy })),
      serviceControlPolicies: [],
      resourceControlPolicies: [],
      resourcePolicy,
    },
    {},
  );
  if (answer.resultType === "error") throw new Error(JSON.stringify(answer.errors));
  return answer.overallResult === "Allowed";
}

/** Whether a role's trust policy admits a token with these claims. */
export function isTrusted(
  role: { readonly RoleName: string; readonly AssumeRolePolicyDocument: object },
  { iss, sub, aud }: Record<"iss" | "sub" | "aud", string>,
): Promise<boolean> {
  const issuer = iss.replace("https://", "");
  // The evaluator drops the condition keys of providers that AWS's reference does not list, so they get a listed name.
  const listed = "accounts.google.com";
  const policy = JSON.stringify(role.AssumeRolePolicyDocument).replaceAll(
    `"${issuer}:`,
    `"${listed}:`,
  );
  const request = {
    action: "sts:AssumeRoleWithWebIdentity",
    resource: `arn:aws:iam::${ACCOUNT}:role/${role.RoleName}`,
    principal: `arn:aws:iam::${ACCOUNT}:oidc-provider/${issuer}`,
    context: { [`${listed}:sub`]: sub, [`${listed}:aud`]: aud },
  };
  return isAllowed(request, [], JSON.parse(policy));
}
