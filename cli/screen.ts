import { plain } from "../core/contracts/util/text.ts";
import { printLabelled } from "./output.ts";
import { outputWidth, PIPE_COLUMNS, wrap } from "./wrap.ts";

/** A text with a command to paste. The command has a line of its own, and is never wrapped or cut. */
export interface Advice {
  readonly text: string;
  /** Shown between the text and the command, each on a new line if the screen has space. */
  readonly details?: readonly string[] | undefined;
  readonly command?: string | undefined;
  /** A follow-up command. Since it may delete data, it is shown only together with the whole text and the first command. */
  readonly afterwards?: { readonly text: string; readonly command: string } | undefined;
}

/** A part of a screen. */
export interface Block {
  readonly title: string;
  /** The most important first. */
  readonly items: readonly (string | Advice)[];
  /** The command that has the details. */
  readonly command?: string;
  /** Colours the title of a block that needs attention. */
  readonly tone?: keyof typeof COLOURS | undefined;
}

const COLOURS = { warn: "yellow", bad: "red" } as const;
const LINES = 30;
const TITLE_COLUMNS = 13;
/** A longer item without a command is truncated even if the screen has space. */
const MAX_ITEM_LINES = 6;

export function printScreen(blocks: readonly Block[]): void {
  const styles = blocks.map(({ title, tone }) => [title, tone ? ["bold", COLOURS[tone]] : "bold"]);
  printLabelled(formatScreen(blocks), Object.fromEntries(styles));
}

/** The blocks by their titles in camel case, such as `inProgress`. Each item is an `Advice`, and a block without items has no tone. */
export function screenJson(blocks: readonly Block[]): Record<string, object> {
  const entries = blocks.map(({ title, items, tone }) => [
    title.toLowerCase().replace(/ (.)/g, (_, letter: string) => letter.toUpperCase()),
    {
      tone: (items.length > 0 && tone) || null,
      items: items.map((item) => (typeof item === "string" ? { text: item } : item)),
    },
  ]);
  return Object.fromEntries(entries);
}

/**
 * Fits the blocks into 30 lines, or into as many characters in a terminal that is narrower than a pipe. The longest block shrinks first: its
 * items are truncated, then omitted and counted. Advice is shown whole or not at all.
 */
export function formatScreen(blocks: readonly Block[]): string {
  const height = Math.floor(LINES * Math.max(1, PIPE_COLUMNS / outputWidth()));
  const shown = blocks
    .filter(({ items }) => items.length > 0)
    .map((block) => {
      const lines = linesOf(block, height);
      return { block, lines, limit: lines.length };
    });
  while (shown.reduce((sum, { lines }) => sum + lines.length, 0) > height) {
    const longest = shown.reduce((a, b) => (b.limit > a.limit ? b : a));
    if (longest.limit <= 2) break;
    longest.lines = linesOf(longest.block, --longest.limit);
  }
  return shown
    .flatMap(({ block, lines }) =>
      lines.map(
        (line, index) => `${(index === 0 ? block.title : "").padEnd(TITLE_COLUMNS)}${line}`,
      ),
    )
    .join("\n");
}

function linesOf({ items, command }: Block, limit: number): string[] {
  const space = limit - 1;
  const shown = items.every((item) => typeof item === "string")
    ? fitTexts(items, space)
    : fitAdvice(items, space);
  const more = items.length > shown.length && `${items.length - shown.length} more`;
  const last = [more, command].filter(Boolean).join(": ");
  return [...shown.flat(), ...(last ? [`→ ${last}`] : [])];
}

/** The lines of each text that fits. */
function fitTexts(texts: readonly string[], space: number): string[][] {
  // If not all texts fit, show fewer with two lines each.
  const count = texts.length <= space ? texts.length : Math.ceil(space / 2);
  const each = Math.min(MAX_ITEM_LINES, Math.floor(space / count));
  return firstWithin(
    texts.slice(0, space).map((text, index) => cut(text, index < count ? each : 2)),
    space,
  );
}

/** The lines of each item that fits. Before any item is left out, the details lose their line breaks, and then the follow-up commands go. */
function fitAdvice(items: Block["items"], space: number): string[][] {
  const format = ({ hasLists = false, hasFollowUps = false }): string[][] =>
    items.slice(0, space).map((item) => {
      if (typeof item === "string") return cut(item, MAX_ITEM_LINES);
      const { text, details = [], command, afterwards } = item;
      const lines = hasLists
        ? [...cut(text), ...details.flatMap(indented)]
        : cut([text, ...details].join(" "));
      if (!command) return lines;
      return [
        ...lines,
        `  ${command}`,
        ...(hasFollowUps && afterwards
          ? [...indented(`${afterwards.text}:`), `  ${afterwards.command}`]
          : []),
      ];
    });
  const whole = [{ hasLists: true, hasFollowUps: true }, { hasFollowUps: true }]
    .map(format)
    .find((lines) => lines.flat().length <= space);
  return whole ?? firstWithin(format({}), space);
}

/** The lines of a text that belongs to the item above. */
function indented(text: string): string[] {
  return cut(text).map((line) => `  ${line.trim()}`);
}

/** The first item, and those after it that fit. */
function firstWithin(items: readonly string[][], space: number): string[][] {
  return items.filter(
    (_, index) => index === 0 || items.slice(0, index + 1).flat().length <= space,
  );
}

/** Truncates a text to `count` lines. Continuation lines are indented, so that they don't look like another item. */
function cut(text: string, count = Number.POSITIVE_INFINITY): string[] {
  const all = wrap(plain(text).replace(/\s+/g, " "), outputWidth() - TITLE_COLUMNS - 4);
  return all.slice(0, count).map((line, index) => {
    const isCut = index === count - 1 && all.length > count;
    return `${index > 0 ? "  " : ""}${line}${isCut ? " …" : ""}`;
  });
}
