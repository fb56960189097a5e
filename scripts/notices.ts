import { readdirSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";

/** Licences that ask no more of a bundle than to carry their text and notices. */
const PERMISSIVE = ["0BSD", "Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "ISC", "MIT", "MIT-0"];
const PACKAGE_FOLDER = /^.*node_modules[\\/](@[^\\/]+[\\/])?[^\\/]+/;
const NOTICE_FILE = /^(licen[cs]e|notice|copying|copyright)/i;

/**
 * The names, versions and licence texts of the libraries that these modules belong to.
 * @throws for a library whose licence is not permissive.
 */
export function noticesOf(modules: readonly string[]): string {
  const folders = new Set(modules.flatMap((path) => PACKAGE_FOLDER.exec(resolve(path))?.[0] ?? []));
  const byText = Map.groupBy([...folders].sort().map(readLibrary), ({ text }) => text);
  const sections = [...byText].map(
    ([text, libraries]) => `${libraries.map(({ title }) => title).join("\n")}\n\n${text}`,
  );
  const heading = "Drover's CLI, constructs and functions contain code of these libraries.";
  return `${[heading, ...sections].join(`\n\n${"=".repeat(80)}\n`)}\n`;
}

function readLibrary(folder: string): { title: string; text: string } {
  const read = (file: string): string => readFileSync(join(folder, file), "utf8").trim();
  const { name, version, license, author } = JSON.parse(read("package.json"));
  if (!PERMISSIVE.includes(license))
    throw new Error(
      `${name} is under ${license}: list it in "dependencies" instead of bundling it`,
    );
  const files = readdirSync(folder).filter((file) => NOTICE_FILE.test(file));
  const credit = author ? `By ${author.name ?? author}. ` : "";
  const reference = `${credit}Published without a licence file: see https://spdx.org/licenses/${license}`;
  return {
    title: `${name} ${version} (${license})`,
    text: files.sort().map(read).join("\n\n") || reference,
  };
}
