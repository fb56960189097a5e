import * as z from "zod";
import { nearest } from "./nearest.ts";

/** The wording of the expected type in error messages, by zod's type name. */
const TYPES: Readonly<Record<string, string>> = {
  string: "text",
  number: "a number",
  int: "a whole number",
  boolean: "true or false",
  array: "a list",
  object: "a section with fields of its own",
  record: "a section with fields of its own",
};

/** Rewords zod's messages for the author of a file. The messages never quote a value, because it may be a secret. */
function rewordIssue(issue: z.core.$ZodRawIssue): string | undefined {
  if (issue.input === undefined && issue.code.startsWith("invalid")) return "is missing";
  switch (issue.code) {
    case "invalid_type": {
      const type = TYPES[issue.expected] ?? issue.expected;
      const key = issue.path?.at(-1);
      if (issue.input === null && typeof key === "string" && /section|list/.test(type)) {
        return `is empty: write "${key}: ${type === "a list" ? "[]" : "{}"}", or indent what belongs to it`;
      }
      if (
        issue.inst instanceof z.ZodObject &&
        typeof key === "string" &&
        typeof issue.input !== "object"
      ) {
        return `must be a section: ${howToWrite(key, issue.inst, issue.input)}`;
      }
      if (type === "a list")
        return "must be a list, even for one item: put it in [ ], or begin it with -";
      if (type === "text" && typeof issue.input !== "object")
        return "must be text: put it in quotes";
      const isQuoted =
        typeof issue.input === "string" &&
        /^([\d.]+|true|false)$/.test(issue.input) &&
        /number|true/.test(type);
      return `must be ${type}${isQuoted ? ", without quotes" : ""}`;
    }
    case "invalid_value":
      return `must be ${issue.values.map((value) => JSON.stringify(value)).join(" or ")}`;
    case "unrecognized_keys": {
      const known = issue.inst instanceof z.ZodObject ? Object.keys(issue.inst.shape) : [];
      const suggestions = issue.keys.slice(0, MAX_KEYS).flatMap((key) => nearest(key, known) ?? []);
      const hint =
        suggestions.length > 0 ? `did you mean ${suggestions.join(", ")}?` : "check the spelling";
      return `there is no field ${truncateList(
        issue.keys.map((key) => `"${shorten(key)}"`),
        MAX_KEYS,
      ).join(", ")}: ${hint}`;
    }
    case "invalid_key":
      return issue.issues[0]?.message;
    case "too_small":
      if (issue.origin === "string") return "is empty or too short";
      return `must ${issue.origin === "array" ? "have" : "be"} ${issue.minimum} or more`;
    case "too_big":
      return issue.origin === "string"
        ? `is too long: it may have at most ${issue.maximum} characters`
        : `must be ${issue.maximum} or less`;
    case "invalid_format":
      return issue.format === "datetime"
        ? "must be a time such as 2026-01-01T00:00:00Z"
        : undefined;
    default:
      return undefined;
  }
}
z.config({ customError: rewordIssue });

/** Suggests the correct syntax when the user wrote a scalar where a section belongs. */
function howToWrite(key: string, { shape }: z.ZodObject, value: unknown): string {
  const isOff = /^(false|no|off|none)$/i.test(String(value));
  const isOn = /^(true|yes|on)$/i.test(String(value));
  if ("enabled" in shape && (isOn || isOff)) return `write "${key}: {enabled: ${isOn}}"`;
  const fields = Object.keys(shape);
  const required = fields.filter((field) => !z.safeParse(shape[field], undefined).success);
  const shown = required.length > 0 || isOn ? required : fields.slice(0, 1);
  const example = `write "${key}: {${shown.map((field) => `${field}: …`).join(", ")}}"`;
  return isOff ? `remove the line, or ${example}` : example;
}

const MAX_KEYS = 5;
const MAX_ISSUES = 30;

function truncateList(items: readonly string[], limit: number): readonly string[] {
  return items.length > limit
    ? [...items.slice(0, limit), `and ${items.length - limit} more`]
    : items;
}

/** Truncates a word from user input to a length that a message can show. */
export function shorten(word: PropertyKey, limit = 130): string {
  const text = String(word);
  return text.length > limit ? `${text.slice(0, limit)}…` : text;
}

/** The issues of a zod error as `field: what is wrong`. */
export function describeIssues(error: z.ZodError, separator = "; "): string {
  // zod checks the length of any value that has one, such as a string that should be a list.
  const mistyped = new Set(
    error.issues.flatMap(({ code, path }) => (code === "invalid_type" ? path.join(".") : [])),
  );
  const issues = error.issues.filter(
    ({ code, path }) => !(code.startsWith("too_") && mistyped.has(path.join("."))),
  );
  const lines = issues.map(
    ({ path, message }) => `${path.map((key) => shorten(key)).join(".") || "(whole)"}: ${message}`,
  );
  return truncateList(lines, MAX_ISSUES).join(separator);
}
