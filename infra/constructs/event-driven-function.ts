import { Duration, Size, Stack, Validations } from "aws-cdk-lib";
import { PolicyStatement } from "aws-cdk-lib/aws-iam";
import type { IKey } from "aws-cdk-lib/aws-kms";
import {
  Architecture,
  type Code,
  Function as LambdaFunction,
  RecursiveLoop,
  Runtime,
} from "aws-cdk-lib/aws-lambda";
import { SqsEventSource } from "aws-cdk-lib/aws-lambda-event-sources";
import { LogGroup } from "aws-cdk-lib/aws-logs";
import { Construct } from "constructs";
import { CONFIG_FILE_NAME } from "../../core/contracts/config/deployed.ts";
import { concurrencyOf, functionsOf } from "../../core/contracts/config/index.ts";
import { memoryOf } from "../../core/contracts/config/size.ts";
import { FUNCTIONS, type FunctionName } from "../../core/contracts/functions.ts";
import { ENVIRONMENT, type FlowName } from "../../core/contracts/names.ts";
import { TIMINGS, timingsOf } from "../../core/contracts/util/time.ts";
import { FUNCTION_PERMISSIONS } from "../permissions/function-permissions.ts";
import { passRolePolicies } from "../permissions/patching.ts";
import {
  allow,
  combine,
  type Deployment,
  keyUsedFor,
  type Permissions,
  secretArn,
} from "../permissions/statements.ts";
import { type AlarmChoice, FunctionAlarms } from "./alarms.ts";
import { KeepActiveRule, TriggerRules, WorkQueue } from "./events.ts";
import { FunctionRole } from "./function-role.ts";
import type { Network } from "./network.ts";

/** For notify: what is told within some seconds arrives together, so that a storm takes few writes. */
const TOLD_TOGETHER = { batchSize: 1_000, maxBatchingWindow: Duration.seconds(5) };

export interface EventDrivenFunctionProps extends Deployment {
  /** The function is called `<deployment>-<name>`. */
  readonly name: FunctionName;
  /** A folder with `index.mjs` that exports `handler`. */
  readonly code: Code;
  /** More environment variables. */
  readonly variables: Readonly<Record<string, string>>;
  /** The customer's keys of some secrets, by the names that the secrets have in the configuration. */
  readonly keys?: ReadonlyMap<string, IKey> | undefined;
  /** Alarms on, or off with the reason. There is no default. */
  readonly alarms: AlarmChoice;
  readonly network: Network;
}

/** A function with its rules, its queue, its role and its alarms. */
export class EventDrivenFunction extends Construct {
  readonly function: LambdaFunction;
  readonly work: WorkQueue;
  readonly role: FunctionRole;
  readonly triggers: TriggerRules;
  /** The secrets that it may read, by name or ARN as configured. */
  readonly secrets: readonly string[];

