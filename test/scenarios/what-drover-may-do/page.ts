import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "yaml";
import { REPOSITORY } from "../../helpers/samples.ts";

const PAGE = readFileSync(join(REPOSITORY, "docs/concepts/what-drover-may-do.md"), "utf8");

export const CAUTIOUS_EXAMPLE = parse(PAGE.split("```yaml\n")[1].split("```")[0]);

const cellsOf = (line: string) =>
  line
    .replaceAll(/\[([^\]]+)\]\([^)]+\)/g, "$1")
    .split("|")
    .slice(1, -1)
    .map((cell) => cell.trim());

/** The rows of all tables that have the column "to prevent it", without their links. */
export const ROWS = PAGE.split("\n## ").flatMap((section) =>
  (section.match(/(^\|.*\n)+/gm) ?? []).flatMap((table) => {
    const [header, , ...rows] = table.trimEnd().split("\n").map(cellsOf);
    if (header.at(-1) !== "to prevent it") return [];
    return rows.map((cells) => ({
      subject: cells[0],
      endsClient: section.startsWith("Clients that Drover terminates"),
      keepsNode: /^keeps the node/.test(cells[header.indexOf("a service's local data")] ?? ""),
      advice: cells.at(-1),
    }));
  }),
);
