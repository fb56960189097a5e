import type { IncomingMessage, ServerResponse } from "node:http";
import { Readable } from "node:stream";
import {
  CreateTableCommand,
  type DynamoDBClient,
  waitUntilTableExists,
} from "@aws-sdk/client-dynamodb";
import dynalite from "dynalite";
import { TABLE } from "../../core/contracts/stored/table.ts";

/** Answers a request of DynamoDB's, whose body was read before. */
type DynamoDb = (request: IncomingMessage, body: string, response: ServerResponse) => void;

/** DynamoDB in memory: dynalite, which speaks the real protocol. */
export function createDynamoDb(): DynamoDb {
  const server = dynalite({ createTableMs: 0 });
  return ({ method, url, headers }, body, response) => {
    // dynalite throws when a client goes away in the middle, so it gets the body from memory.
    const request = Object.assign(Readable.from([Buffer.from(body)]), { method, url, headers });
    server.emit("request", request, response);
  };
}

/** Makes Drover's table as the CDK app would. */
export async function createNodeTable(client: DynamoDBClient, table: string): Promise<void> {
  const { partitionKey, sortKey, unfinishedPartitionKey, unfinishedSortKey, overdueSortKey } =
    TABLE;
  const names = [partitionKey, sortKey, unfinishedPartitionKey, unfinishedSortKey, overdueSortKey];
  await client.send(
    new CreateTableCommand({
      TableName: table,
      BillingMode: "PAY_PER_REQUEST",
      AttributeDefinitions: names.map((AttributeName) => ({ AttributeName, AttributeType: "S" })),
      KeySchema: keys(partitionKey, sortKey),
      GlobalSecondaryIndexes: [
        {
          IndexName: TABLE.unfinishedIndex,
          KeySchema: keys(unfinishedPartitionKey, unfinishedSortKey),
          Projection: { ProjectionType: "KEYS_ONLY" },
        },
        {
          IndexName: TABLE.overdueIndex,
          KeySchema: keys(unfinishedPartitionKey, overdueSortKey),
          Projection: {
            ProjectionType: "INCLUDE",
            NonKeyAttributes: [...TABLE.overdueAttributes],
          },
        },
      ],
    }),
  );
  await waitUntilTableExists({ client, maxWaitTime: 10, minDelay: 1 }, { TableName: table });
}

function keys(hash: string, range: string) {
  return [
    { AttributeName: hash, KeyType: "HASH" as const },
    { AttributeName: range, KeyType: "RANGE" as const },
  ];
}
