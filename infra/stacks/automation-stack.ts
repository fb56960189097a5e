import { CfnOutput, RemovalPolicy, Stack, type StackProps } from "aws-cdk-lib";
import {
  AttributeType,
  BillingMode,
  ProjectionType,
  Table,
  TableEncryption,
} from "aws-cdk-lib/aws-dynamodb";
import type { IVpc } from "aws-cdk-lib/aws-ec2";
import { Code } from "aws-cdk-lib/aws-lambda";
import { Topic } from "aws-cdk-lib/aws-sns";
import type { Construct } from "constructs";
import { type Config, functionsOf } from "../../lambdas/contracts/config/index.ts";
import type { RotateConfig } from "../../lambdas/contracts/config/rotation.ts";
import { FUNCTIONS, type FunctionName } from "../../lambdas/contracts/functions.ts";
import { ENVIRONMENT, SERVER_FLOWS } from "../../lambdas/contracts/names.ts";
import { TABLE } from "../../lambdas/contracts/table.ts";
import { type AlarmChoice, alarmTopic } from "../constructs/alarms.ts";
import { DeploymentDashboard } from "../constructs/dashboard.ts";
import { EventDrivenFunction } from "../constructs/event-driven-function.ts";
import { DroverBus, RunbookRule } from "../constructs/events.ts";
import { introductionPolicy } from "../constructs/instance-access.ts";
import { Network } from "../constructs/network.ts";
import { TokenRotation } from "../constructs/token-rotation.ts";
import type { Deployment } from "../permissions/statements.ts";
import { restartAgents, retireServer } from "../restart-agents/documents.ts";

interface AutomationStackProps extends StackProps {
  readonly config: Config;
  /** The folders `bundle` wrote the functions to. */
  readonly code: ReadonlyMap<FunctionName, string>;
  /** The network that Drover has made. @default the configured one */
  readonly vpc?: IVpc | undefined;
  readonly foundation?: Deployment["foundation"];
}

/** Drover itself: the table, the bus and the functions. */
export class AutomationStack extends Stack {
  readonly alarms: AlarmChoice;
  readonly #functions = new Map<FunctionName, EventDrivenFunction>();

  constructor(scope: Construct, id: string, props: AutomationStackProps) {
    super(scope, id, props);
    const { config } = props;
    this.alarms = alarmChoice(this, config);
    const network = new Network(this, "Network", config, props.vpc);
    const table = new NodeTable(this, "Nodes");
    const bus = new DroverBus(this, "Bus", config.name);
    this.#makeFunctions(props, network, table, bus);
    const functions = [...this.#functions.values()];
    const roles = functions.map(({ role }) => role.roleArn);
    for (const each of [bus, ...functions.map(({ work }) => work)]) {
      each.restrictTo(config.replay.principals, roles);
    }
    bus.restrictRunbooksTo(config.runbooks?.principals ?? []);
    if (config.runbooks) this.#makeRunbooks(config.runbooks);
    restartAgents(this, config);
    if (props.foundation) this.#makeServerFlows(config, props.foundation.serversName.serviceId);
    this.#output("TableName", table.tableName, ENVIRONMENT.table);
    this.#output("BusName", bus.eventBusName, ENVIRONMENT.bus);
    this.#output("SecurityGroupId", network.securityGroup.securityGroupId);
    if (config.introduction) {
      const policy = introductionPolicy(this, config.introduction, config);
      this.#output("IntroductionPolicyArn", policy.managedPolicyArn);
    }
    if (config.rotate) this.#makeRotation(config.rotate, config.name);
    new DeploymentDashboard(this, "Dashboard", {
      deployment: config.name,
      functions: this.#functions,
    });
  }

  /** The ARN of a function's role, for the policies of other stacks. */
  roleArnOf(name: FunctionName): string {
    return this.#function(name).role.roleArn;
  }

  #makeFunctions(
    { config, code, foundation }: AutomationStackProps,
    network: Network,
    table: NodeTable,
    bus: DroverBus,
  ): void {
    const { alarms } = this;
    for (const name of functionsOf(config)) {
      const folder = code.get(name);
      if (!folder) throw new Error(`${name} was not bundled`);
      const id = pascalCase(name);
      const made = new EventDrivenFunction(this, id, {
        name,
        config,
        code: Code.fromAsset(folder, { displayName: name }),
        alarms,
        bus,
        table,
        network,
        foundation,
      });
      this.#functions.set(name, made);
      const { queue, deadLetterQueue } = made.work;
      this.#output(`${id}QueueUrl`, queue.queueUrl);
      this.#output(`${id}DeadLetterQueueUrl`, deadLetterQueue.queueUrl);
      this.#output(`${id}DeadLetterQueueArn`, deadLetterQueue.queueArn);
      this.#output(`${id}RoleArn`, made.role.roleArn);
    }
    for (const [name, each] of this.#functions) {
      const deployed = FUNCTIONS[name].hintsTo.filter((flow) => this.#functions.has(flow));
      const flows = deployed.map((flow) => [flow, this.#function(flow)] as const);
      each.sendHintsTo(Object.fromEntries(flows));
    }
  }

  #makeServerFlows(config: Config, serviceId: string): void {
    retireServer(this, config);
    for (const flow of SERVER_FLOWS) {
      this.#function(flow).function.addEnvironment(ENVIRONMENT.serversService, serviceId);
    }
  }

  #makeRunbooks({ on }: NonNullable<Config["runbooks"]>): void {
    const runner = this.#function("run-runbook");
    for (const trigger of on) new RunbookRule(this, trigger, runner.work);
    runner.redriveFor(this.#functions);
  }

  #makeRotation(rotate: RotateConfig, deployment: string): void {
    const { function: fn, role } = this.#function("rotate-tokens");
    const others = [...this.#functions].filter(([name]) => name !== "rotate-tokens");
    const readersOf = (secret: string) =>
      others
        .filter(([, { secrets }]) => secrets.some((each) => namesSecret(each, secret)))
        .map(([, each]) => each.role);
    const props = { rotate, deployment, function: fn, role, readersOf };
    const { wrappedPolicy, secretKey, mirrorKey } = new TokenRotation(this, "Rotation", props);
    if (wrappedPolicy) this.#output("WrappedPolicyArn", wrappedPolicy.managedPolicyArn);
    if (secretKey) this.#output("RotatedSecretsKeyArn", secretKey.keyArn);
    if (mirrorKey) this.#output("RotatedParametersKeyArn", mirrorKey.keyArn);
  }

  #function(name: FunctionName): EventDrivenFunction {
    const made = this.#functions.get(name);
    if (made) return made;
    throw new Error(`${name} is not part of this deployment`);
  }

  #output(name: string, value: string, environmentVariable?: string): void {
    const description = environmentVariable && `The CLI reads it from ${environmentVariable}`;
    new CfnOutput(this, name, { value, description });
  }
}

