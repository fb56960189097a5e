import { Command } from "commander";
import { rotationRow, watchedRow } from "../../views/rotations.ts";
import { readRotations, readWatch } from "../../views/sources/table.ts";
import {
  configOption,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { formatRows } from "../format-table.ts";
import { print } from "../output.ts";

interface Options extends DeploymentOptions {
  readonly json?: boolean;
}

/** `drover rotations`: the state of each rotation, and of the credentials that are only watched. */
export function rotationsCommand(): Command {
  return new Command("rotations")
    .description("list rotated credentials: age, next rotation, state, and what each waits for")
    .addOption(configOption())
    .addOption(tableOption())
    .option("--json", "print the records as JSON; they contain no secret")
    .addHelpText(
      "after",
      `
Drover checks all credentials every five minutes, so a new rotation appears here five minutes after its
deployment at the latest. One that you removed from the configuration stays listed.

"not rotated" marks credentials that Drover uses and nobody rotates. Each is listed under its configuration field.
Their state is lives (valid), expiring, dead (invalid), or unseen (could not be checked).

"drover history NAME" shows what was done for a rotation.`,
    )
    .action(rotations);
}

async function rotations(options: Options): Promise<void> {
  const connection = await (await findDeployment(options, "read")).table();
  const [records, watch] = await Promise.all([readRotations(connection), readWatch(connection)]);
  const watched = watch?.credentials ?? [];
  if (options.json) {
    const notRotated = watched.map((credential) => ({ ...credential, rotated: false }));
    print(JSON.stringify([...records, ...notRotated], null, 2));
    return;
  }
  const now = new Date();
  const rows = [
    ...records.map((record) => rotationRow(record, now)),
    ...(watch?.credentials.map((credential) => watchedRow(credential, watch, now)) ?? []),
  ];
  const columns = {
    name: "name",
    kind: "kind",
    age: "age",
    next: "next",
    state: "state",
    waitsFor: "details",
  };
  print(rows.length > 0 ? formatRows(columns, rows) : "Drover rotates and monitors no credentials");
}
