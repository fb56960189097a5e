import { createHash } from "node:crypto";
import { oneLine } from "../../core/contracts/util/text.ts";
import type { Change } from "./change.ts";

/** Truncates an added or removed section, which is printed with all its defaults. `from` and `to` keep the whole value. */
const MAX_SECTION_LENGTH = 160;

/** The old and the new value of a field, for people and for programs. */
export function describeValues(
  path: string,
  old: unknown,
  wanted: unknown,
): Pick<Change, "edit" | "from" | "to"> {
  const [from, to] = [printable(path, old), printable(path, wanted)];
  const show = (value: unknown, other: unknown): string => {
    const isSection = other === undefined && typeof value === "object" && !Array.isArray(value);
    return oneLine(format(value), isSection ? MAX_SECTION_LENGTH : Number.POSITIVE_INFINITY);
  };
  return { edit: `${show(from, to)} → ${show(to, from)}`, from, to };
}

/** Only these maps can contain secrets. All other fields refer to secrets by name. */
const CONFIDENTIAL =
  /^(platform\.variables\.[^.]+|functions\.environment)\..*(secret|passw|token|key|credential|auth|webhook)/i;

/** Hides secrets, since plans end up in pipeline logs and in pull requests. */
function printable(path: string, value: unknown): unknown {
  if (value === undefined) return undefined;
  if (CONFIDENTIAL.test(path)) return "(hidden)";
  if (typeof value === "string") {
    const kind = path.endsWith(".setup.script")
      ? "script"
      : value.startsWith("-----BEGIN") && "PEM";
    return kind
      ? `(${kind} ${createHash("sha256").update(value).digest("hex").slice(0, 8)})`
      : value.replace(/(?<=:\/\/)[^/@\s]+@/g, "(hidden)@");
  }
  if (Array.isArray(value)) return value.map((each) => printable(path, each));
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).map(([key, inner]) => [key, printable(`${path}.${key}`, inner)]),
  );
}

function format(value: unknown): string {
  if (value === undefined) return "not set";
  if (Array.isArray(value)) return `[${value.map(format).join(", ")}]`;
  if (typeof value !== "object" || value === null) return String(value);
  return `{${Object.entries(value)
    .map(([key, inner]) => `${key}: ${format(inner)}`)
    .join(", ")}}`;
}
