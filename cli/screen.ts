import { plain } from "../core/contracts/util/text.ts";
import { wrap } from "./format-table.ts";
import { printLabelled } from "./output.ts";

/** A text with a command to paste. The command has a line of its own, and is never wrapped or cut. */
export interface Advice {
  readonly text: string;
  readonly command?: string | undefined;
  /** A follow-up command. Since it may delete data, it is shown only together with the whole text and the first command. */
  readonly afterwards?: string | undefined;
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
const COLUMNS = 120;
const TITLE_COLUMNS = 13;
/** A longer item is truncated even if the screen has space. */
const MAX_ITEM_LINES = 6;
/** The lines reserved for each item with a command. A few problems with cause and command help more than many truncated ones. */
const ADVICE_LINES = 4;

export function printScreen(blocks: readonly Block[]): void {
  const styles = blocks.map(({ title, tone }) => [title, tone ? ["bold", COLOURS[tone]] : "bold"]);
  printLabelled(formatScreen(blocks), Object.fromEntries(styles));
}

/**
 * Fits the blocks into 30 lines of 120 columns. The longest block shrinks first: its items are truncated, then omitted.
 * Omitted items are counted.
 */
export function formatScreen(blocks: readonly Block[]): string {
  const shown = blocks
    .filter(({ items }) => items.length > 0)
    .map((block) => ({ block, lines: linesOf(block, LINES) }));
  while (shown.reduce((sum, { lines }) => sum + lines.length, 0) > LINES) {
    const longest = shown.reduce((a, b) => (b.lines.length > a.lines.length ? b : a));
    if (longest.lines.length <= 2) break;
    longest.lines = linesOf(longest.block, longest.lines.length - 1);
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
  // If not all items fit, show fewer items with two lines each.
  const fitting = items.length <= space ? items.length : Math.ceil(space / 2);
  const hasCommands = items.some((item) => typeof item !== "string");
  const count = hasCommands ? Math.min(items.length, Math.ceil(space / ADVICE_LINES)) : fitting;
  const texts = items.slice(0, count);
  const each = Math.min(MAX_ITEM_LINES, Math.floor(space / count));
  const lines = texts.flatMap((text) => cut(text, Math.max(1, each)));
  // Fill the space that short items have left with more items.
  for (const text of items.slice(count, space)) {
    const next = cut(text, hasCommands ? ADVICE_LINES : 2);
    if (lines.length + next.length > space) break;
    lines.push(...next);
    texts.push(text);
  }
  const more = items.length > texts.length && `${items.length - texts.length} more`;
  const last = [more, command].filter(Boolean).join(": ");
  return last ? [...lines, `→ ${last}`] : lines;
}

/** Truncates an item to `count` lines. Continuation lines are indented, so that they don't look like another item. */
function cut(item: string | Advice, count: number): string[] {
  if (typeof item !== "string") {
    const { text, command, afterwards } = item;
    if (!command || count < 2) return cut(text, count);
    const lines = [...cut(text, count - 1), `  ${command}`];
    return afterwards && lines.length < count ? [...lines, `  Afterwards: ${afterwards}`] : lines;
  }
  const width = COLUMNS - TITLE_COLUMNS - 4;
  const all = wrap(plain(item).replace(/\s+/g, " "), width).split("\n");
  return all.slice(0, count).map((line, index) => {
    const isCut = index === count - 1 && all.length > count;
    return `${index > 0 ? "  " : ""}${line}${isCut ? " …" : ""}`;
  });
}
