import type { Modes } from "../core/contracts/stored/mode.ts";
import { ifUnreadable } from "../core/engine/stored.ts";
import { modesOf } from "../views/modes.ts";
import { readMode, readSweepReport, type TableConnection } from "../views/sources/table.ts";
import type { Deployment } from "./deployment.ts";

export async function readModes(
  { config }: Pick<Deployment, "config">,
  table: TableConnection,
): Promise<Modes> {
  const [mode, sweep] = await Promise.all([
    readMode(table),
    readSweepReport(table).catch(ifUnreadable(undefined)),
  ]);
  return modesOf({ mode, sweep }, config);
}
