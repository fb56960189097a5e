import * as z from "zod";
import { isPlainObject } from "./formats.ts";

/** Each schema used so far, mapped to its compiled form from its second use on. */
const parsers = new WeakMap<z.ZodType, z.ZodType | undefined>();
/** The input side of each schema, which describes the stored or sent form. */
const inputs = new WeakMap<z.ZodType, z.ZodType>();

/**
 * A faster equivalent of a schema, for data that every pass reads and writes. The schema is compiled at its second use,
 * because compiling takes far longer than one parse, and some schemas are created for a single call.
 */
export function compiled<Schema extends z.ZodType>(schema: Schema): Schema {
  if (!parsers.get(schema))
    parsers.set(schema, parsers.has(schema) ? z.compile(schema) : undefined);
  return (parsers.get(schema) ?? schema) as Schema;
}

/**
 * Validates a value, and converts it to its stored or sent form: only the schema's fields, with times as strings. This
 * replaces `z.encode`, which zod does not compile, and is correct as long as `Instant` is the only codec.
 * @throws {z.ZodError} when the value does not fit the schema.
 */
export function encode<Schema extends z.ZodType>(
  schema: Schema,
  value: z.output<Schema>,
): z.input<Schema> {
  const input = inputs.getOrInsertComputed(schema, () => z.input(schema));
  return compiled(input).parse(withTimesAsText(value)) as z.input<Schema>;
}

function withTimesAsText(value: unknown): unknown {
  if (typeof value !== "object") return value;
  // An invalid date is left unchanged, so that the schema's error names its field.
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? value : value.toISOString();
  if (Array.isArray(value)) return value.map(withTimesAsText);
  if (!isPlainObject(value)) return value;
  const copy = { ...value };
  for (const name of Object.keys(copy)) {
    if (typeof copy[name] === "object") copy[name] = withTimesAsText(copy[name]);
  }
  return copy;
}
