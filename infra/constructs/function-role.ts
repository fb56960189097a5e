import { ArnFormat, Stack, Token, Validations } from "aws-cdk-lib";
import {
  Effect,
  ManagedPolicy,
  Policy,
  PolicyStatement,
  Role,
  ServicePrincipal,
} from "aws-cdk-lib/aws-iam";
import type { ILogGroup } from "aws-cdk-lib/aws-logs";
import type { Construct, IConstruct } from "constructs";
import { ConfigError } from "../../core/contracts/config/index.ts";
import { allow, combine, type Permissions } from "../permissions/statements.ts";

/** What Lambda itself needs to put a function into a VPC (AWSLambdaVPCAccessExecutionRole). */
const NETWORK_INTERFACE_ACTIONS = [
  "ec2:AssignPrivateIpAddresses",
  "ec2:CreateNetworkInterface",
  "ec2:DeleteNetworkInterface",
  "ec2:DescribeNetworkInterfaces",
  "ec2:DescribeSubnets",
  "ec2:UnassignPrivateIpAddresses",
];

/** Without a higher quota, IAM attaches no more of them to a role. */
const MANAGED_POLICIES = 10;

/** The network's policy, and the default policy's actions, log group and own queues, with the longest names. */
const BASE_CHARACTERS = 2_000;
/** The longest ARN of a queue, as an entry of a list. */
const QUEUE_CHARACTERS = 131;

interface FunctionRoleProps {
  readonly functionName: string;
  /** @default CloudFormation chooses one */
  readonly roleName: string | undefined;
  readonly logGroup: ILogGroup;
  readonly permissions: Permissions;
  readonly isInVpc: boolean;
  /** How many queues of other functions the role's default policy is going to name. */
  readonly queueCount: number;
  /** How many managed policies other stacks attach to the role. */
  readonly attachedCount: number;
}

/**
 * The role of one function: its log, its network interfaces if it is in the VPC, and its permissions. The inline policies of a role may
 * have 10,240 characters together, so what does not fit into one policy goes into managed ones.
 */
