import type { Config } from "../../core/contracts/config/index.ts";
import { jobsPath } from "../../core/contracts/config/platform.ts";
import { siteParameter } from "../../core/contracts/config/platform-parts.ts";
import { wrappedOf } from "../../core/contracts/config/rotation.ts";
import { caKeyAlias, caParameter } from "../../core/contracts/stored/certificates.ts";
import { INSTANCE_TAG_KEY } from "../../core/contracts/stored/introduction.ts";

/** A statement of a service control policy. */
interface Denial {
  readonly Sid: string;
  readonly Effect: "Deny";
  readonly Action: readonly string[];
  readonly Resource: readonly string[];
  readonly Condition?: object;
}

const PUT = "ssm:PutParameter";
const DELETE = "ssm:DeleteParameter*";

/**
 * The statements that keep everybody else in the account away from a deployment's parameters, which can't have such a
 * policy of their own. None if it has no parameters.
 */
export function serviceControlStatements(config: Config): Denial[] {
  const { name, account, region, cluster, platform, introduction, rotate, groups } = config;
  const partition = region.startsWith("cn-")
    ? "aws-cn"
    : region.startsWith("us-gov-")
      ? "aws-us-gov"
      : "aws";
  const except = (...roles: string[]) => ({
    ArnNotLike: { "aws:PrincipalArn": roles.map((role) => `arn:${partition}:iam::*:role/${role}`) },
  });
  const deny = (Sid: string, Action: string[], names: string[], Condition?: object): Denial => {
    const Resource = names.map(
      (each) => `arn:${partition}:ssm:${region}:${account}:parameter${each}`,
    );
    return { Sid, Effect: "Deny", Action, Resource, ...(Condition && { Condition }) };
  };
  const paths = [introduction ?? [], wrappedOf(rotate?.of ?? [])].flat().map(({ path }) => path);
  const below = (...ends: string[]) => paths.flatMap((path) => ends.map((end) => `${path}/${end}`));
  const functions = functionRoles(config);
  const issuer = except(`${name}-issue-certificates`);
  const strangers = {
    // The role of a site has the same rule in its own policy.
    ...except(...functions, ...groups.flatMap((group) => (group.site ? [group.name] : []))),
    StringNotEquals: {
      [`aws:ResourceTag/${INSTANCE_TAG_KEY}`]: `\${ec2:SourceInstanceARN, 'none'}`,
    },
  };
  const deployed = [
    ...(platform ? [`${jobsPath(name)}/*`, siteParameter(name, "*")] : []),
    ...(cluster ? [`/drover/${name}/software-bucket`, `/imagebuilder/${name}/*`] : []),
  ];
  const statements = [
    // Certificates and their requests hold no secret.
    deny("ReadOnlyOwn", ["ssm:GetParameter*"], below("i-*", "mi-*"), strangers),
    deny("WriteOnlyOwn", [PUT], below("*"), strangers),
    deny(
      "OnlyDroverTagsAndDeletes",
      ["ssm:AddTagsToResource", "ssm:RemoveTagsFromResource", DELETE],
      below("*"),
      except(...functions),
    ),
    deny(
      "NobodyReadsPathsAbove",
      ["ssm:GetParametersByPath"],
      [...pathsAbove(paths), ...below("")],
    ),
    deny("OnlyDeploymentsWrite", [PUT, DELETE], deployed, except("cdk-*-cfn-exec-role-*")),
  ];
  if (cluster) {
    statements.push(deny("OnlyDroverWritesTheCa", [PUT], [caParameter(name)], issuer), {
      Sid: "OnlyDroverSigns",
      Effect: "Deny",
      Action: ["kms:Sign"],
      Resource: [`arn:${partition}:kms:${region}:${account}:key/*`],
      Condition: {
        ...issuer,
        "ForAnyValue:StringEquals": { "kms:ResourceAliases": caKeyAlias(name) },
      },
    });
  }
  return statements.filter(({ Resource }) => Resource.length > 0);
}

/** Patterns for the roles of the functions that use the machines' parameters. */
function functionRoles({ name, cluster, rotate }: Config): string[] {
  // CloudFormation names them, and may shorten the stack's name.
  if (!cluster) return [`${`${name}-automation-`.slice(0, 24)}*`];
  const functions = [
    "join-*",
    "drain-*",
    "issue-certificates",
    ...(rotate ? ["rotate-tokens"] : []),
  ];
  return functions.map((each) => `${name}-${each}`);
}

/**
 * The paths from which some paths can be read recursively. IAM compares a path as the caller has written it: `/`,
 * `/drover`, `/drover/`, `/drover/nodes`, or one with a doubled slash.
 */
export function pathsAbove(paths: readonly string[]): string[] {
  const above = paths.flatMap((path) => [
    ...[...path.matchAll(/\//g)].flatMap(({ index: end }) =>
      end === 0 ? ["/"] : [path.slice(0, end), path.slice(0, end + 1)],
    ),
    path,
  ]);
  return above.length > 0 ? [...new Set(above), "//*", "/*//*"] : [];
}
