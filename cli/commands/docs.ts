import { globSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { Command } from "commander";
import { UserError } from "../../views/errors.ts";
import { print } from "../output.ts";

const FOLDER = join(import.meta.dirname, "../../docs");
/** The groups of the README. Deployed alarms link to alarms.md, so it lies outside their folders. */
const GROUPS = {
  "Getting started": ["getting-started/*.md"],
  Tasks: ["tasks/*.md", "alarms.md"],
  Reference: ["reference/*.md", "../CHANGELOG.md"],
};

/** Found by name, but neither listed nor searched. */
const UNLISTED = ["contributing/**/*.md", "runbook.md"];

interface Options {
  readonly search?: string;
}

/** `drover docs`: prints the manual of this version, so that advice can name a page without a checkout. */
export function docsCommand(): Command {
  return new Command("docs")
    .description("print a page of the manual, list the pages, or search them")
    .argument(
      "[page]",
      "such as cli or changelog, or a link such as docs/reference/cli.md#exit-codes",
    )
    .argument("[section]", "only this section, such as exit-codes")
    .option(
      "--search <word>",
      "list the sections that have this word or phrase, also within one page",
    )
    .action((page: string | undefined, section: string | undefined, { search }: Options) => {
      if (search !== undefined) return print(searchManual(search, page));
      print(page === undefined ? listPages() : readManual(page, section));
    });
}

const nameOf = (file: string): string => basename(file, ".md").toLowerCase();
const textOf = (file: string): string => readFileSync(join(FOLDER, file), "utf8");
const filesOf = (patterns: string[]): string[] =>
  globSync(patterns, { cwd: FOLDER }).sort((a, b) => nameOf(a).localeCompare(nameOf(b)));

function listPages(): string {
  const lineOf = (file: string) =>
    `  ${nameOf(file).padEnd(18)}${/^# (.*)/m.exec(textOf(file))?.[1] ?? ""}`;
  return Object.entries(GROUPS)
    .map(([group, patterns]) => [group, ...filesOf(patterns).map(lineOf)].join("\n"))
    .join("\n\n");
}

/**
 * A page, or one section with those below it. Pages are found by name, in whichever folder they are.
 * @throws {UserError} if there is none.
 */
export function readManual(link: string, named?: string): string {
  const [path = "", section = named] = link.split("#");
  const page = nameOf(path);
  const text = textOf(fileOf(page));
  if (!section) return text.trimEnd();
  const headings = headingsOf(text);
  const start = headings.find(({ anchor }) => anchor === section);
  if (!start) {
    const all = headings.map(({ anchor }) => anchor).join(", ");
    throw new UserError(`${page} has no section ${section}, only: ${all}`);
  }
  const end = headings.find(({ index, level }) => index > start.index && level <= start.level);
  return text.slice(start.index, end?.index).trimEnd();
}

function fileOf(page: string): string {
  const file = filesOf([...Object.values(GROUPS).flat(), ...UNLISTED]).find(
    (each) => nameOf(each) === page,
  );
  if (!file) throw new UserError(`there is no page ${page}: drover docs lists them`);
  return file;
}

function headingsOf(text: string): { level: number; anchor: string; index: number }[] {
  // Code blocks are matched too, so that their comments are not taken for headings.
  return [...text.matchAll(/^```[\s\S]*?^```|^(#+) (.*)/gm)].flatMap(
    ({ 1: marks, 2: title = "", index }) =>
      marks ? [{ level: marks.length, anchor: anchorOf(title), index }] : [],
  );
}

/** Characters on each side of a match. */
const CONTEXT = 50;

/** The command that prints each section with the phrase, and its first match there. Headings with it come first. */
function searchManual(asked: string, page: string | undefined): string {
  const phrase = asked.trim().replace(/\s+/g, " ").toLowerCase();
  if (!phrase) throw new UserError("--search needs a word");
  const files = page ? [fileOf(nameOf(page))] : filesOf(Object.values(GROUPS).flat());
  const found = files.flatMap((file) => {
    const text = textOf(file);
    return headingsOf(text).flatMap(({ level, anchor, index }, at, all) => {
      const section = text.slice(index, all[at + 1]?.index).replace(/\]\([^)\s]+\)/g, "]");
      const prose = section.replace(/^#+ /, "").replace(/\s+/g, " ");
      const match = prose.toLowerCase().indexOf(phrase);
      if (match < 0) return [];
      const excerpt = prose.slice(Math.max(0, match - CONTEXT), match + phrase.length + CONTEXT);
      const command = `drover docs ${nameOf(file)}${level > 1 ? ` ${anchor}` : ""}`;
      return {
        isTitle: anchor.includes(anchorOf(phrase)),
        text: `${command}\n  ${excerpt.trim()}`,
      };
    });
  });
  if (found.length === 0) throw new UserError(`${page ?? "the manual"} does not have "${asked}"`);
  found.sort((a, b) => Number(b.isTitle) - Number(a.isTitle));
  return found.map(({ text }) => text).join("\n");
}

/** As GitHub makes it of a heading. */
function anchorOf(title: string): string {
  return title
    .trim()
    .toLowerCase()
    .replace(/[^\w -]/g, "")
    .replaceAll(" ", "-");
}
