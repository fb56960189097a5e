import * as z from "zod";
import { isRaw } from "./formats.ts";

/** Each schema that was used, with its compiled form from its second use on. */
const parsers = new WeakMap<z.ZodType, z.ZodType | undefined>();
/** The side of each schema that is stored or sent. */
const inputs = new WeakMap<z.ZodType, z.ZodType>();

/**
 * The same schema, for what every pass reads and writes. It is compiled at its second use: compiling takes far longer
 * than parsing once, and some schemas are made for one call.
 */
export function compiled<Schema extends z.ZodType>(schema: Schema): Schema {
  if (!parsers.get(schema))
    parsers.set(schema, parsers.has(schema) ? z.compile(schema) : undefined);
  return (parsers.get(schema) ?? schema) as Schema;
}

/**
 * Checks a value, and turns it into what is stored or sent: only the schema's fields, with times as text. It stands in
 * for `z.encode`, which zod does not compile, as long as `Instant` is the only codec.
 * @throws {z.ZodError} when the value does not fit the schema.
 */
export function encode<Schema extends z.ZodType>(
  schema: Schema,
  value: z.output<Schema>,
): z.input<Schema> {
  const input = inputs.get(schema) ?? z.input(schema);
  inputs.set(schema, input);
  return compiled(input).parse(withTimesAsText(value)) as z.input<Schema>;
}

function withTimesAsText(value: unknown): unknown {
  if (typeof value !== "object") return value;
  // An invalid time stays as it is, so that the schema names its field.
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? value : value.toISOString();
  if (Array.isArray(value)) return value.map(withTimesAsText);
  if (!isRaw(value)) return value;
  const copy = { ...value };
  for (const name of Object.keys(copy)) {
    if (typeof copy[name] === "object") copy[name] = withTimesAsText(copy[name]);
  }
  return copy;
}
