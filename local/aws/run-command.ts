import {
  type CommandFilter,
  CreateActivationCommand,
  DeregisterManagedInstanceCommand,
  DescribeInstanceInformationCommand,
  GetCommandInvocationCommand,
  type InstanceInformationStringFilter as InstanceFilter,
  ListCommandInvocationsCommand,
  SendCommandCommand,
  type SendCommandCommandInput,
} from "@aws-sdk/client-ssm";
import { plusSeconds } from "../clock.ts";
import { Listeners } from "../listeners.ts";
import { type AwsContext, AwsError, arn } from "./context.ts";
import type { Ec2Model } from "./ec2/model.ts";
import { type Api, checkBounds, type Operation, operation, pageOf } from "./operations.ts";
import { parameterOperations } from "./parameter-store.ts";

/** A living agent has a command after this, and tells as soon how it went. */
const DELIVERY_SECONDS = 1;
/** Before that nobody knows of a command that was just sent. */
const KNOWN_AFTER_SECONDS = 1;
const TIMEOUT_SECONDS = 3_600;
/** For what runs on a machine that falls silent meanwhile: `executionTimeout`. */
const EXECUTION_SECONDS = 3_600;

/** Systems Manager's Run Command: commands, and what becomes of each on its machine. */
export class RunCommand {
  readonly #context: AwsContext;
  readonly #nodes: ManagedNodes;
  readonly takes: (instanceId: string) => boolean;
  readonly #invocations: Invocation[] = [];
  /** What machines do when they are told to. @default they do nothing, and all is well */
  execute: (invocation: Invocation) => Promise<Execution> | Execution = () => ({
    exitStatus: 0,
    output: "",
  });

  /** @param takes whether a command can be sent to a machine at all. */
  constructor(context: AwsContext, nodes: ManagedNodes, takes: (instanceId: string) => boolean) {
    this.#context = context;
    this.#nodes = nodes;
    this.takes = takes;
    nodes.onStart((id) => this.#deliverTo(id));
  }

  /**
   * Sends a command. A machine whose agent is dead fetches it when that is back, if it still may.
   * @returns the command's id.
   * @throws {AwsError} InvalidInstanceId for a machine that never was one of Systems Manager's, or ends.
   */
  send(input: SendCommandCommandInput): string {
    const { InstanceIds = [], DocumentName = "", Parameters = {} } = input;
    for (const id of InstanceIds) {
      if (this.takes(id)) continue;
      const text = `Instances [[${id}]] not in a valid state for account ${this.#context.account}`;
      throw new AwsError("InvalidInstanceId", text);
    }
    const { clock, ids } = this.#context;
    const commandId = ids.uuid();
    for (const instanceId of InstanceIds) {
      const invocation: Invocation = {
        commandId,
        instanceId,
        documentName: DocumentName,
        parameters: Parameters,
        requestedAt: clock.now(),
        status: "Pending",
        statusDetails: "Pending",
        output: "",
      };
      this.#invocations.unshift(invocation);
      this.#context.clock.in(input.TimeoutSeconds ?? TIMEOUT_SECONDS, () => {
        if (invocation.status === "Pending") this.#end(invocation, "TimedOut", "DeliveryTimedOut");
      });
    }
    this.#context.clock.in(DELIVERY_SECONDS, () =>
      InstanceIds.forEach((id) => void this.#deliverTo(id)),
    );
    return commandId;
  }

  /** The commands that are known by now, the latest first. */
  list(): Invocation[] {
    const now = this.#context.clock.now();
    return this.#invocations.filter(
      ({ requestedAt }) => plusSeconds(requestedAt, KNOWN_AFTER_SECONDS) <= now,
    );
  }

  #deliverTo(instanceId: string): void {
    for (const invocation of this.#invocations) {
      const isPending = invocation.instanceId === instanceId && invocation.status === "Pending";
      if (isPending && this.#nodes.lives(instanceId)) this.#deliver(invocation);
    }
  }

  #deliver(invocation: Invocation): void {
    this.#change(invocation, "InProgress", "InProgress");
    this.#context.clock.in(0, async () => {
      const { exitStatus, output, seconds = 2 } = await this.execute(invocation);
      this.#context.clock.in(seconds, () => {
        // What an agent does not tell nobody knows.
        if (!this.#nodes.lives(invocation.instanceId)) return;
        invocation.exitStatus = exitStatus;
        invocation.output = output;
        const status = exitStatus === 0 ? "Success" : "Failed";
        this.#end(invocation, status, status);
      });
    });
    this.#context.clock.in(EXECUTION_SECONDS, () =>
      this.#end(invocation, "TimedOut", "ExecutionTimedOut"),
    );
  }

  #end(invocation: Invocation, status: Invocation["status"], details: string): void {
    const hasEnded = invocation.status !== "Pending" && invocation.status !== "InProgress";
    if (!hasEnded) this.#change(invocation, status, details);
  }

  #change(invocation: Invocation, status: Invocation["status"], details: string): void {
    invocation.status = status;
    invocation.statusDetails = details;
    const { commandId, documentName, instanceId, requestedAt } = invocation;
    this.#context.announce({
      source: "aws.ssm",
      detailType: "EC2 Command Invocation Status-change Notification",
      resources: [arn(this.#context, "ec2", `instance/${instanceId}`)],
      detail: {
        "command-id": commandId,
        "document-name": documentName,
        "instance-id": instanceId,
        "requested-date-time": `${requestedAt.toISOString().slice(0, 19)}Z`,
        status,
      },
    });
  }
}

