import { isMap, isNode, isScalar, isSeq, LineCounter, parseDocument } from "yaml";
import { findTypographicCharacter } from "../util/text.ts";
import { parseYaml } from "../util/text-file.ts";
import { ConfigError } from "./index.ts";

/** Parses a file's text and validates it with `check`. @throws {ConfigError} with the line numbers of the errors. */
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
    throw new ConfigError(message + typographicCharacterHint(text), { cause });
  }
}

/** Appends the field's line number to each `path.of.field: problem` line of an error message. */
function withLines(message: string, text: string): string {
  const lineCounter = new LineCounter();
  const { contents } = parseDocument(text, { lineCounter, prettyErrors: false, uniqueKeys: false });
  return message.replace(/^ {2}(\S+): (.*)$/gm, (whole, path: string, problem: string) => {
    const unknownKey = /^there is no field "(.+?)"/.exec(problem)?.[1];
    const keys = [
      ...(path === "(whole)" ? [] : path.split(".")),
      ...(unknownKey ? [unknownKey] : []),
    ];
    const offset = offsetOf(contents, keys);
    return offset === undefined ? whole : `${whole} (line ${lineCounter.linePos(offset).line})`;
  });
}

/** The offset of the field, or, if the field is missing, of the innermost section around it. */
function offsetOf(node: unknown, [key, ...rest]: readonly string[]): number | undefined {
  const item: unknown = isSeq(node) ? node.items[Number(key)] : undefined;
  const pair = isMap(node)
    ? node.items.find((each) => isScalar(each.key) && String(each.key.value) === key)
    : undefined;
  const start = pair?.key ?? item;
  if (!isNode(start)) return undefined;
  return offsetOf(pair ? pair.value : item, rest) ?? start.range?.[0];
}

/**
 * An extra line for the error about an invalid file, naming the first typographic character outside comments. Empty if there
 * is none.
 */
export function typographicCharacterHint(text: string): string {
  for (const [index, line] of text.split("\n").entries()) {
    const code = line.replace(/(^|[ \t])#.*/, "");
    const what = findTypographicCharacter(code);
    if (what)
      return `\n  Line ${index + 1} has ${what}, probably pasted from a web page: type it again.`;
  }
  return "";
}
