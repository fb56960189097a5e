import { Command } from "commander";
import { ROTATION_DETAIL_TYPE, ROTATION_SOURCE } from "../../core/contracts/names.ts";
import { modeOf } from "../../core/contracts/stored/mode.ts";
import {
  type RotationItem,
  rotationRequestRefusal,
} from "../../core/contracts/stored/rotation-item.ts";
import { UserError } from "../../views/errors.ts";
import {
  dryRunFailure,
  type Journal,
  REFUSED_STEP,
  rotationJournal,
} from "../../views/sources/journals.ts";
import { readRotations, type TableConnection } from "../../views/sources/table.ts";
import { busEntry, putOnBus } from "../bus.ts";
import {
  busOption,
  configOption,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { readModes } from "../modes.ts";
import { print } from "../output.ts";
import { startWatchdog } from "../watchdog.ts";
import { follow } from "./history.ts";

interface Options extends DeploymentOptions {
  readonly dryRun?: boolean;
  readonly follow?: boolean;
  readonly json?: boolean;
}

/** `drover rotate`: starts a rotation. */
export function rotateCommand(): Command {
  return new Command("rotate")
    .description("rotate a credential now, or check what a rotation would do")
    .argument("<name>", "the rotation, as listed by drover rotations")
    .option("--dry-run", "change nothing: check everything a rotation needs")
    .option("-f, --follow", "show what happens until the end, which includes the grace period")
    .addOption(configOption())
    .addOption(tableOption())
    .addOption(busOption())
    .option("--json", "print JSON, one object on each line")
    .addHelpText(
      "after",
      `
The old credential stays valid until consumers use the new one and the grace period has passed.
With --follow, the exit code is 1 if the rotation fails, or if a dry run finds that it would.

Examples:
  drover rotate nomad-vault-token --dry-run --follow
  drover rotate nomad-vault-token
  drover history nomad-vault-token --follow`,
    )
    .action(rotate);
}

async function rotate(name: string, options: Options): Promise<void> {
  const { dryRun = false, json } = options;
  const deployment = await findDeployment(options, "change");
  const [bus, connection] = [deployment.bus(), await deployment.table()];
  const record = await findRotation(name, connection);
  const { name: rotation } = record;
  const [{ item, configured = "act" }, now] = [await readModes(deployment, connection), new Date()];
  const why =
    !dryRun && rotationRequestRefusal(record, modeOf(item, undefined, now, configured), now);
  if (why) throw new UserError(`${rotation}: ${why} (drover history ${rotation} shows more)`);
  const journal = rotationJournal(connection, rotation, dryRun ? "dry-run" : "attempt");
  // Skip the existing entries, so that --follow shows only this request.
  await journal.read();
  const event = { source: ROTATION_SOURCE, "detail-type": ROTATION_DETAIL_TYPE };
  const eventId = await putOnBus(busEntry({ ...event, detail: { name: rotation, dryRun } }, bus));
  if (json) print(JSON.stringify({ bus, eventId, rotation, dryRun }));
  else print(`requested ${dryRun ? "a dry run" : "a rotation"} of ${rotation}`);
  if (options.follow) await followRotation(connection, rotation, journal, options);
  else if (!json) print(`drover history ${rotation} --follow shows what happens`);
}

/** @throws {UserError} if the request is refused, the rotation is rolled back or would fail, or rotate-tokens makes no progress. */
async function followRotation(
  { table, documents }: TableConnection,
  name: string,
  journal: Journal,
  { json = false, dryRun }: Options,
): Promise<void> {
  let failure: string | undefined;
  const watchdog = startWatchdog("rotate-tokens", `rotation ${name}`);
  const read: Journal["read"] = async () => {
    const lines = await journal.read();
    // Leave out the connection's `warn`, which would repeat its warning in each poll.
    if (lines.length === 0) watchdog(await findRotation(name, { table, documents }));
    const last = lines.at(-1);
    if (dryRun) failure = dryRunFailure(lines);
    // "taken-back" is the stored outcome of a rotation that was rolled back.
    else if (last?.step === REFUSED_STEP || last?.outcome === "taken-back") failure = last.text;
    return lines;
  };
  await follow([{ ...journal, read }], { follow: true, json });
  if (failure) throw new UserError(failure);
}

/** @throws {UserError} if there is no such rotation. */
async function findRotation(name: string, connection: TableConnection): Promise<RotationItem> {
  const records = await readRotations(connection);
  const found = records.find((record) => record.name === name);
  if (found) return found;
  const names = records.map((record) => record.name).join(", ") || "none";
  throw new UserError(
    `there is no rotation ${name}, only: ${names}. A new rotation appears within five minutes of its deployment`,
  );
}
