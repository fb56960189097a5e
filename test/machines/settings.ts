import { join, resolve } from "node:path";
import { LOGS, REPOSITORY } from "../e2e/machinery/processes.ts";

/** Holds everything of one running cluster. It must not lie on an overlay, such as the root of a container. */
export const FOLDER = resolve(
  REPOSITORY,
  process.env.MACHINES_FOLDER ?? ".drover",
  "test-machines",
);
export const ASSEMBLY = join(FOLDER, "cdk.out");
export const MACHINE_LOGS = join(LOGS, "machines");
export const CONFIG_FILE = join(import.meta.dirname, "cluster.yaml");
export const HOST_SCRIPT = join(import.meta.dirname, "hosts/host.sh");

/** The address of the bridge. Everything that is no machine runs there: AWS, DNS, the functions and the tests. */
export const HUB = "10.77.0.1";
