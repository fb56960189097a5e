import type { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import {
  GetCommandInvocationCommand,
  paginateListCommandInvocations,
  type SSMClient,
} from "@aws-sdk/client-ssm";
import { listGroups } from "../../../core/clients/aws/auto-scaling.ts";
import { readStatus, sendCommand } from "../../../core/clients/aws/run-command.ts";
import { sdkCall } from "../../../core/clients/aws/sdk.ts";
import { type BatchScheduler, inBatches } from "../../../core/clients/cache.ts";
import type { CommandResult } from "../../../core/cluster/ports/aws.ts";
import type {
  ConsulAgents,
  PublishedRotation,
  Wrapped,
} from "../../../core/contracts/config/rotation.ts";
import { InstanceId, type NodeId } from "../../../core/contracts/ids.ts";
import { reloadDocument } from "../../../core/contracts/names.ts";
import { type Clock, PortError } from "../../../core/engine/ports/index.ts";
import type { AgentTokens } from "../kinds/consul-agent-tokens.ts";
import { partsOf, type Wrappings } from "../kinds/vault-secret-id.ts";
import type { Answer, Consumers, RotationPorts, Value } from "../ports.ts";
import type { MachineParameters } from "./mirrors.ts";

/** The clients through which consumers are reached. */
interface ConsumerClients {
  readonly reloads: Reloads;
  /** Undefined when no rotation names agents. */
  readonly agentTokens: AgentTokens | undefined;
  readonly parameters: MachineParameters;
  /** The response-wrapping client of a rotation's Vault, if the rotation has a Vault. */
  readonly wrappingsOf: (rotation: PublishedRotation) => Wrappings | undefined;
  readonly clock: Clock;
}

/** The consumers that a rotation's settings name. Wrappings come first: machines open them when they reload. */
export function createConsumersOf(clients: ConsumerClients): RotationPorts["consumersOf"] {
  const { reloads, agentTokens, wrappingsOf } = clients;
  return (rotation) => {
    const { name, reload } = rotation;
    const agents = "agents" in rotation ? rotation.agents : undefined;
    const wrapped = "wrapped" in rotation ? rotation.wrapped : undefined;
    const wrappings = wrapped && wrappingsOf(rotation);
    if (agents && !agentTokens)
      throw new Error(`${name}: agents: needs Consul, which is not configured`);
    if (wrapped && !wrappings)
      throw new Error(`${name}: wrapped: needs Vault, which is not configured`);
    const mount = "mount" in rotation ? rotation.mount : "";
    return [
      ...(wrapped && wrappings ? [wrappingConsumers(wrapped, mount, wrappings, clients)] : []),
      ...(reload ? [reloadConsumers(reload, reloads)] : []),
      ...(agents && agentTokens ? [agentTokenConsumers(agents, agentTokens, reloads)] : []),
    ];
  };
}

/** Systems Manager does not know a machine that has just started. */
const UNKNOWN = "Systems Manager does not know the machine";
const UNDELIVERED = "its SSM agent has not fetched the command";

function reloadConsumers(
  { groups, units, action }: NonNullable<PublishedRotation["reload"]>,
  reloads: Reloads,
): Consumers {
  const sendReload = async (id: NodeId): Promise<Answer> => {
    const commandId = await reloads.reload(id, units, action);
    return commandId ? { commandId } : { output: UNKNOWN };
  };
  return {
    name: "reload",
    what: `${units.join(", ")} ${action}`,
    members: (which) => reloads.members(groups, which),
    pace: action === "restart" ? "one-by-one" : "one-first",
    tell: sendReload,
    async look(id, before): Promise<Answer> {
      const { commandId } = before;
      if (!commandId) return sendReload(id);
      const found = await reloads.result(id, commandId);
      if (!found || found.status === "pending") return before;
      // The command never ran, perhaps because the SSM agent was restarting. Without a command id, it is sent again.
      if (found.status === "undeliverable") return { output: UNDELIVERED };
      return { commandId, result: found.status, output: found.output };
    },
  };
}

function agentTokenConsumers(
  agents: ConsulAgents,
  agentTokens: AgentTokens,
  reloads: Reloads,
): Consumers {
  const set = (id: NodeId, value: Value) => agentTokens.set(id, agents, value);
  return {
    name: "agents",
    pace: "batches",
    what: `consul's agent given its token (${agents.kinds.join(", ")})`,
    members: (which) => reloads.members(agents.groups, which),
    tell: set,
    look: (id, _before, value) => set(id, value),
  };
}

const UNOPENED = "the machine has not unwrapped its secret id";

/**
 * Consumers that each get the secret id in a response wrapping of their own. An opened wrapping means that the machine has the
 * secret id, or that somebody else opened it first. In the second case the machine fails to unwrap, and reports the failure
 * when its agents reload.
 * @param mount the mount path of the AppRole auth method that the secret id is for.
 */
function wrappingConsumers(
  { groups, path, ttlSeconds }: Wrapped,
  mount: string,
  wrappings: Wrappings,
  { parameters, reloads, clock }: ConsumerClients,
): Consumers {
  return {
    name: "wrapped",
    pace: "small-batches",
    what: `a wrapped secret id ready under ${path}`,
    members: (which) => reloads.members(groups, which),
    async tell(id, value): Promise<Answer> {
      const { roleId, secretId } = partsOf(value);
      const until = new Date(clock.now().getTime() + ttlSeconds * 1_000);
      const made = await wrappings.wrap({ role_id: roleId, secret_id: secretId }, ttlSeconds);
      const { token: wrappedSecretId, creationPath, accessor } = made;
      // The same fields as in the introduction of a new node.
      const text = JSON.stringify({ mount, roleId, wrappedSecretId, creationPath });
      await parameters.put(path, id, text);
      return { wrapping: { accessor, until }, output: UNOPENED };
    },
    async look(_id, before): Promise<Answer | undefined> {
      const { wrapping } = before;
      if (!wrapping) return undefined;
      if (await wrappings.isUnopened(wrapping.accessor)) return before;
      // Vault does not distinguish an expired wrapping from an opened one.
      return clock.now() < wrapping.until ? { result: "success" } : undefined;
    },
    forget: (id) => parameters.remove(path, id),
  };
}

type Reloads = ReturnType<typeof createReloads>;

interface ReloadsOptions {
  /** The deployment whose SSM document reloads the agents. */
  readonly deployment: string;
  /** When batched calls are sent. @default within 10 ms */
  readonly batchScheduler?: BatchScheduler;
}

/** SendCommand's limit on instance ids. */
const MAX_INSTANCES_PER_CALL = 50;

/**
 * Reloads agents on the instances of Auto Scaling groups through Systems Manager, so that they re-read a secret. One command
 * targets many instances. Methods throw a `PortError`.
 */
export function createReloads(
  { ssm, autoScaling }: { readonly ssm: SSMClient; readonly autoScaling: AutoScalingClient },
  { deployment, batchScheduler }: ReloadsOptions,
) {
  /** @returns the command id for each machine that Systems Manager knows. */
  async function send(
    ids: readonly NodeId[],
    actionAndUnits: string,
  ): Promise<Map<NodeId, string>> {
    if (ids.length === 0) return new Map();
    const [action = "", ...units] = actionAndUnits.split(" ");
    const commandId = await sendCommand(ssm, {
      DocumentName: reloadDocument(deployment),
      InstanceIds: [...ids],
      Parameters: { Units: [units.join(" ")], Action: [action] },
      Comment: `Drover has agents ${action}`,
    });
    if (commandId) return new Map(ids.map((id) => [id, commandId]));
    // A single unknown instance makes SendCommand reject the whole batch, so bisect to find it.
    if (ids.length === 1) return new Map();
    const half = Math.ceil(ids.length / 2);
    const first = await send(ids.slice(0, half), actionAndUnits);
    return new Map([...first, ...(await send(ids.slice(half), actionAndUnits))]);
  }

  const sendBatch = async (requests: readonly { id: NodeId; actionAndUnits: string }[]) => {
    const sent = new Map<string, Map<NodeId, string>>();
    for (const [actionAndUnits, each] of Map.groupBy(
      requests,
      ({ actionAndUnits }) => actionAndUnits,
    )) {
      const ids = each.map(({ id }) => id).filter((id) => InstanceId.safeParse(id).success);
      sent.set(actionAndUnits, await send([...new Set(ids)], actionAndUnits));
    }
    return requests.map(({ id, actionAndUnits }) => sent.get(actionAndUnits)?.get(id));
  };
  const sendBatched = inBatches(MAX_INSTANCES_PER_CALL, sendBatch, batchScheduler);

  const readAll = (commandIds: readonly string[]) => {
    const found = new Map([...new Set(commandIds)].map((id) => [id, readStatuses(ssm, id)]));
    return Promise.all(commandIds.map((id) => found.get(id)));
  };
  const statusesOf = inBatches(MAX_INSTANCES_PER_CALL, readAll, batchScheduler);

  return {
    /** The groups' instances in any lifecycle state except terminated. */
    members: (groups: readonly string[], which?: "booted") =>
      groupMembers(autoScaling, groups, which),
    /** @returns the id of the command; undefined when Systems Manager does not know the machine. */
    reload: (id: NodeId, units: readonly string[], action: "reload" | "restart") =>
      sendBatched({ id, actionAndUnits: [action, ...units].join(" ") }),
    /** The status of a command on a machine; undefined while Systems Manager does not list the invocation. */
    async result(id: NodeId, commandId: string): Promise<CommandResult | undefined> {
      const status = (await statusesOf(commandId))?.get(id);
      if (!status) return undefined;
      const hasFailed = status !== "pending" && status !== "success";
      return { status, output: hasFailed ? await readOutput(ssm, id, commandId) : "" };
    },
  };
}

type Statuses = ReadonlyMap<string | undefined, CommandResult["status"]>;

/** The status of a command on each of its machines. */
async function readStatuses(client: SSMClient, CommandId: string): Promise<Statuses> {
  return sdkCall("ssm", "ssm:ListCommandInvocations", async () => {
    const pages = await Array.fromAsync(paginateListCommandInvocations({ client }, { CommandId }));
    const found = pages.flatMap(({ CommandInvocations = [] }) => CommandInvocations);
    return new Map(found.map((each) => [each.InstanceId, readStatus(each)]));
  });
}

/** A rotation's record holds this output for every machine, and a DynamoDB item is limited to 400 KB. */
const OUTPUT_CHARACTERS = 200;
/** Matches the lines that infra/restart-agents/tell-agents.sh itself prints, as opposed to output of systemd or a unit. */
const SCRIPT_LINE = /^(?:== (?<unit>[\w@.:-]+ is [a-z-]+)|(?<end>systemctl ended with \d+))$/;

/**
 * Summarizes the state of the units after a command, such as `systemctl ended with 1; nomad is failed; command 1234`. All other
 * output stays in Systems Manager, since a unit may have logged the secret that it could not parse.
 */
async function readOutput(client: SSMClient, id: NodeId, CommandId: string): Promise<string> {
  const command = new GetCommandInvocationCommand({ CommandId, InstanceId: id });
  const { StandardOutputContent = "" } = await sdkCall("ssm", "ssm:GetCommandInvocation", () =>
    client.send(command),
  );
  const matches = StandardOutputContent.split("\n").map(
    (line) => SCRIPT_LINE.exec(line.trim())?.groups,
  );
  const states = matches.flatMap((groups) => groups?.unit ?? groups?.end ?? []).join("; ");
  return [states.slice(0, OUTPUT_CHARACTERS), `command ${CommandId}`].filter(Boolean).join("; ");
}

/** In every other lifecycle state (launching, terminating, standby) an instance is running and holds the secret it has read. */
const TERMINATED = /Terminated$/;

/**
 * The groups' current instances, except terminated ones.
 * @throws {PortError} `invalid` when a group does not exist: its machines would be skipped silently.
 */
async function groupMembers(
  client: AutoScalingClient,
  names: readonly string[],
  which?: "booted",
): Promise<InstanceId[]> {
  const groups = await listGroups(client, names);
  const known = new Set(groups.map(({ AutoScalingGroupName }) => AutoScalingGroupName));
  const missing = names.filter((name) => !known.has(name));
  if (missing.length > 0) {
    const text = `autoscaling:DescribeAutoScalingGroups: there is no group ${missing.join(", ")}`;
    throw new PortError("auto-scaling", "invalid", text);
  }
  const { launching = [], booted = [] } = Object.groupBy(
    groups
      .flatMap(({ Instances = [] }) => Instances)
      .filter(({ LifecycleState = "" }) => !TERMINATED.test(LifecycleState)),
    ({ LifecycleState = "" }) => (LifecycleState.includes("Pending") ? "launching" : "booted"),
  );
  return [...(which ? [] : launching), ...booted].map((each) => InstanceId.parse(each.InstanceId));
}