/** `drain-client` → `DrainClient`, for the ids of constructs and outputs. */
function pascalCase(name: FunctionName): string {
  return name.replace(/(?:^|-)([a-z])/g, (_match, letter: string) => letter.toUpperCase());
}

function alarmChoice(scope: Construct, { name, alarms }: Config): AlarmChoice {
  if ("off" in alarms) return alarms;
  const topic =
    "emails" in alarms
      ? alarmTopic(scope, name, alarms.emails)
      : Topic.fromTopicArn(scope, "AlarmTopic", alarms.topicArn);
  return { topic, runbook: alarms.runbookUrl ?? "docs/runbook.md" };
}

/** The one table: records, their journal, and the operator's mode. It stays when the stack is deleted. */
class NodeTable extends Table {
  constructor(scope: Construct, id: string) {
    super(scope, id, {
      partitionKey: { name: TABLE.partitionKey, type: AttributeType.STRING },
      sortKey: { name: TABLE.sortKey, type: AttributeType.STRING },
      billingMode: BillingMode.PAY_PER_REQUEST,
      encryption: TableEncryption.AWS_MANAGED,
      pointInTimeRecoverySpecification: { pointInTimeRecoveryEnabled: true },
      timeToLiveAttribute: TABLE.expiresAt,
      deletionProtection: true,
      removalPolicy: RemovalPolicy.RETAIN,
    });
    this.addGlobalSecondaryIndex({
      indexName: TABLE.unfinishedIndex,
      partitionKey: { name: TABLE.unfinishedPartitionKey, type: AttributeType.STRING },
      sortKey: { name: TABLE.unfinishedSortKey, type: AttributeType.STRING },
      // With only the keys projected, a write that does not change them costs nothing here.
      projectionType: ProjectionType.KEYS_ONLY,
    });
    this.addGlobalSecondaryIndex({
      indexName: TABLE.overdueIndex,
      partitionKey: { name: TABLE.unfinishedPartitionKey, type: AttributeType.STRING },
      sortKey: { name: TABLE.overdueSortKey, type: AttributeType.STRING },
      // All that the sweep needs to send a tick again without reading the record.
      projectionType: ProjectionType.INCLUDE,
      nonKeyAttributes: [...TABLE.overdueAttributes],
    });
  }
}

/** Whether a configured name or ARN names a secret. An ARN may lack its hyphen and six characters at the end. */
function namesSecret(nameOrArn: string, secret: string): boolean {
  const tail = nameOrArn.startsWith("arn:") ? nameOrArn.split(":secret:")[1] : nameOrArn;
  return tail === secret || (tail !== nameOrArn && tail?.slice(0, -7) === secret);
}
