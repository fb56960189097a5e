import { type DynamoDBDocumentClient, GetCommand, PutCommand } from "@aws-sdk/lib-dynamodb";
import type { ProtectedServers } from "../../cluster/ports/servers.ts";
import { encode } from "../../contracts/stored/codec.ts";
import {
  SERVER_HEALTH_ITEM,
  SERVER_PROTECTION_ITEM,
  ServerHealth,
  ServerProtection,
} from "../../contracts/stored/server-health.ts";
import { fromStored, toStored } from "../../engine/stored.ts";
import { createSharedItems } from "./dynamodb.ts";
import { sdkCall } from "./sdk.ts";

/** Replaces the stored health of the servers. The last writer wins. */
export async function putServerHealth(
  client: DynamoDBDocumentClient,
  TableName: string,
  health: ServerHealth,
): Promise<void> {
  const Item = toStored({ ...encode(ServerHealth, health), ...SERVER_HEALTH_ITEM });
  await sdkCall("dynamodb", "dynamodb:PutItem", () =>
    client.send(new PutCommand({ TableName, Item })),
  );
}

/**
 * Undefined if Drover did not create the cluster, and before the first check. The result can be a minute old, or older in
 * an outage.
 */
export async function getServerHealth(
  client: DynamoDBDocumentClient,
  TableName: string,
): Promise<ServerHealth | undefined> {
  const { Item } = await sdkCall("dynamodb", "dynamodb:GetItem", () =>
    client.send(new GetCommand({ TableName, Key: SERVER_HEALTH_ITEM })),
  );
  return Item && fromStored(ServerHealth, Item);
}

/** The list of the servers that Drover protects, in one item. */
export function createProtectedServers(
  client: DynamoDBDocumentClient,
  table: string,
): ProtectedServers {
  const change = createSharedItems(client, table, ServerProtection, "the servers' protection");
  return {
    read: () => change(SERVER_PROTECTION_ITEM, (item) => ({ answer: item?.ids ?? [] })),
    update: (decide) =>
      change(SERVER_PROTECTION_ITEM, async (item) => {
        const content = await decide(item);
        return { answer: undefined, ...(content && { write: { content } }) };
      }),
  };
}
