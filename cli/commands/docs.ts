import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Command } from "commander";
import { print, UserError } from "../output.ts";

const FOLDER = join(import.meta.dirname, "../../docs");

/** `drover docs`: prints the manual of this version, so that advice can name a page without a checkout. */
export function docsCommand(): Command {
  return new Command("docs")
    .description("print a page of the manual, or list the pages")
    .argument("[page]", "such as cli, or a link such as docs/cli.md#exit-codes")
    .argument("[section]", "only this section, such as exit-codes")
    .action((page: string | undefined, section: string | undefined) => {
      print(page === undefined ? listPages() : readManual(page, section));
    });
}

function pages(): string[] {
  return globSync(["*.md", "adr/*.md"], { cwd: FOLDER })
    .map((file) => file.replaceAll("\\", "/").replace(/\.md$/, ""))
    .sort();
}

const textOf = (page: string): string => readFileSync(join(FOLDER, `${page}.md`), "utf8");

function listPages(): string {
  return pages()
    .filter((page) => !page.includes("/"))
    .map((page) => `${page.padEnd(18)}${/^# (.*)/m.exec(textOf(page))?.[1] ?? ""}`)
    .join("\n");
}

/** A page, or one section with those below it. @throws {UserError} if there is none. */
export function readManual(link: string, named?: string): string {
  const [page = "", section = named] = link.replace(/^docs\/|\.md\b/g, "").split("#");
  if (!pages().includes(page)) {
    throw new UserError(`there is no page ${page}: drover docs lists them`);
  }
  const text = textOf(page);
  if (!section) return text.trimEnd();
  // Code blocks are matched too, so that their comments are not taken for headings.
  const headings = [...text.matchAll(/^```[\s\S]*?^```|^(#+) (.*)/gm)].flatMap(
    ({ 1: marks, 2: title = "", index }) =>
      marks ? [{ level: marks.length, anchor: anchorOf(title), index }] : [],
  );
  const start = headings.find(({ anchor }) => anchor === section);
  if (!start) {
    const all = headings.map(({ anchor }) => anchor).join(", ");
    throw new UserError(`${page} has no section ${section}, only: ${all}`);
  }
  const end = headings.find(({ index, level }) => index > start.index && level <= start.level);
  return text.slice(start.index, end?.index).trimEnd();
}

/** As GitHub makes it of a heading. */
function anchorOf(title: string): string {
  return title
    .trim()
    .toLowerCase()
    .replace(/[^\w -]/g, "")
    .replaceAll(" ", "-");
}