  constructor(scope: Construct, id: string, props: EventDrivenFunctionProps) {
    super(scope, id);
    const { name, config, table, bus, network } = props;
    const functionName = `${config.name}-${name}`;
    const { maxConcurrency, logRetentionDays, environment } = config.functions;
    const permissions = withKeys(this, FUNCTION_PERMISSIONS[name](this, props), props.keys);
    this.secrets = permissions.secrets ?? [];
    this.work = new WorkQueue(this, "Work", name);
    const logGroup = new LogGroup(this, "Log", { retention: logRetentionDays });
    const { isInVpc, load, everyMinutes } = FUNCTIONS[name];
    // The Vault of a cluster knows the functions by the ARNs of their roles.
    const roleName = config.cluster && functionName;
    const runsRunbooks = name === "run-runbook";
    this.role = new FunctionRole(this, "Role", {
      functionName,
      roleName,
      logGroup,
      permissions,
      isInVpc,
      // See `sendHintsTo` and `redriveFor`.
      queueCount:
        FUNCTIONS[name].hintsTo.length + (runsRunbooks ? 2 * functionsOf(config).length : 0),
      attachedCount: runsRunbooks ? passRolePolicies(config).length : 0,
    });
    this.function = new LambdaFunction(this, "Function", {
      functionName,
      code: props.code,
      handler: "index.handler",
      runtime: Runtime.NODEJS_26_X,
      architecture: Architecture.ARM_64,
      memorySize: memoryOf(name, config),
      timeout: Duration.seconds(timingsOf(name).functionTimeoutSeconds),
      ...(load === "snapshots" && { ephemeralStorageSize: Size.gibibytes(10) }),
      role: this.role,
      logGroup,
      ...(isInVpc && {
        vpc: network.vpc,
        vpcSubnets: network.subnets,
        securityGroups: [network.securityGroup],
      }),
      // Ticks go to the function's own queue. Lambda's loop detection would stop that after about 16 of them, but
      // every chain of ticks ends at the node's deadline.
      recursiveLoop: RecursiveLoop.ALLOW,
      environment: {
        [ENVIRONMENT.queueUrl]: this.work.queue.queueUrl,
        [ENVIRONMENT.bus]: bus.eventBusName,
        // Powertools writes it into every log line, and as the dimension of every metric.
        POWERTOOLS_SERVICE_NAME: functionName,
        [ENVIRONMENT.configFile]: CONFIG_FILE_NAME,
        [ENVIRONMENT.table]: table.tableName,
        ...props.variables,
        ...environment,
      },
    });
    // The rule's answer depends on the user's version of the CDK, which may know a newer Node.
    Validations.of(this.function).acknowledge({
      id: "AwsSolutions::AwsSolutions-L1",
      reason: "The code is built for this version of Node, and tested on it.",
    });
    this.function.addEventSource(
      new SqsEventSource(this.work.queue, {
        batchSize: TIMINGS.batchSize,
        ...(load === "batched" && TOLD_TOGETHER),
        reportBatchItemFailures: true,
        maxConcurrency: concurrencyOf(name, maxConcurrency),
      }),
    );
    this.work.queue.grantSendMessages(this.role);
    this.work.deadLetterQueue.grantSendMessages(this.role);
    this.triggers = new TriggerRules(this, name, bus, this.work);
    if (isInVpc && !everyMinutes) new KeepActiveRule(this, name, this.function);
    if ("off" in props.alarms) {
      Stack.of(this).addMetadata(`AlarmsOff-${name}`, props.alarms.because);
      return;
    }
    new FunctionAlarms(this, "Alarms", {
      name,
      config,
      deployment: config.name,
      ...props.alarms,
      work: this.work,
      function: this.function,
      serviceName: functionName,
    });
  }

  /** Lets the function have SQS move the dead letters of these functions back to their queues. */
  redriveFor(functions: ReadonlyMap<FunctionName, EventDrivenFunction>): void {
    const works = [...functions].map(([name, { work }]) => [name, work] as const);
    const arns = works.map(([name, { deadLetterQueue }]) => [name, deadLetterQueue.queueArn]);
    const text = Stack.of(this).toJsonString(Object.fromEntries(arns));
    this.function.addEnvironment(ENVIRONMENT.deadLetters, text);
    // SQS moves them in the name of whoever asks for it.
    const taking = [
      "StartMessageMoveTask",
      "ReceiveMessage",
      "DeleteMessage",
      "GetQueueAttributes",
      "GetQueueUrl",
      "ListDeadLetterSourceQueues",
    ];
    this.role.addToPrincipalPolicy(
      new PolicyStatement({
        actions: taking.map((action) => `sqs:${action}`),
        resources: works.map(([, { deadLetterQueue }]) => deadLetterQueue.queueArn),
      }),
    );
    this.role.addToPrincipalPolicy(
      new PolicyStatement({
        actions: ["sqs:SendMessage"],
        resources: works.map(([, { queue }]) => queue.queueArn),
      }),
    );
  }

  /** Lets the function send hints to flows. It needs their queues, so all functions have to be created first. */
  sendHintsTo(flows: Readonly<Partial<Record<FlowName, EventDrivenFunction>>>): void {
    const entries = Object.entries(flows);
    const urls = Object.fromEntries(entries.map(([flow, { work }]) => [flow, work.queue.queueUrl]));
    this.function.addEnvironment(ENVIRONMENT.hintQueues, Stack.of(this).toJsonString(urls));
    // It may send to its own queue already.
    const others = entries.filter(([, flow]) => flow !== this);
    const resources = others.map(([, { work }]) => work.queue.queueArn);
    if (resources.length === 0) return;
    this.role.addToPrincipalPolicy(
      new PolicyStatement({ actions: ["sqs:SendMessage"], resources }),
    );
  }
}

/** Adds decrypting the secrets that may be read, if they are under one of the keys. */
function withKeys(
  scope: Construct,
  permissions: Permissions,
  keys: EventDrivenFunctionProps["keys"],
): Permissions {
  const decrypting = [...(keys ?? [])]
    .filter(([secret]) => permissions.secrets?.includes(secret))
    .map(([secret, { keyArn }]) =>
      allow(["kms:Decrypt"], [keyArn], {
        conditions: keyUsedFor(scope, "secretsmanager", secretArn(scope, secret)),
      }),
    );
  return combine(permissions, ...decrypting);
}