/** What a machine made of a command. */
export interface Execution {
  readonly exitStatus: number;
  readonly output: string;
  /** How long it took. @default 2 */
  readonly seconds?: number;
}

/** One command on one machine. */
export interface Invocation {
  readonly commandId: string;
  readonly instanceId: string;
  readonly documentName: string;
  readonly parameters: Readonly<Record<string, readonly string[]>>;
  readonly requestedAt: Date;
  status: "Pending" | "InProgress" | "Success" | "Failed" | "TimedOut";
  /** Says more than the status: `DeliveryTimedOut` is no `ExecutionTimedOut`. */
  statusDetails: string;
  /** Undefined until it has ended. */
  exitStatus?: number;
  output: string;
}

/** A machine with an SSM agent, as Systems Manager describes it. */
interface ManagedNode extends Partial<Registration> {
  /** `i-…`, or `mi-…` for a machine that is no EC2 instance. */
  readonly id: string;
  readonly pingStatus: "Online" | "ConnectionLost";
  readonly lastPingAt: Date;
  readonly agentVersion: string;
}

/** What Systems Manager knows of a machine outside EC2. */
interface Registration {
  readonly role: string;
  readonly address: string;
}

interface Agent {
  readonly agentVersion: string;
  /** When it was started last: its pings are counted from there. */
  readonly startedAt: Date;
  silentSince?: Date;
}

/** How often an agent says that it lives (`Ssm.HealthFrequencyMinutes` of amazon-ssm-agent). */
const PING_SECONDS = 300;

/** A silent agent counts as Online until a ping is missed. */
const MISSED_SECONDS = PING_SECONDS + 60;

/** The machines with an SSM agent. */
export class ManagedNodes {
  readonly #context: AwsContext;
  readonly #agents = new Map<string, Agent>();
  readonly #registrations = new Map<string, Registration>();
  /** The role and the end of each unused activation, by its id and code. */
  readonly #activations = new Map<string, { role: string; expiresAt: Date }>();
  readonly #starts = new Listeners<[id: string]>();
  /** Calls a listener when the agent of a machine starts. */
  readonly onStart = this.#starts.add;

  constructor(context: AwsContext) {
    this.#context = context;
  }

  /** The agent of a machine starts, for the first time or again. */
  startAgent(id: string, { version: agentVersion = "3.3.2299.0" } = {}): void {
    this.#agents.set(id, { agentVersion, startedAt: this.#context.clock.now() });
    this.#starts.tell(id);
  }

  /** Whether the agent works, whatever Systems Manager believes. */
  lives(id: string): boolean {
    const agent = this.#agents.get(id);
    return agent !== undefined && agent.silentSince === undefined;
  }

