import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "yaml";
import { checkWritten } from "../../core/contracts/config/file.ts";
import { set } from "../cli/plan/shop.ts";
import { REPOSITORY } from "./samples.ts";

const PAGE = readFileSync(join(REPOSITORY, "docs/tasks/company-account.md"), "utf8");

/** The example of the page "In a company's account". @param fields other values, by their paths. */
export function company(fields: object = {}, folder = ".") {
  // The round trip separates the sections that share an anchor.
  const file = JSON.parse(JSON.stringify(parse(/```yaml\n(.*?)```/s.exec(PAGE)[1])));
  set(fields)(file, undefined);
  return checkWritten(file, "the example", folder);
}
