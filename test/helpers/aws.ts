import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { EC2Client } from "@aws-sdk/client-ec2";
import { EventBridgeClient } from "@aws-sdk/client-eventbridge";
import { SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { SQSClient } from "@aws-sdk/client-sqs";
import { SSMClient } from "@aws-sdk/client-ssm";
import { onTestFinished } from "vitest";
import { createDocumentClient } from "../../core/clients/aws/dynamodb.ts";
import { AWS_CLIENT_OPTIONS, type OpenClient } from "../../core/clients/aws/sdk.ts";
import { GroupName, InstanceId, NodeId, NomadNodeId, TickId } from "../../core/contracts/ids.ts";
import type { NodeRecord } from "../../core/nodes/record.ts";
import { inProcessClients } from "../../local/aws/clients.ts";
import { createNodeTable } from "../../local/aws/dynamodb.ts";
import { startAwsFace } from "../../local/aws/http.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { MemoryTable } from "../../local/aws/table.ts";
import { type ModelClock, RealClock, VirtualClock } from "../../local/clock.ts";

/** The ids of instances, by number. */
export const instanceId = (n: number) => InstanceId.parse(`i-0${String(n).padStart(16, "0")}`);

/** How clients reach the model. */
export const WAYS = ["http", "in-process"] as const;

/** A model in virtual time, its face, and SDK clients on it, for one test. */
export async function startFaceWorld(way: (typeof WAYS)[number] = "http") {
  const clock = new VirtualClock();
  const model = new AwsModel({ clock });
  const face = await startAwsFace(model);
  onTestFinished(() => face.close());
  const options = { endpoint: face.endpoint, region: model.region };
  const open: OpenClient =
    way === "http"
      ? (Client) => new Client({ ...AWS_CLIENT_OPTIONS, ...options })
      : inProcessClients(model);
  return {
    clock,
    model,
    endpoint: face.endpoint,
    autoScaling: open(AutoScalingClient),
    dynamoDb: new DynamoDBClient({ ...AWS_CLIENT_OPTIONS, ...options }),
    ec2: open(EC2Client),
    eventBridge: open(EventBridgeClient),
    secrets: open(SecretsManagerClient),
    sqs: open(SQSClient),
    ssm: open(SSMClient),
  };
}

/** Drover's table in DynamoDB, and the one that scenarios use: both have to behave alike. */
export const TABLES = [
  ["memory", openMemoryTable],
  ["DynamoDB", openTable],
] as const;

async function openMemoryTable(clock: ModelClock = new RealClock()) {
  const model = new AwsModel({ clock });
  return { model, documents: new MemoryTable(model.faults).open(), table: "drover-test" };
}

/** Drover's table in DynamoDB's own protocol, until the test is finished. */
export async function openTable(clock: ModelClock = new RealClock()) {
  const model = new AwsModel({ clock });
  const face = await startAwsFace(model);
  onTestFinished(() => face.close());
  const client = new DynamoDBClient({ endpoint: face.endpoint, region: model.region });
  const table = "drover-test";
  await createNodeTable(client, table);
  return { model, client, documents: createDocumentClient(client), table };
}

/** Has the SDK repeat each write of an item: its answer gets lost the first time. */
export function loseAnswersOfPuts(client: DynamoDBClient): void {
  client.middlewareStack.add(
    (next, context) => async (args) => {
      const answer = await next(args);
      return context.commandName === "PutItemCommand" ? next(args) : answer;
    },
    { step: "finalizeRequest", priority: "low" },
  );
}

const START = new Date("2026-01-01T00:00:00.000Z");
/** So many seconds after virtual clocks start. */
export const at = (seconds: number) => new Date(START.getTime() + seconds * 1_000);

/** A record that was never stored. */
export function newRecord(nodeId: NodeId): NodeRecord {
  return {
    nodeId,
    flow: "drain-client",
    intents: [],
    deadlineAt: at(900),
    drainId: "drain-1",
    progress: {},
    version: 0,
    createdAt: START,
  };
}

/** A record with every field there is. */
export function fullRecord(nodeId: NodeId): NodeRecord {
  const group = GroupName.parse("nomad-clients");
  return {
    ...newRecord(nodeId),
    group,
    nomadNodeId: NomadNodeId.parse("4d2a1c58-6b7a-8b2e-f1c5-2f4e0e8d9a11"),
    consulNode: { name: nodeId, id: "7c1f5d0a-0000-4000-8000-000000000001" },
    intents: [
      {
        key: "terminate-hook/1",
        reason: "terminate-hook",
        eventId: "event-1",
        account: "111111111111",
        occurredAt: START,
        receivedAt: at(1),
        deadlineAt: at(900),
        hook: {
          group,
          name: "drain",
          token: "token-1",
          since: START,
          heartbeatAt: at(60),
          over: { at: at(90), by: "drover" },
          refusedSince: at(70),
        },
        announced: {
          nodeId: NodeId.parse("frankfurt-7"),
          address: "192.0.2.7",
          provider: "azure",
          lifeCycle: "hybrid",
          check: { tcp: "192.0.2.7:22" },
        },
      },
    ],
    heard: ["terminate-hook/0"],
    progress: {
      lifecycle: { state: "Pending:Wait", at: at(1) },
      nodeIndex: 42,
      join: {
        introduced: { at: at(1) },
        making: false,
        intercepted: "wrapping token is not valid",
        nomadReadyAt: at(30),
        consulAliveAt: at(31),
        smokeRun: "smoke/dispatch-1",
        smokePassedAt: at(40),
        verdict: { at: at(900), abandon: true, why: "no Nomad node", seen: ["kernel panic"] },
      },
      consulLeft: { at: at(950), alive: true },
      forgottenAt: at(960),
      cutShort: { at: at(70), why: "its hook ran out" },
      ineligibleAt: at(2),
      drain: { by: "drover", startedAt: at(3), forDeadlineAt: at(900) },
      emptyAt: at(80),
      gaveUp: { at: at(900), why: "tasks still ran" },
      neverJoined: false,
      remaining: ["alloc-1"],
      would: ["drain"],
    },
    lease: { owner: "me", until: at(40), tookOver: true },
    tick: { id: TickId.parse("tick-2"), replaced: TickId.parse("tick-1"), at: at(5) },
    waiting: { step: "really-empty", why: "2 left", detail: "web, db", since: at(4) },
    finished: { outcome: "drained", why: "it is empty", at: at(100) },
  };
}
