import { statSync } from "node:fs";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { withConfig } from "../deployment.ts";
import { type Result, wrong } from "./finding.ts";

/** Reports what a deployment would refuse in the file. The doctor itself reads it leniently, like all operating commands. */
export async function checkDeployable(file: string): Promise<Result[]> {
  // A pipe can be read only once.
  if (!statSync(file, { throwIfNoEntry: false })?.isFile()) return [];
  try {
    readConfigFile(file);
    return [];
  } catch (error) {
    const fix = `correct it, and run ${withConfig("drover plan", file)}`;
    return [wrong((error as Error).message, fix)];
  }
}
