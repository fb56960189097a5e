import { isMap, isNode, isScalar, isSeq, LineCounter, parseDocument } from "yaml";
import { pastedIn } from "../util/text.ts";
import { parseYaml } from "../util/text-file.ts";
import { ConfigError } from "./index.ts";

/** Parses a file's text and has `check` judge it. @throws {ConfigError} that points to the lines of what is wrong. */
export function checkYaml<Value>(
  text: string,
  path: string,
  check: (written: unknown) => Value,
): Value {
  let written: unknown;
  try {
    written = parseYaml(text, path);
    if (written === null)
      throw new ConfigError(
        `${path} is empty: write a configuration, or delete it and run drover init`,
      );
    return check(written);
  } catch (cause) {
    if (!(cause instanceof ConfigError)) throw cause;
    const message = written ? withLines(cause.message, text) : cause.message;
    throw new ConfigError(message + pastedCharacter(text), { cause });
  }
}

/** Adds to each `path.of.field: what is wrong` in a message the line of the file in which that field stands. */
function withLines(message: string, text: string): string {
  const lineCounter = new LineCounter();
  const { contents } = parseDocument(text, { lineCounter, prettyErrors: false, uniqueKeys: false });
  return message.replace(/^ {2}(\S+): (.*)$/gm, (whole, path: string, wrong: string) => {
    const unknownKey = /^there is no field "(.+?)"/.exec(wrong)?.[1];
    const keys = [
      ...(path === "(whole)" ? [] : path.split(".")),
      ...(unknownKey ? [unknownKey] : []),
    ];
    const offset = offsetOf(contents, keys);
    return offset === undefined ? whole : `${whole} (line ${lineCounter.linePos(offset).line})`;
  });
}

/** Where the field begins, or else the innermost section around it. */
function offsetOf(node: unknown, [key, ...rest]: readonly string[]): number | undefined {
  const item: unknown = isSeq(node) ? node.items[Number(key)] : undefined;
  const pair = isMap(node)
    ? node.items.find((each) => isScalar(each.key) && String(each.key.value) === key)
    : undefined;
  const start = pair?.key ?? item;
  if (!isNode(start)) return undefined;
  return offsetOf(pair ? pair.value : item, rest) ?? start.range?.[0];
}

/** For a file that can't be used: a line that names the first such character outside comments; empty if it has none. */
export function pastedCharacter(text: string): string {
  for (const [index, line] of text.split("\n").entries()) {
    const code = line.replace(/(^|[ \t])#.*/, "");
    const what = pastedIn(code);
    if (what)
      return `\n  Line ${index + 1} has ${what}, as text from a web page does: type it again.`;
  }
  return "";
}