export class FunctionRole extends Role {
  /** @throws {ConfigError} when the permissions do not fit into a role. */
  constructor(scope: Construct, id: string, { functionName, ...props }: FunctionRoleProps) {
    super(scope, id, {
      roleName: props.roleName,
      assumedBy: new ServicePrincipal("lambda.amazonaws.com"),
      description: `What ${functionName} may do`,
    });
    props.logGroup.grantWrite(this);
    if (props.isInVpc) {
      const network = networkInterfaces(this, functionName);
      acknowledgeWildcards(this.#policy("Network", network.statements), network.wildcards);
    }
    const { statements, wildcards } = props.permissions;
    const inlineLeft = INLINE_CHARACTERS - BASE_CHARACTERS - props.queueCount * QUEUE_CHARACTERS;
    const [first = [], ...more] = spreadStatements(this, statements, inlineLeft);
    const managedCount = more.length + props.attachedCount;
    if (managedCount > MANAGED_POLICIES) {
      throw new ConfigError(
        `what ${functionName} may do takes ${managedCount + 1} policies of ${POLICY_CHARACTERS} characters, and a ` +
          `role can have ${MANAGED_POLICIES + 1} of them: it names each secret, parameter and group that the ` +
          "configuration does; move some to a deployment of their own",
      );
    }
    const managed = more.map((part, index) => {
      const description = `What ${functionName} may do, part ${index + 2}`;
      const props = { description, statements: part, roles: [this] };
      return new ManagedPolicy(this, `Permissions${index + 2}`, props);
    });
    const policies = [this.#policy("Permissions", first), ...managed];
    for (const [index, policy] of policies.entries()) {
      acknowledgeWildcards(policy, wildcards);
      // When permissions are added, others move to a later policy. It must have them before this one loses them.
      const next = policies[index + 1];
      if (next) policy.node.addDependency(next);
    }
  }

  // The function depends on its role, and so waits for a policy inside the role's scope.
  #policy(id: string, statements: readonly PolicyStatement[]): Policy {
    return new Policy(this, id, { statements: [...statements], roles: [this] });
  }
}

/** What Lambda needs to connect a function to the VPC, before the function's own code runs. */
function networkInterfaces(scope: Construct, functionName: string): Permissions {
  const arn = Stack.of(scope).formatArn({
    service: "lambda",
    resource: "function",
    resourceName: functionName,
    arnFormat: ArnFormat.COLON_RESOURCE_NAME,
  });
  const deny = new PolicyStatement({
    effect: Effect.DENY,
    actions: NETWORK_INTERFACE_ACTIONS,
    resources: ["*"],
    conditions: { ArnEquals: { "lambda:SourceFunctionArn": arn } },
  });
  const because =
    "The network interfaces have no ARN yet. The function's own code is denied these actions.";
  const lambda = allow(NETWORK_INTERFACE_ACTIONS, ["*"], { because });
  return combine(lambda, { statements: [deny], wildcards: {} });
}

/**
 * Spreads statements over policies, in their order. A statement that is too long is split into several, which allow the
 * same together.
 * @param firstCharacters a further limit for the first policy.
 * @returns the statements of each policy, and at least one policy.
 * @throws {RangeError} for a statement that can't be split into short enough ones.
 */
function spreadStatements(
  scope: Construct,
  statements: readonly PolicyStatement[],
  firstCharacters: number,
): PolicyStatement[][] {
  let policy: PolicyStatement[] = [];
  const policies = [policy];
  const waiting = [...statements];
  for (let next = waiting.shift(); next; next = waiting.shift()) {
    const reserved = policies.length === 1 ? Math.max(0, POLICY_CHARACTERS - firstCharacters) : 0;
    const [fits, rest] = splitStatement(scope, next, charactersLeft(scope, policy) - reserved);
    if (fits) policy.push(fits);
    if (!rest) continue;
    if (policy.length === 0) {
      throw new RangeError(`no policy has room for ${JSON.stringify(rest.toJSON())}`);
    }
    policy = [];
    policies.push(policy);
    waiting.unshift(rest);
  }
  return policies;
}

/** Splits a statement into a part that has at most `room` characters and the rest, if there are such. */
function splitStatement(
  scope: Construct,
  statement: PolicyStatement,
  room: number,
): [fits?: PolicyStatement, rest?: PolicyStatement] {
  if (charactersOf(scope, statement) <= room) return [statement, undefined];
  const [longest] = listsOf(statement).sort((a, b) => b.values.length - a.values.length);
  if (!longest) return [undefined, statement];
  const { values, withOnly } = longest;
  const fits = (count: number) => charactersOf(scope, withOnly(values.slice(0, count))) <= room;
  let count = 0;
  while (count + 1 < values.length && fits(count + 1)) count++;
  if (count === 0) return [undefined, statement];
  return [withOnly(values.slice(0, count)), withOnly(values.slice(count))];
}

/** A list in a statement that can be spread over several statements. */
interface SplittableList {
  readonly values: readonly string[];
  /** The same statement with only these values in the list. */
  withOnly(values: readonly string[]): PolicyStatement;
}

function listsOf(statement: PolicyStatement): SplittableList[] {
  // Two statements that each deny everything but half of the values would deny everything together.
  if (statement.effect !== Effect.ALLOW) return [];
  const { resources, conditions } = statement;
  const lists: SplittableList[] = [
    { values: resources, withOnly: (values) => statement.copy({ resources: [...values] }) },
  ];
  for (const operator of ["StringEquals", "StringLike"]) {
    for (const [key, value] of Object.entries<string | string[]>(conditions[operator] ?? {})) {
      const withOnly = (values: readonly string[]) => {
        const changed = { ...conditions[operator], [key]: [...values] };
        return statement.copy({ conditions: { ...conditions, [operator]: changed } });
      };
      lists.push({ values: [value].flat(), withOnly });
    }
  }
  return lists.filter(({ values }) => values.length > 1);
}

/** IAM's limit for a managed policy. It does not count spaces. */
export const POLICY_CHARACTERS = 6_144;
/** IAM's limit for all inline policies of a role together. */
export const INLINE_CHARACTERS = 10_240;

const AROUND_STATEMENTS = '{"Version":"2012-10-17","Statement":[]}'.length;
/** Stands for a reference to a resource of the stack, whose ARN or name is not longer. */
const REFERENCE = "x".repeat(200);
/** In a stack without an account or the flag for literal partitions, every ARN has these. */
const PSEUDO_PARAMETERS: Readonly<Record<string, string>> = {
  "AWS::AccountId": "123456789012",
  "AWS::Partition": "aws-us-gov",
  "AWS::Region": "ap-southeast-10",
};

/** The characters that a policy with some statements has left for another one. */
export function charactersLeft(scope: Construct, statements: readonly PolicyStatement[]): number {
  const used = statements.map((each) => charactersOf(scope, each) + 1);
  return used.reduce((left, each) => left - each, POLICY_CHARACTERS - AROUND_STATEMENTS);
}

/** The length of a statement as IAM counts it, or a little more. */
function charactersOf(scope: Construct, statement: PolicyStatement): number {
  return policyLength(scope, statement.toJSON(), (name) => PSEUDO_PARAMETERS[name] ?? REFERENCE);
}

/** The length of a policy or a statement. @param standIn the text for a value that only CloudFormation knows. */
export function policyLength(
  scope: Construct,
  policy: unknown,
  standIn: (name: string) => string,
): number {
  const textOf = (part: string | Reference): string => {
    if (typeof part === "string") return part;
    const [separator, parts] = part["Fn::Join"] ?? [];
    return Array.isArray(parts) ? parts.map(textOf).join(separator) : standIn(part.Ref ?? "");
  };
  const resolved = Stack.of(scope).resolve(policy) ?? {};
  return JSON.stringify(resolved, (_key, value) => (isReference(value) ? textOf(value) : value))
    .length;
}

/** A function of CloudFormation, as a template has it. */
interface Reference {
  readonly Ref?: string;
  readonly "Fn::GetAtt"?: readonly string[];
  readonly "Fn::ImportValue"?: string | Reference;
  readonly "Fn::Join"?: readonly [separator: string, parts: (string | Reference)[]];
  readonly "Fn::Sub"?: string;
}

function isReference(value: unknown): value is Reference {
  if (typeof value !== "object" || value === null) return false;
  const [key = "", ...others] = Object.keys(value);
  return others.length === 0 && /^(Ref|Fn::.+)$/.test(key);
}

/** Accepts cdk-nag's findings of a wildcard (AwsSolutions-IAM5), each with its own true reason. */
export function acknowledgeWildcards(
  scope: IConstruct,
  reasons: Readonly<Record<string, string>>,
): void {
  for (const [finding, reason] of Object.entries(reasons)) {
    const accept = (): string[] => {
      // `Validations.acknowledge` would refuse or change the names of some groups.
      const id = `AwsSolutions-IAM5[${asFinding(Stack.of(scope).resolve(finding))}]`;
      scope.node.addMetadata(Validations.ACKNOWLEDGED_RULES_METADATA_KEY, { [id]: reason });
      return [];
    };
    // A reference to another stack gets its final form only just before the constructs are validated.
    if (Token.isUnresolved(finding)) scope.node.addValidation({ validate: accept });
    else accept();
  }
}

/** A resource as cdk-nag writes it in a finding. */
function asFinding(part: string | Reference): string {
  if (typeof part === "string") return part.replaceAll("$" + "{", "<").replaceAll("}", ">");
  const joined = part["Fn::Join"];
  if (joined) return joined[1].map(asFinding).join(joined[0]);
  const name = part.Ref ?? part["Fn::GetAtt"]?.join(".");
  if (name) return `<${name}>`;
  const inner = part["Fn::ImportValue"] ?? part["Fn::Sub"];
  return inner ? asFinding(inner) : JSON.stringify(part);
}
