import { isUtf8 } from "node:buffer";
import { closeSync, openSync, readSync } from "node:fs";
import { CST, isScalar, Lexer, LineCounter, parseDocument, visit } from "yaml";
import { ConfigError } from "../config/index.ts";
import { shorten } from "./issues.ts";

/** The limits on an input file. docs/reference/configuration.md documents them. */
const FILE_LIMITS = { bytes: 256 * 1_024, depth: 32, values: 10_000 } as const;

/**
 * Reads a text file as editors and shells save it: UTF-8 or UTF-16, with any line ends.
 * @param path `-` is standard input.
 * @throws {ConfigError} when it can't be read, is too large, or is no text.
 */
export function readTextFile(
  path: string,
  decode = decodeText,
  maxBytes: number = FILE_LIMITS.bytes,
): string {
  const bytes = Buffer.alloc(maxBytes + 1);
  let length = 0;
  let file = 0;
  try {
    if (path !== "-") file = openSync(path, "r");
    // Reads up to the limit instead of checking the file's size, because a pipe has no size and may never end.
    for (let read = 1; read > 0 && length < bytes.length; length += read) {
      read = readBlocking(file, bytes.subarray(length));
    }
  } catch (cause) {
    throw new ConfigError(
      `can't read ${nameOf(path)}: check the path (${(cause as Error).message})`,
      { cause },
    );
  } finally {
    if (file !== 0) closeSync(file);
  }
  if (length > maxBytes) {
    throw new ConfigError(`${nameOf(path)} is larger than ${maxBytes / 1_024} KB`);
  }
  return decode(bytes.subarray(0, length), nameOf(path));
}

/** Once Node has accessed standard input, it is non-blocking, so reading a pipe that is still empty fails with EAGAIN. */
function readBlocking(file: number, into: Uint8Array): number {
  for (;;) {
    try {
      return readSync(file, into);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EAGAIN") throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
    }
  }
}

/** A file's name in messages. */
export function nameOf(path: string): string {
  return path === "-" ? "standard input" : path;
}

/** The text in a file's bytes, without a byte order mark and with `\n` as its line end. @throws {ConfigError} */
export function decodeText(bytes: Uint8Array, name: string): string {
  const text = new TextDecoder(encodingOf(bytes)).decode(bytes);
  if (text.includes("\0")) throw new ConfigError(`${name} is not a text file: save it as UTF-8`);
  return text.replace(/\r\n?/g, "\n");
}

/**
 * Like `decodeText`, for a file in which every character counts. It guesses no code page, and converts CRLF only if all lines end so.
 * @throws {ConfigError}
 */
export function decodeStrictly(bytes: Uint8Array, name: string): string {
  const encoding = encodingOf(bytes);
  if (encoding === "windows-1252")
    throw new ConfigError(`${name} has an unknown encoding: save it as UTF-8`);
  const text = new TextDecoder(encoding).decode(bytes);
  return /(?<!\r)\n/.test(text) ? text : text.replaceAll("\r\n", "\n");
}

/** Detects the encoding from the byte order mark, or else from the position of the zero byte in the first (ASCII) character. */
function encodingOf(bytes: Uint8Array): string {
  const [first, second] = bytes;
  if ((first === 0xff && second === 0xfe) || second === 0) return "utf-16le";
  if ((first === 0xfe && second === 0xff) || first === 0) return "utf-16be";
  return isUtf8(bytes) ? "utf-8" : "windows-1252";
}

/** Parses YAML, with merge keys, or JSON. @throws {ConfigError} if the text is invalid, or exceeds `FILE_LIMITS`. */
export function parseYaml(text: string, name: string): unknown {
  checkTokens(text, name);
  let value: unknown;
  try {
    value = parseQuickly(text);
  } catch (cause) {
    throw new ConfigError(
      `${name} is neither YAML nor JSON: ${shorten((cause as Error).message, 300)}`,
      {
        cause,
      },
    );
  }
  return withinLimits(value, name);
}

/** Avoids the library's error excerpts and duplicate-key check, which take quadratic time: minutes for 256 KB. */
function parseQuickly(text: string): unknown {
  const lineCounter = new LineCounter();
  const refuse = (message: string, offset = 0): never => {
    const { line, col } = lineCounter.linePos(offset);
    throw new Error(`${message} at line ${line}, column ${col}`);
  };
  const options = { merge: true, prettyErrors: false, uniqueKeys: false, lineCounter };
  const document = parseDocument(withoutTrailingSeparator(text), options);
  const [error] = document.errors;
  if (error)
    refuse(
      error.code === "MULTIPLE_DOCS" ? "A second document begins" : error.message,
      error.pos[0],
    );
  visit(document, {
    Map(_key, { items }): void {
      const seen = new Set<unknown>();
      for (const { value, range } of items.map(({ key }) => key).filter(isScalar)) {
        if (seen.has(value)) refuse("Map keys must be unique", range?.[0]);
        seen.add(value);
      }
    },
  });
  return document.toJS();
}

/** Drops a trailing `---`, which some users write to close a document but which YAML reads as the start of a second document. */
function withoutTrailingSeparator(text: string): string {
  const lines = text.split("\n");
  const last = lines.findLastIndex((line) => !/^(---|\.\.\.)?\s*(#.*)?$/.test(line));
  const end = lines.findIndex((line, index) => index > last && line.startsWith("---"));
  return end < 0 ? text : `${lines.slice(0, end).join("\n")}\n`;
}

/**
 * Estimates the depth and the number of values from the tokens, and rejects a file beyond the limits before it is parsed. The
 * parser itself would recurse for each level, and build an error for each stray word.
 */
function checkTokens(text: string, name: string): void {
  const marks = new Map<string, number>();
  let brackets = 0;
  let dashesInLine = 0;
  for (const token of new Lexer().lex(text)) {
    if (token === "[" || token === "{") brackets++;
    if (token === "]" || token === "}") brackets--;
    if (token === "-" || token === "?") dashesInLine++;
    if (token.includes("\n")) dashesInLine = 0;
    if (/^[-:,?[\]{}]$/.test(token)) marks.set(token, (marks.get(token) ?? 0) + 1);
    // Each of these tokens counts as half a value, because a value and its key can both be plain, quoted, anchored or tagged.
    const [kind] = token === CST.SCALAR ? [token] : (/^["'&!*]/.exec(token) ?? []);
    if (kind) marks.set(kind, (marks.get(kind) ?? 0) + 0.5);
    checkLimits(brackets + dashesInLine, marks.get(kind ?? token) ?? 0, name);
  }
}

/** @throws {ConfigError} if a parsed value is beyond `FILE_LIMITS`. An alias counts each time that it is used. */
export function withinLimits(value: unknown, name: string): unknown {
  let values = 0;
  const count = (inner: unknown, depth: number): void => {
    checkLimits(depth, ++values, name);
    if (typeof inner !== "object" || inner === null) return;
    for (const each of Object.values(inner)) count(each, depth + 1);
  };
  count(value, 0);
  return value;
}

function checkLimits(depth: number, values: number, name: string): void {
  if (depth > FILE_LIMITS.depth)
    throw new ConfigError(`${name} is nested more than ${FILE_LIMITS.depth} levels deep`);
  if (values > FILE_LIMITS.values)
    throw new ConfigError(`${name} has more than ${FILE_LIMITS.values} values`);
}
