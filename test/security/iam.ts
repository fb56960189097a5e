import { runSimulation } from "@cloud-copilot/iam-simulate";
import { CORE_FUNCTIONS, type FunctionName } from "../../core/contracts/functions.ts";
import {
  config,
  idOf,
  managedStatements,
  roleStatements,
  template,
} from "../infra/automation-stack/sample-stack.ts";

const { account, region } = config;
const RESOURCES: Readonly<Record<string, { Type: string; Properties: Record<string, unknown> }>> =
  template.toJSON().Resources;

/** Who asks, and with what: policies, and keys of the request's context. */
export interface Caller {
  /** The name of a role, or a service of AWS such as `events.amazonaws.com`. */
  readonly role: string;
  readonly statements: readonly unknown[];
  /** The statements of its permissions boundary. */
  readonly boundary?: readonly unknown[];
  readonly context?: Readonly<Record<string, string | string[]>>;
}

/** Statements that allow some actions on everything. */
export function allow(...actions: readonly string[]) {
  return { Effect: "Allow", Action: actions, Resource: "*" };
}

/** A function of Drover, with the policies of its role in the template. */
export function functionNamed(name: FunctionName): Caller {
  return { role: roleOf(name), statements: roleStatements(template, name).map(resolve) };
}

/** What is in a managed policy of the template. */
export function managedPolicy(name: string): unknown[] {
  return managedStatements(template, name).map(resolve);
}

/** The ARN of a function's queue, or of its dead letters. */
export function queueOf(name: FunctionName, what: "Queue" | "DeadLetters" = "Queue"): string {
  return arnOf(idIn("AWS::SQS::Queue", `${idOf(name)}Work${what}`));
}

/** The ARN of the rule that starts a function by an event of AWS. */
export function ruleOf(name: FunctionName): string {
  return arnOf(idIn("AWS::Events::Rule", `${idOf(name)}Triggers`));
}

/** The ARN of Drover's bus. */
export const BUS = arnOf(idIn("AWS::Events::EventBus", ""));

/**
 * What IAM answers to a request, by the caller's policies, the resource's own in the template, and those of the
 * organization.
 * @throws when a policy is wrong, or has a condition that AWS does not know for the action.
 */
export async function decide(
  { role, statements, boundary, context = {} }: Caller,
  action: string,
  resource: string,
  more: Readonly<Record<string, string | string[]>> = {},
  organization: readonly unknown[] = [],
  ofResources = RESOURCE_STATEMENTS,
): Promise<"allowed" | "denied"> {
  const isService = role.endsWith(".amazonaws.com");
  const policies = [{ name: "all", policy: policy([allow("*")]) }];
  if (organization.length > 0) policies.push({ name: "own", policy: policy(organization) });
  const own = ofResources.filter(({ on }) => on === resource).map(({ statement }) => statement);
  // Keys and roles admit nobody unless their own policy leaves that to the account, as the default for keys does.
  if (/^(kms|sts):/.test(action)) {
    const toAccount = { ...allow(action), Principal: { AWS: `arn:aws:iam::${account}:root` } };
    own.push(toAccount);
  }
  const answer = await runSimulation(
    {
      request: {
        action,
        principal: isService ? role : `arn:aws:sts::${account}:assumed-role/${role}/session`,
        resource: { resource, accountId: account },
        contextVariables: {
          ...(!isService && {
            "aws:PrincipalArn": `arn:aws:iam::${account}:role/${role}`,
            "aws:PrincipalAccount": account,
          }),
          "aws:PrincipalIsAWSService": `${isService}`,
          "aws:SecureTransport": "true",
          ...context,
          ...more,
        },
      },
      identityPolicies: isService ? [] : [{ name: "own", policy: policy(statements) }],
      serviceControlPolicies: [{ orgIdentifier: "root", policies }],
      ...(boundary && {
        permissionBoundaryPolicies: [{ name: "boundary", policy: policy(boundary) }],
      }),
      resourceControlPolicies: [],
      ...(own.length > 0 && { resourcePolicy: policy(own) }),
    },
    {},
  );
  if (answer.resultType === "error") throw new Error(JSON.stringify(answer.errors));
  const ignored = answer.resultType === "single" ? answer.result.ignoredContextKeys : [];
  if (ignored?.length) throw new Error(`${action} has no context ${ignored.join(", ")}`);
  return answer.overallResult === "Allowed" ? "allowed" : "denied";
}

// EventBridge compares the source of each event. The evaluator takes all of them together for a list.
function policy(Statement: readonly unknown[]) {
  const text = JSON.stringify({ Version: "2012-10-17", Statement });
  return JSON.parse(text.replaceAll(/"(StringEquals":\{"events:source")/g, '"ForAnyValue:$1'));
}

/** The statements of the policies that queues and the bus have themselves. */
const RESOURCE_STATEMENTS = Object.values(RESOURCES).flatMap(({ Type, Properties }) => {
  const { PolicyDocument, Statement } = Properties as {
    PolicyDocument?: { Statement: unknown[] };
    Statement?: unknown;
  };
  const isOf = /::(QueuePolicy|EventBusPolicy)$/.test(Type);
  const statements = isOf ? (PolicyDocument?.Statement ?? [Statement]) : [];
  return statements.map((each) => {
    const statement = resolve(each) as { Resource: string };
    return { on: statement.Resource, statement };
  });
});

function roleOf(name: FunctionName): string {
  return `drover-automation-${idIn("AWS::IAM::Role", idOf(name))}`;
}

function idIn(type: string, word: string): string {
  const [id = ""] = Object.keys(template.findResources(type)).filter((each) =>
    each.startsWith(word),
  );
  return id;
}

/** How CloudFormation would name what the template makes. */
function arnOf(id: string): string {
  const type = RESOURCES[id]?.Type.split("::").slice(1).join("/") ?? id;
  const name = `drover-automation-${id}`;
  const role = CORE_FUNCTIONS.find((each) => id === idIn("AWS::IAM::Role", idOf(each)));
  if (role) return `arn:aws:iam::${account}:role/${name}`;
  const of: Record<string, string> = {
    "SQS/Queue": `sqs:${region}:${account}:${name}`,
    "Events/EventBus": `events:${region}:${account}:event-bus/drover`,
    "Events/Rule": `events:${region}:${account}:rule/${name}`,
    "DynamoDB/Table": `dynamodb:${region}:${account}:table/${name}`,
    "Logs/LogGroup": `logs:${region}:${account}:log-group:${name}:*`,
    "KMS/Key": `kms:${region}:${account}:key/${id}`,
  };
  return `arn:aws:${of[type] ?? `none:::${id}`}`;
}

/** Puts ARNs in the place of the template's references. */
function resolve(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(resolve);
  if (typeof value !== "object" || value === null) return value;
  const { "Fn::GetAtt": attribute, "Fn::Join": join, Ref: id } = value as Record<string, unknown>;
  if (Array.isArray(attribute)) return arnOf(String(attribute[0]));
  if (Array.isArray(join)) return (resolve(join[1]) as string[]).join(String(join[0]));
  if (typeof id === "string") return arnOf(id);
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, resolve(each)]));
}
