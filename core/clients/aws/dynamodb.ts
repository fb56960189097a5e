import { randomUUID } from "node:crypto";
import type { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import {
  DynamoDBDocumentClient,
  GetCommand,
  PutCommand,
  type PutCommandInput,
  QueryCommand,
} from "@aws-sdk/lib-dynamodb";
import pRetry from "p-retry";
import * as z from "zod";
import { encode } from "../../contracts/stored/codec.ts";
import type { Raw } from "../../contracts/stored/formats.ts";
import { TABLE } from "../../contracts/stored/table.ts";
import { PortError, type Records } from "../../engine/ports/index.ts";
import { fromStored, replacing, toStored } from "../../engine/stored.ts";
import { isNamed, sdkCall, toPortError } from "./sdk.ts";

/** The client for all tables. It omits undefined fields from items. */
export function createDocumentClient(client: DynamoDBClient): DynamoDBDocumentClient {
  return DynamoDBDocumentClient.from(client, { marshallOptions: { removeUndefinedValues: true } });
}

const SYSTEM = "dynamodb";

interface RecordShape<Id, Stored> {
  readonly key: (id: Id) => ItemKey;
  readonly idOf: (record: Stored) => Id;
  /** The record as an item, its key included. */
  readonly toItem: (record: Stored) => Record<string, unknown>;
  readonly schema: z.ZodType<Stored>;
}

/** Versioned records in DynamoDB, read consistently. */
export function createVersionedRecords<Id, Stored extends { readonly version: number }>(
  client: DynamoDBDocumentClient,
  table: string,
  { key, idOf, toItem, schema }: RecordShape<Id, Stored>,
): Records<Id, Stored> {
  async function get(id: Id): Promise<Stored | undefined> {
    const command = new GetCommand({ TableName: table, Key: key(id), ConsistentRead: true });
    return sdkCall(SYSTEM, "dynamodb:GetItem", async () => {
      const { Item } = await client.send(command);
      return Item && fromStored(schema, Item);
    });
  }

  /** Compares the records as items, so that a missing field equals an undefined field. */
  const areEqual = (a: Stored, b: Stored) =>
    JSON.stringify(toItem(a)) === JSON.stringify(toItem(b));

  return {
    get,
    async put(record) {
      const stored = { ...record, version: record.version + 1 };
      const Item = toStored(toItem(stored), stored);
      const before = unchangedCondition("version", record.version || undefined);
      const command = new PutCommand({ TableName: table, Item, ...before });
      try {
        await client.send(command);
        return stored;
      } catch (cause) {
        if (!isConditionalCheckFailed(cause)) throw toPortError(SYSTEM, "dynamodb:PutItem", cause);
        // If the response to a write is lost, the SDK retries, and the retry fails on the version that the first attempt
        // wrote. So the write has succeeded if the stored record equals this one.
        const current = await get(idOf(record));
        return current && areEqual(current, stored) ? stored : undefined;
      }
    },
  };
}

/** The key of an item of the table. */
type ItemKey = Readonly<Record<(typeof TABLE)["partitionKey"] | (typeof TABLE)["sortKey"], string>>;

/** The result for the caller, and what to write. */
interface Change<Content, Answer> {
  readonly answer: Answer;
  /** @default the item stays as it is */
  readonly write?: {
    readonly content: Content;
    /** @default never */
    readonly expiresAt?: Date;
  };
}

/** Read-modify-write of an item. If another writer changed the item meanwhile, `decide` is called again. */
type ChangeItem<Content> = <Answer>(
  key: ItemKey,
  decide: (
    before: Content | undefined,
  ) => Change<Content, Answer> | Promise<Change<Content, Answer>>,
) => Promise<Answer>;

/** Every write sets a new random revision. A counter would restart after a deletion, and could match an old revision. */
const WithRevision = z.object({
  /** Missing if an operator has written the item by hand. */
  revision: z.string().optional(),
});

/**
 * Items that several functions change concurrently.
 * @param schema of an item's content, without its key, revision and expiry.
 * @param what the item's name in error messages.
 */
export function createSharedItems<Content extends object>(
  client: DynamoDBDocumentClient,
  table: string,
  schema: z.ZodType<Content, Raw>,
  what: string,
): ChangeItem<Content> {
  async function write(key: ItemKey, { content, expiresAt }: Write<Content>, revision?: string) {
    const Item = {
      ...toStored(encode(schema, content), content),
      ...key,
      revision: randomUUID(),
      ...(expiresAt && { [TABLE.expiresAt]: Math.ceil(expiresAt.getTime() / 1_000) }),
    };
    const command = new PutCommand({
      TableName: table,
      Item,
      ...unchangedCondition("revision", revision),
    });
    await client.send(command).catch((cause: unknown) => {
      throw isConditionalCheckFailed(cause)
        ? new LostRace(`dynamodb:PutItem: too many concurrent updates of ${what}`, cause)
        : toPortError(SYSTEM, "dynamodb:PutItem", cause);
    });
  }

  async function read(Key: ItemKey) {
    const command = new GetCommand({ TableName: table, Key, ConsistentRead: true });
    return sdkCall(SYSTEM, "dynamodb:GetItem", async () => {
      const { Item } = await client.send(command);
      return (
        Item && {
          content: fromStored(schema, Item),
          revision: fromStored(WithRevision, Item).revision,
        }
      );
    });
  }

  return (key, decide) =>
    retryOnLostRace(async () => {
      const before = await read(key);
      const { answer, write: after } = await decide(before?.content);
      if (after) {
        const content = replacing(before?.content, after.content);
        await write(key, { ...after, content }, before?.revision);
      }
      return answer;
    });
}

type Write<Content> = NonNullable<Change<Content, unknown>["write"]>;

/**
 * The condition that an item still has the value that was read.
 * @param attribute of the item that changes with every write.
 * @param value as it was read; undefined if the item did not exist or lacked the attribute.
 */
function unchangedCondition(
  attribute: string,
  value: string | number | undefined,
): Pick<
  PutCommandInput,
  "ConditionExpression" | "ExpressionAttributeNames" | "ExpressionAttributeValues"
> {
  if (value === undefined) {
    return {
      ConditionExpression: "attribute_not_exists(#attribute)",
      ExpressionAttributeNames: { "#attribute": attribute },
    };
  }
  return {
    ConditionExpression: "#attribute = :value",
    ExpressionAttributeNames: { "#attribute": attribute },
    ExpressionAttributeValues: { ":value": value },
  };
}

/** Optimistic retries are sufficient: every lost race means that another writer has finished. */
const MAX_RACE_RETRIES = 10;

/** A conditional write has failed, because another writer changed the item first. */
export class LostRace extends PortError {
  constructor(message: string, cause: unknown) {
    super("dynamodb", "throttled", message, { cause });
  }
}

export function isConditionalCheckFailed(error: unknown): boolean {
  return isNamed(error, "ConditionalCheckFailedException");
}

/** Retries `attempt`, with jitter, while it throws `LostRace`. */
export function retryOnLostRace<Value>(attempt: () => Promise<Value>): Promise<Value> {
  return pRetry(attempt, {
    retries: MAX_RACE_RETRIES,
    minTimeout: 20,
    factor: 1.5,
    randomize: true,
    shouldRetry: ({ error }) => error instanceof LostRace,
  });
}

/** All items of a partition, read consistently. */
export async function queryPartition(
  client: DynamoDBDocumentClient,
  table: string,
  partition: string,
): Promise<Record<string, unknown>[]> {
  const items: Record<string, unknown>[] = [];
  let from: Record<string, unknown> | undefined;
  do {
    const command = new QueryCommand({
      TableName: table,
      KeyConditionExpression: "#pk = :partition",
      ExpressionAttributeNames: { "#pk": TABLE.partitionKey },
      ExpressionAttributeValues: { ":partition": partition },
      ConsistentRead: true,
      ExclusiveStartKey: from,
    });
    const page = await sdkCall("dynamodb", "dynamodb:Query", () => client.send(command));
    items.push(...(page.Items ?? []));
    from = page.LastEvaluatedKey;
  } while (from);
  return items;
}
