import {
  type CommandInvocation,
  GetCommandInvocationCommand,
  type GetCommandInvocationCommandOutput,
  paginateDescribeInstanceInformation,
  paginateListCommandInvocations,
  SendCommandCommand,
  type SendCommandCommandInput,
  type SSMClient,
} from "@aws-sdk/client-ssm";
import * as z from "zod";
import type { CommandResult, Commands, SsmAgent } from "../../cluster/ports/aws.ts";
import type { Config } from "../../contracts/config/index.ts";
import { InstanceId, type NodeId } from "../../contracts/ids.ts";
import { restartDocument } from "../../contracts/names.ts";
import { addSeconds } from "../../contracts/util/time.ts";
import { type BatchScheduler, inBatches } from "../cache.ts";
import { isNamed, sdkCall, sdkCallOr } from "./sdk.ts";

const SYSTEM = "ssm";
/** The maximum page size of DescribeInstanceInformation. */
const MAX_MACHINES_PER_CALL = 50;
/** The delivery timeout of a command. It is short, since a running SSM agent fetches a command within seconds. */
const DELIVERY_SECONDS = 60;

/**
 * The Systems Manager client. Agent lookups are batched.
 * @param deployment the deployment's name, which determines the SSM document that restarts the agents.
 */
export function createCommands(
  client: SSMClient,
  deployment: string,
  batchScheduler?: BatchScheduler,
): Commands {
  const DocumentName = restartDocument(deployment);
  const readAgent = inBatches(
    MAX_MACHINES_PER_CALL,
    (ids: readonly InstanceId[]) => describeAgents(client, ids),
    batchScheduler,
  );
  return {
    async agent(id: NodeId) {
      // One invalid id would make the call fail for all the others.
      const machine = InstanceId.safeParse(id);
      return machine.success ? readAgent(machine.data) : undefined;
    },
    async restart(id, units) {
      if (!InstanceId.safeParse(id).success) return undefined;
      return sendCommand(client, {
        DocumentName,
        InstanceIds: [id],
        Parameters: { Units: [units.join(" ")] },
        Comment: `Drover restarts the agents of ${id}`,
      });
    },
    findRestart: (id, since) => findLatest(client, DocumentName, id, since),
    result(id, commandId) {
      const isUnknown = (error: unknown) => isNamed(error, "InvocationDoesNotExist");
      return sdkCallOr(SYSTEM, "ssm:GetCommandInvocation", isUnknown, undefined, async () => {
        const input = { CommandId: commandId, InstanceId: id };
        return readResult(await client.send(new GetCommandInvocationCommand(input)));
      });
    },
  };
}

/** Tells all instances of the configured groups to restart these units, and does not wait for the result. */
export async function restartGroups(
  client: SSMClient,
  { name, groups }: Config,
  units: string,
): Promise<void> {
  for (const group of groups.filter(({ site }) => !site)) {
    await sendCommand(client, {
      DocumentName: restartDocument(name),
      Targets: [{ Key: "tag:aws:autoscaling:groupName", Values: [group.name] }],
      Parameters: { Units: [units] },
      MaxConcurrency: "100%",
      // By default the first failure cancels the command for all others.
      MaxErrors: "100%",
      Comment: "Drover restarts the agents after a restore",
    });
  }
}

/** Runs an SSM document on machines. @returns the command's id; undefined if any target can't receive commands. */
export function sendCommand(
  client: SSMClient,
  input: Omit<SendCommandCommandInput, "TimeoutSeconds">,
): Promise<string | undefined> {
  const command = new SendCommandCommand({ ...input, TimeoutSeconds: DELIVERY_SECONDS });
  // Systems Manager does not know the machine, or the machine is in a state that accepts no commands.
  const isInvalid = (error: unknown) => isNamed(error, "InvalidInstanceId");
  return sdkCallOr(SYSTEM, "ssm:SendCommand", isInvalid, undefined, async () => {
    const { Command } = await client.send(command);
    return Command?.CommandId;
  });
}

/** An unknown state counts as a lost connection. */
const PingStatus = z.enum(["Online", "ConnectionLost", "Inactive"]).catch("ConnectionLost");

async function describeAgents(client: SSMClient, ids: readonly InstanceId[]) {
  const Filters = [{ Key: "InstanceIds", Values: [...new Set(ids)] }];
  return sdkCall(SYSTEM, "ssm:DescribeInstanceInformation", async () => {
    const found = new Map<string | undefined, SsmAgent>();
    const pages = paginateDescribeInstanceInformation(
      { client, pageSize: MAX_MACHINES_PER_CALL },
      { Filters },
    );
    for await (const { InstanceInformationList = [] } of pages) {
      for (const each of InstanceInformationList) {
        found.set(each.InstanceId, {
          pingStatus: PingStatus.parse(each.PingStatus),
          lastPingAt: each.LastPingDateTime ?? null,
          version: each.AgentVersion ?? null,
        });
      }
    }
    return ids.map((id) => found.get(id));
  });
}

/** The `InvokedAfter` filter may have a resolution of whole seconds. */
const PRECISION_SECONDS = 1;

async function findLatest(client: SSMClient, document: string, id: NodeId, since: Date) {
  const after = addSeconds(since, -PRECISION_SECONDS).toISOString().slice(0, 19);
  const Filters = [
    { key: "DocumentName" as const, value: document },
    { key: "InvokedAfter" as const, value: `${after}Z` },
  ];
  return sdkCall(SYSTEM, "ssm:ListCommandInvocations", async () => {
    // Not filtered by instance: that would leave out commands that no agent has fetched yet.
    const pages = await Array.fromAsync(paginateListCommandInvocations({ client }, { Filters }));
    const found = pages
      .flatMap(({ CommandInvocations = [] }) => CommandInvocations)
      .filter(({ InstanceId }) => InstanceId === id);
    const requestedAt = ({ RequestedDateTime }: CommandInvocation) =>
      Number(RequestedDateTime ?? 0);
    return found.sort((a, b) => requestedAt(b) - requestedAt(a))[0]?.CommandId;
  });
}

/** Keyed by `StatusDetails` without spaces, because `Status` is also `TimedOut` for a command that no agent fetched. */
const STATUSES: Readonly<Record<string, CommandResult["status"]>> = {
  Pending: "pending",
  InProgress: "pending",
  Delayed: "pending",
  Cancelling: "pending",
  Success: "success",
  TimedOut: "timed-out",
  ExecutionTimedOut: "timed-out",
  DeliveryTimedOut: "undeliverable",
  Undeliverable: "undeliverable",
  Terminated: "undeliverable",
};

/** The result of a command. An unknown status is a failure. */
export function readResult(invocation: GetCommandInvocationCommandOutput): CommandResult {
  const { StandardOutputContent, StandardErrorContent } = invocation;
  const written = [StandardOutputContent, StandardErrorContent].map((text) => text?.trim());
  return {
    status: readStatus(invocation),
    output: written.filter(Boolean).join("\n"),
  };
}

export function readStatus({ Status, StatusDetails }: CommandStatus): CommandResult["status"] {
  return STATUSES[(StatusDetails || Status || "").replaceAll(" ", "")] ?? "failed";
}

type CommandStatus = Pick<GetCommandInvocationCommandOutput, "Status" | "StatusDetails">;
