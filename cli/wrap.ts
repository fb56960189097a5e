/** The width of the output in a pipe. */
export const PIPE_COLUMNS = 120;
const MIN_COLUMNS = 40;

export function outputWidth({ columns }: { readonly columns?: number } = process.stdout): number {
  return Math.max(MIN_COLUMNS, columns || PIPE_COLUMNS);
}

const WIDE = /[\p{sc=Han}\p{sc=Hangul}\p{Emoji_Presentation}\u3000-\u30ff\uff01-\uff60]/gu;

/** The columns that a line takes in a terminal. */
export function widthOf(line: string): number {
  if (/^[ -~]*$/.test(line)) return line.length;
  return [...line.replace(/\p{Mn}/gu, "").replace(WIDE, "  ")].length;
}

/** Sentences spell the products with a capital, so these words begin a command. */
const PROGRAMS = "drover|aws|nomad|consul|vault|docker|sudo|eval|journalctl|systemctl|npx|npm";
/** The words with which a sentence goes on after a command. */
const PROSE = "and|or|to|if|in|on|for|with|then|is|has|needs|says|shows|lists|names|prints|writes";
const ARGUMENT = String.raw`(?:"[^"]*"|'[^']*'|\S)+`;
/** A command ends at punctuation outside quotes, or where the sentence goes on. A rule in braces is pasted too. */
const PASTED = String.raw`["(\x60]?(?:${PROGRAMS})(?:(?<![.,;:]) (?!(?:${PROSE}) )${ARGUMENT})+|\x60?\{ [^{}]*\}\S*`;
const UNITS = new RegExp(String.raw`(\s*)(?:(${PASTED})|(\S+))`, "gy");

/** Breaks a text at blanks, and inside words that are longer than a line. A command stays in one line, however long it is. */
export function wrap(text: string, width: number): string[] {
  return text.split("\n").flatMap((paragraph) => {
    if (widthOf(paragraph) <= width) return paragraph;
    const lines: string[] = [];
    let used = Number.POSITIVE_INFINITY;
    for (const [, gap = "", pasted, word = ""] of paragraph.matchAll(UNITS)) {
      const parts = pasted || widthOf(word) <= width ? [pasted ?? word] : [...word];
      for (const [index, part] of parts.entries()) {
        const added = index === 0 ? gap + part : part;
        const fits = used + widthOf(added) <= width;
        lines.push(fits ? lines.pop() + added : part);
        used = fits ? used + widthOf(added) : widthOf(part);
      }
    }
    return lines;
  });
}

/** Wraps a text behind a prefix, and indents its further lines as far. */
export function hang(prefix: string, text: string, width = outputWidth()): string {
  const indent = widthOf(prefix);
  return prefix + wrap(text, width - indent).join(`\n${" ".repeat(indent)}`);
}

/** The width for messages. In a pipe each stays one line, for `grep`. */
export function messageWidth(stream: { readonly columns?: number } = process.stdout): number {
  return stream.columns ? outputWidth(stream) : Number.POSITIVE_INFINITY;
}

/** Wraps the lines of a message for a terminal. Each keeps its indentation. */
export function wrapMessage(message: string, width = messageWidth()): string {
  return message.replace(/^( *)(.+)/gm, (_line, indent, text) => hang(indent, text, width));
}
