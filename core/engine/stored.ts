import { AsyncLocalStorage } from "node:async_hooks";
import * as z from "zod";
import { compiled } from "../contracts/stored/codec.ts";
import { FORMAT, isPlainObject, migrateItem, type Raw } from "../contracts/stored/formats.ts";
import { TABLE } from "../contracts/stored/table.ts";
import { describeIssues } from "../contracts/util/issues.ts";
import { PortError } from "./ports/index.ts";

/**
 * Parses a table item in any released format. Fields that the schema does not know stay attached to their object under a
 * symbol, and `toStored` writes them back.
 * @throws {UnreadableItem}
 */
export function fromStored<Content>(schema: z.ZodType<Content>, item: Raw): Content {
  const migrated = migrateItem(item);
  try {
    return attachUnknown(
      compiled(schema).parse(migrated),
      migrated,
      RECOMPUTED_ATTRIBUTES,
    ) as Content;
  } catch (cause) {
    if (!(cause instanceof z.ZodError)) throw cause;
    const error = new UnreadableItem(item, cause);
    listeners.getStore()?.(error);
    throw error;
  }
}

/** Reads several items, and leaves out those that can't be read. */
export function allReadable<Content>(schema: z.ZodType<Content>, items: readonly Raw[]): Content[] {
  return items.flatMap((item) => {
    try {
      return [fromStored(schema, item)];
    } catch (error) {
      return ifUnreadable([])(error);
    }
  });
}

/** The item to write: `encoded`, with the format and with the unknown fields that were attached to `content`. */
export function toStored(encoded: Raw, content?: unknown): Raw {
  return { ...(restoreUnknown(encoded, content) as Raw), [TABLE.format]: FORMAT };
}

/** Carries the unknown top-level fields of `before` over to `content`, which was rebuilt to replace it. */
export function replacing<Content extends object>(before: unknown, content: Content): Content {
  const unknown = unknownOf(before);
  return unknown ? { ...content, [UNKNOWN]: unknown } : content;
}

/** An item that does not match its schema. Never treat this error as "no such item", and never overwrite the item. */
export class UnreadableItem extends PortError {
  constructor(item: Raw, cause: z.ZodError) {
    const { [TABLE.partitionKey]: partition, [TABLE.sortKey]: sort, [TABLE.format]: format } = item;
    const newer = Number(format) > FORMAT ? ` (a newer Drover wrote it, in format ${format})` : "";
    const text = `the item ${partition} / ${sort} can't be read${newer}: ${describeIssues(cause)}`;
    super("dynamodb", "invalid", text, { cause });
  }
}

/** A `catch` handler that returns `instead` for an unreadable item, and rethrows other errors. */
export function ifUnreadable<const Instead>(instead: Instead): (error: unknown) => Instead {
  return (error) => {
    if (error instanceof UnreadableItem) return instead;
    throw error;
  };
}

type Listener = (error: UnreadableItem) => void;
const listeners = new AsyncLocalStorage<Listener>();

/** Runs `work` and reports every unreadable item, even where the reader skips the item. */
export function reportingUnreadable<Result>(report: Listener, work: () => Result): Result {
  return listeners.run(report, work);
}

/**
 * The key for unknown fields: a spread copies a symbol, while schemas and JSON ignore it. Loose schemas would also keep
 * unknown fields, but would store anything else that an object carries at run time, such as a credential.
 */
const UNKNOWN = Symbol("unknown fields");

/** Attributes that each write recomputes. A stale value would keep a finished record in an index, or expire a new record. */
const RECOMPUTED_ATTRIBUTES: readonly string[] = [
  TABLE.partitionKey,
  TABLE.sortKey,
  TABLE.format,
  TABLE.expiresAt,
  TABLE.unfinishedPartitionKey,
  TABLE.overdueSortKey,
  "revision",
];

function unknownOf(content: unknown): Raw | undefined {
  return (content as { readonly [UNKNOWN]?: Raw } | undefined)?.[UNKNOWN];
}

function attachUnknown(parsed: unknown, raw: unknown, except: readonly string[] = []): unknown {
  const content = mapWith(parsed, raw, attachUnknown);
  if (!isPlainObject(content) || !isPlainObject(raw)) return content;
  const names = Object.keys(raw).filter((name) => !(name in content || except.includes(name)));
  if (names.length === 0) return content;
  return { ...content, [UNKNOWN]: Object.fromEntries(names.map((name) => [name, raw[name]])) };
}

function restoreUnknown(encoded: unknown, content: unknown): unknown {
  const item = mapWith(encoded, content, restoreUnknown);
  const unknown = unknownOf(content);
  return unknown && isPlainObject(item) ? { ...unknown, ...item } : item;
}

/** Maps the entries of a list or an object, each together with its counterpart in `other`. It copies only what changes. */
function mapWith(
  value: unknown,
  other: unknown,
  map: (entry: unknown, counterpart: unknown) => unknown,
): unknown {
  if (typeof value !== "object") return value;
  if (Array.isArray(value) && Array.isArray(other)) {
    const entries = value.map((entry, index) => map(entry, other[index]));
    return entries.some((entry, index) => entry !== value[index]) ? entries : value;
  }
  if (!isPlainObject(value) || !isPlainObject(other)) return value;
  let mapped = value;
  for (const name of Object.keys(value)) {
    if (typeof value[name] !== "object") continue;
    const entry = map(value[name], other[name]);
    if (entry !== value[name]) mapped = { ...mapped, [name]: entry };
  }
  return mapped;
}