  /** The agent says no more; nobody is told. Does nothing where there is none. */
  stopAgent(id: string): void {
    const agent = this.#agents.get(id);
    if (agent) agent.silentSince ??= this.#context.clock.now();
  }

  /** A machine outside EC2 registers with a hybrid activation. @returns its id, `mi-…`. */
  activate(registration?: Registration): string {
    const id = `m${this.#context.ids.instanceId()}`;
    if (registration) this.#registrations.set(id, registration);
    this.startAgent(id);
    return id;
  }

  /** An activation for one machine. */
  createActivation(role: string, expiresAt: Date) {
    const { ids } = this.#context;
    const [ActivationId, ActivationCode] = [ids.uuid(), ids.uuid()];
    this.#activations.set(`${ActivationId} ${ActivationCode}`, { role, expiresAt });
    return { ActivationId, ActivationCode };
  }

  /** A machine uses an activation up. @returns its id. */
  register(activationId: string, code: string, address: string): string {
    const key = `${activationId} ${code}`;
    const found = this.#activations.get(key);
    if (!found || found.expiresAt < this.#context.clock.now()) {
      throw new AwsError("InvalidActivation", activationId);
    }
    this.#activations.delete(key);
    return this.activate({ role: found.role, address });
  }

  /** Systems Manager forgets a machine outside EC2. */
  deregister(id: string): void {
    if (!this.#agents.delete(id)) throw new AwsError("InvalidInstanceId", id);
  }

  find(id: string): ManagedNode | undefined {
    const agent = this.#agents.get(id);
    return agent && this.#describe(id, agent);
  }

  list(): ManagedNode[] {
    return [...this.#agents].map(([id, agent]) => this.#describe(id, agent));
  }

  #describe(id: string, { agentVersion, startedAt, silentSince }: Agent): ManagedNode {
    const now = this.#context.clock.now();
    const end = silentSince ?? now;
    const seconds = (end.getTime() - startedAt.getTime()) / 1_000;
    const lastPingAt = plusSeconds(startedAt, Math.floor(seconds / PING_SECONDS) * PING_SECONDS);
    const lost = now > plusSeconds(lastPingAt, MISSED_SECONDS);
    return {
      ...this.#registrations.get(id),
      id,
      agentVersion,
      lastPingAt,
      pingStatus: lost ? "ConnectionLost" : "Online",
    };
  }
}

const MACHINE_ID = /^(i-(\w{8}|\w{17})|mi-\w{17})$/;

/** The filters of DescribeInstanceInformation the model knows. */
const NODE_FILTERS: Record<string, (node: ManagedNode) => string> = {
  InstanceIds: ({ id }) => id,
  IamRole: ({ role = "" }) => role,
  PingStatus: ({ pingStatus }) => pingStatus,
};

/** Systems Manager, as far as Drover and its operators use it. */
export function ssmApi(
  model: Parameters<typeof parameterOperations>[0] & {
    readonly runCommand: RunCommand;
    readonly managedNodes: ManagedNodes;
    readonly ec2: Ec2Model;
  },
): Api {
  return {
    name: "ssm",
    operations: [
      ...parameterOperations(model),
      ...commandOperations(model.runCommand, model.ec2),
      operation(CreateActivationCommand, ({ IamRole, ExpirationDate = new Date(8e15) }) =>
        model.managedNodes.createActivation(IamRole, ExpirationDate),
      ),
      operation(DeregisterManagedInstanceCommand, ({ InstanceId }) => {
        model.managedNodes.deregister(InstanceId);
        return {};
      }),
      operation(DescribeInstanceInformationCommand, (input) => {
        const { Filters = [], MaxResults = 50, NextToken } = input;
        checkBounds("MaxResults", MaxResults, [5, 50]);
        const found = Filters.reduce(filterNodes, model.managedNodes.list());
        const { page, ...next } = pageOf(found, MaxResults, NextToken);
        return { InstanceInformationList: page.map(describeNode), ...next };
      }),
    ],
  };
}

function filterNodes(nodes: ManagedNode[], { Key = "", Values = [] }: InstanceFilter) {
  const value = NODE_FILTERS[Key];
  if (!value) throw new AwsError("InvalidFilterKey", "The specified key isn't valid.");
  checkBounds("Values", Values, [1, 100]);
  if (Key === "InstanceIds" && !Values.every((id) => MACHINE_ID.test(id))) {
    const text = "The specified filter value isn't valid.";
    throw new AwsError("InvalidInstanceInformationFilterValue", text);
  }
  return nodes.filter((node) => Values.includes(value(node)));
}

function describeNode({ id, pingStatus, lastPingAt, agentVersion, role, address }: ManagedNode) {
  return {
    InstanceId: id,
    PingStatus: pingStatus,
    LastPingDateTime: lastPingAt,
    AgentVersion: agentVersion,
    IamRole: role,
    IPAddress: address,
  };
}

/** How much of an output GetCommandInvocation gives: its beginning. */
const OUTPUT_CHARACTERS = 24_000;

/** The filters of ListCommandInvocations the model knows. */
const INVOCATION_FILTERS: Record<string, (invocation: Invocation, value: string) => boolean> = {
  InvokedAfter: ({ requestedAt }, value) => requestedAt >= new Date(value),
  DocumentName: ({ documentName }, value) => documentName === value,
};

/** The operations of Run Command. */
function commandOperations(runCommand: RunCommand, ec2: Ec2Model): readonly Operation[] {
  return [
    operation(SendCommandCommand, (input) => {
      const { Targets, TimeoutSeconds } = input;
      if (!Targets) checkBounds("InstanceIds", input.InstanceIds ?? [], [1, 50]);
      const InstanceIds =
        input.InstanceIds ??
        ec2
          .list()
          .filter(
            ({ id, tags }) =>
              runCommand.takes(id) &&
              Targets?.every(({ Key = "", Values }) =>
                Values?.includes(tags[Key.replace("tag:", "")] ?? ""),
              ),
          )
          .map(({ id }) => id);
      checkBounds("TimeoutSeconds", TimeoutSeconds, [30, 2_592_000]);
      checkBounds("Comment", input.Comment?.length, [0, 100]);
      return { Command: { CommandId: runCommand.send({ ...input, InstanceIds }) } };
    }),
    operation(GetCommandInvocationCommand, ({ CommandId, InstanceId }) => {
      const found = runCommand
        .list()
        .find((each) => each.commandId === CommandId && each.instanceId === InstanceId);
      if (!found) throw new AwsError("InvocationDoesNotExist", "");
      return {
        ...describeInvocation(found),
        ResponseCode: found.exitStatus ?? -1,
        StandardOutputContent: found.output.slice(0, OUTPUT_CHARACTERS),
        StandardErrorContent: "",
      };
    }),
    operation(ListCommandInvocationsCommand, (input) => {
      const { CommandId, InstanceId, Filters = [], MaxResults, NextToken } = input;
      const named = runCommand
        .list()
        .filter(({ commandId }) => !CommandId || commandId === CommandId)
        .filter(({ instanceId }) => !InstanceId || instanceId === InstanceId);
      const found = Filters.reduce(filterInvocations, named);
      const { page, ...next } = pageOf(found, MaxResults ?? 50, NextToken);
      const CommandInvocations = page.map((each) => ({
        ...describeInvocation(each),
        RequestedDateTime: each.requestedAt,
      }));
      return { CommandInvocations, ...next };
    }),
  ];
}

function filterInvocations(found: Invocation[], { key, value = "" }: CommandFilter) {
  const test = INVOCATION_FILTERS[key ?? ""];
  if (!test) throw new AwsError("InvalidFilterKey", "The specified key isn't valid.");
  return found.filter((each) => test(each, value));
}

function describeInvocation(invocation: Invocation) {
  return {
    CommandId: invocation.commandId,
    InstanceId: invocation.instanceId,
    DocumentName: invocation.documentName,
    Status: invocation.status,
    StatusDetails: invocation.statusDetails,
  };
}
