import { plain } from "../core/contracts/util/text.ts";
import { wrap } from "./format-table.ts";

/** A text with a command to paste. The command has a line of its own, and is never wrapped or cut. */
export interface Advice {
  readonly text: string;
  readonly command?: string | undefined;
  /** A second command. It is shown only beside the whole text and the first one, since it may delete data. */
  readonly afterwards?: string | undefined;
}

/** A part of a screen. */
export interface Block {
  readonly title: string;
  /** The most important first. */
  readonly items: readonly (string | Advice)[];
  /** The command that has the details. */
  readonly command?: string;
}

const LINES = 30;
const COLUMNS = 120;
const TITLE_COLUMNS = 13;
/** A longer text is cut even if there is space. */
const MAX_ITEM_LINES = 6;
/** A few problems with their causes and commands say more than many titles. */
const ADVICE_LINES = 4;

/**
 * At most 30 lines of 120 columns. The longest block gives way first: its texts get shorter, then fewer. What is left
 * out is counted.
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
  // Two lines for each, where there are too many for all.
  const fitting = items.length <= space ? items.length : Math.ceil(space / 2);
  const hasCommands = items.some((item) => typeof item !== "string");
  const count = hasCommands ? Math.min(items.length, Math.ceil(space / ADVICE_LINES)) : fitting;
  const texts = items.slice(0, count);
  const each = Math.min(MAX_ITEM_LINES, Math.floor(space / count));
  const lines = texts.flatMap((text) => cut(text, Math.max(1, each)));
  // Short texts leave space for more.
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

/** Further lines of a text are indented, so that none looks like another item. */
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
