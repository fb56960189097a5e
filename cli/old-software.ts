import { datedSoftwareOf, selectAgeing } from "../core/contracts/ageing.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { LAMBDA_RUNTIME } from "../core/contracts/dates.ts";
import { withSoftware } from "../infra/machines/software.ts";
import { printError } from "./output.ts";

/**
 * Warns of the software for which a deployment would raise software-too-old at once.
 * @param config without it, only the functions' runtime is judged.
 */
export function warnOfOldSoftware(config?: Config): void {
  const dated = datedSoftwareOf(config ? withSoftware(config) : {}, LAMBDA_RUNTIME);
  for (const { text, fix, isOverdue } of selectAgeing(dated, new Date()))
    if (isOverdue) printError(`warning: ${text}: ${fix}`);
}
