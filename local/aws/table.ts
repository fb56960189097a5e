import {
  type BatchGetCommandInput,
  type BatchWriteCommandInput,
  DynamoDBDocumentClient,
  type PutCommandInput,
  type QueryCommandInput,
  type UpdateCommandInput,
} from "@aws-sdk/lib-dynamodb";
import { TABLE } from "../../core/contracts/stored/table.ts";
import { asSdkError } from "./clients.ts";
import { AwsError, type Faults } from "./context.ts";

type Item = Readonly<Record<string, unknown>>;
type Key = Record<string, unknown>;

/** The sort key of each index; its partition key is the same for all. */
const INDEXES: Readonly<Record<string, string>> = {
  [TABLE.unfinishedIndex]: TABLE.unfinishedSortKey,
  [TABLE.overdueIndex]: TABLE.overdueSortKey,
};

/** Drover's table in memory, as far as Drover's own clients use DynamoDB. */
export class MemoryTable {
  readonly #faults: Faults | undefined;
  readonly #partitions = new Map<unknown, Map<unknown, Item>>();
  /** The items that are in the indexes. */
  readonly #indexed = new Map<string, Item>();

  constructor(faults?: Faults) {
    this.#faults = faults;
  }

  /** A client of the SDK that has this table alone. */
  readonly open = (): DynamoDBDocumentClient => {
    const send = async (command: { readonly input: unknown }) => {
      try {
        return this.#call(command.constructor.name, command.input as never);
      } catch (error) {
        throw error instanceof AwsError ? asSdkError(error) : error;
      }
    };
    return Object.assign(Object.create(DynamoDBDocumentClient.prototype), { send });
  };

  /** The items with a partition key, by their sort keys. */
  partition(key: string): readonly Item[] {
    return this.#sorted(this.#partitions.get(key)?.values() ?? [], TABLE.sortKey);
  }

  /** All items, in the order in which they were first written. */
  items(): readonly Item[] {
    return [...this.#partitions.values()].flatMap((items) => [...items.values()]);
  }

  get(key: Key): Item | undefined {
    return this.#partitions.get(key[TABLE.partitionKey])?.get(key[TABLE.sortKey]);
  }

  put(item: Item): void {
    const stored = copyOf(item) as Item;
    const { [TABLE.partitionKey]: partition, [TABLE.sortKey]: sort } = stored;
    this.#partitions.getOrInsert(partition, new Map()).set(sort, stored);
    const name = JSON.stringify([partition, sort]);
    if (stored[TABLE.unfinishedPartitionKey] === undefined) this.#indexed.delete(name);
    else this.#indexed.set(name, stored);
  }

  /** Deletes the items whose time to live has ended, which DynamoDB does within days. */
  expire(now: Date): void {
    for (const [partition, items] of this.#partitions) {
      for (const [sort, { expiresAt }] of items) {
        if (!(Number(expiresAt) * 1_000 < now.getTime())) continue;
        items.delete(sort);
        this.#indexed.delete(JSON.stringify([partition, sort]));
      }
      if (items.size === 0) this.#partitions.delete(partition);
    }
  }

  /** The commands of the SDK, each with its IAM action. */
  readonly #commands: Readonly<Record<string, readonly [string, (input: never) => unknown]>> = {
    GetCommand: ["GetItem", ({ Key }: { Key: Key }) => ({ Item: this.get(Key) })],
    PutCommand: ["PutItem", (input) => this.#putIf(input)],
    UpdateCommand: ["UpdateItem", (input) => this.#update(input)],
    QueryCommand: ["Query", (input) => this.#query(input)],
    BatchGetCommand: ["BatchGetItem", (input) => this.#getAll(input)],
    BatchWriteCommand: ["BatchWriteItem", (input) => this.#putAll(input)],
  };

  #call(command: string, input: never): unknown {
    const [action, run] = this.#commands[command] ?? [];
    if (!run) throw new AwsError("UnknownOperationException", `The model has no ${command}.`);
    this.#faults?.check(`dynamodb:${action}`);
    return run(input);
  }

  #putIf({ Item = {}, ...condition }: PutCommandInput) {
    expectCondition(condition, this.get(Item));
    this.put(Item);
    return {};
  }

  /** Sets one attribute, to a value or to a sum. */
  #update({ Key = {}, UpdateExpression = "", ...input }: UpdateCommandInput) {
    const before = this.get(Key);
    expectCondition(input, before);
    const [, name = "", ...terms] =
      /^SET (\S+) = (\S+)(?: \+ (\S+))?$/.exec(UpdateExpression) ?? [];
    if (!name) throw new AwsError("ValidationException", `The model can't ${UpdateExpression}`);
    const values = terms.filter(Boolean).map((term) => Number(operandOf(term, input, before)));
    this.put({ ...before, ...Key, [name]: values.reduce((a, b) => a + b) });
    return { Attributes: before && { [name]: before[name] } };
  }

  #query({
    IndexName,
    KeyConditionExpression,
    Limit,
    ExclusiveStartKey,
    ...input
  }: QueryCommandInput) {
    const items = IndexName ? this.#indexed.values() : this.#ofPartition(input);
    const sorted = this.#sorted(items, IndexName ? INDEXES[IndexName] : TABLE.sortKey);
    const found = sorted.filter((item) => fulfils(KeyConditionExpression, input, item));
    const last = found.findIndex((item) => ExclusiveStartKey && isAt(item, ExclusiveStartKey));
    const rest = found.slice(last + 1);
    const Items = rest.slice(0, Limit);
    return { Items, LastEvaluatedKey: Items.length < rest.length ? Items.at(-1) : undefined };
  }

