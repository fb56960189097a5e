import { cpSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CONFIG_FILE_NAME } from "../../core/contracts/config/deployed.ts";
import { functionFolder } from "../../infra/bundle.ts";
import { withSoftware } from "../../infra/machines/software.ts";

/** Fills a folder as the stack does: with a function's code and the configuration. */
export function copyFunction(name, folder: string, config): void {
  cpSync(functionFolder(name), folder, { recursive: true });
  writeFileSync(join(folder, CONFIG_FILE_NAME), JSON.stringify(withSoftware(config)));
}
