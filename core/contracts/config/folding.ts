import { parseDocument, type Scalar, visit } from "yaml";
import type { Config } from "./index.ts";
import { stringsIn } from "./strings.ts";

/**
 * The scripts and certificates whose lines YAML has joined, as lines of `field: problem`. Such a script can succeed and do nothing.
 * @param text the file that `config` was read from.
 */
export function foldedFields(config: Config, text: string): string[] {
  // Scalars are matched by value, since an alias or a merge key can bring one from anywhere in the file.
  const folded = new Set<unknown>();
  visit(parseDocument(text, { prettyErrors: false, uniqueKeys: false }), {
    Scalar(_key, scalar): void {
      if (hasJoinedLines(scalar, text)) folded.add(scalar.value);
    },
  });
  return stringsIn(config)
    .filter(({ field, value }) => /\.(script|ca)$/.test(field) && folded.has(value))
    .map(
      ({ field }) => `${field}: YAML has joined its lines: write it as a block that begins with |`,
    );
}

function hasJoinedLines({ type, value, range }: Scalar, text: string): boolean {
  if (!range || type === "BLOCK_LITERAL") return false;
  const source = text.slice(range[0], range[1]);
  // The first line of a block is its header.
  if (type === "BLOCK_FOLDED") return countLines(source) - 1 > countLines(String(value));
  // A program that writes line ends as \n wraps the string wherever it likes.
  if (type === "QUOTE_DOUBLE" && /^.*\\n/.test(source)) return false;
  return /\S[ \t]*\n[ \t]*\S/.test(source.replace(/["']$/, ""));
}

/** Blank lines do not count. */
function countLines(text: string): number {
  return text.split("\n").filter((line) => line.trim()).length;
}