  /** Only one partition can be meant, and one of the values names it. */
  #ofPartition({ ExpressionAttributeValues = {} }: Expressions): Iterable<Item> {
    const names = Object.values(ExpressionAttributeValues);
    return names.flatMap((name) => [...(this.#partitions.get(name)?.values() ?? [])]);
  }

  #getAll({ RequestItems = {} }: BatchGetCommandInput) {
    const Responses = Object.entries(RequestItems).map(([table, { Keys = [] }]) => {
      if (Keys.length > 100) throw new AwsError("ValidationException", "Too many items requested");
      return [table, Keys.flatMap((key) => this.get(key) ?? [])];
    });
    return { Responses: Object.fromEntries(Responses) };
  }

  #putAll({ RequestItems = {} }: BatchWriteCommandInput) {
    const requests = Object.values(RequestItems).flat();
    if (requests.length > 25) throw new AwsError("ValidationException", "Too many items to write");
    for (const { PutRequest } of requests) this.put(PutRequest?.Item ?? {});
    return {};
  }

  #sorted(items: Iterable<Item>, key: string = TABLE.sortKey): Item[] {
    return [...items].sort((a, b) => (String(a[key]) < String(b[key]) ? -1 : 1));
  }
}

function isAt(item: Item, key: Key): boolean {
  return [TABLE.partitionKey, TABLE.sortKey].every((name) => item[name] === key[name]);
}

/** A copy that nobody can change, without the fields that are undefined. */
function copyOf(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return Object.freeze(value.map(copyOf));
  const copy: Record<string, unknown> = {};
  for (const name of Object.keys(value)) {
    const field = (value as Item)[name];
    if (field !== undefined) copy[name] = copyOf(field);
  }
  return Object.freeze(copy);
}

type Expressions = Pick<
  PutCommandInput,
  "ConditionExpression" | "ExpressionAttributeNames" | "ExpressionAttributeValues"
>;

/** @throws {AwsError} ConditionalCheckFailedException. */
function expectCondition(input: Expressions, item: Item | undefined): void {
  if (fulfils(input.ConditionExpression, input, item)) return;
  throw new AwsError("ConditionalCheckFailedException", "The conditional request failed");
}

const COMPARE: Readonly<Record<string, (a: never, b: never) => boolean>> = {
  "=": (a, b) => a === b,
  "<": (a, b) => a < b,
  "<=": (a, b) => a <= b,
  ">": (a, b) => a > b,
  ">=": (a, b) => a >= b,
};

/** Whether an item is as an expression of comparisons says: no parentheses, and `attribute_not_exists` alone. */
function fulfils(expression = "", input: Expressions, item: Item | undefined): boolean {
  if (!expression) return true;
  const compared = expression.replace(/(\S+) between (\S+) and (\S+)/i, "$1 >= $2 and $1 <= $3");
  return compared.split(/ or /i).some((part) =>
    part.split(/ and /i).every((term) => {
      const absent = /^attribute_not_exists\((\S+)\)$/.exec(term)?.[1];
      if (absent) return operandOf(absent, input, item) === undefined;
      const [left = "", operator = "", right = ""] = term.split(" ");
      const compare = COMPARE[operator];
      if (!compare) throw new AwsError("ValidationException", `The model can't read ${term}`);
      const values = [operandOf(left, input, item), operandOf(right, input, item)];
      return !values.includes(undefined) && compare(values[0] as never, values[1] as never);
    }),
  );
}

function operandOf(operand: string, input: Expressions, item: Item | undefined): unknown {
  if (operand.startsWith(":")) return input.ExpressionAttributeValues?.[operand];
  return item?.[input.ExpressionAttributeNames?.[operand] ?? operand];
}
