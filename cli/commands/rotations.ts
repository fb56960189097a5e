import { Command } from "commander";
import type {
  RotationItem,
  WatchedItem,
  WatchItem,
} from "../../lambdas/contracts/rotation-item.ts";
import { secondsBetween } from "../../lambdas/contracts/time.ts";
import {
  configOption,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { formatTable } from "../format-table.ts";
import { formatDuration, formatTime, print } from "../output.ts";
import { readRotations, readWatch } from "../table.ts";

interface Options extends DeploymentOptions {
  readonly json?: boolean;
}

/** `drover rotations`: the state of each rotation and of the credentials that nobody rotates. */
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

"not rotated" marks credentials that Drover uses itself and nobody rotates, by the configuration field
that names them. Their state is lives, expiring, dead, or unseen if it could not be checked.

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
  const head = ["name", "kind", "age", "next", "state", "waits for"];
  print(rows.length > 0 ? formatTable(head, rows) : "nothing is rotated or watched");
}

/** The row of a rotation, one text for each column. */
export function rotationRow(record: RotationItem, now: Date): string[] {
  const { name, kind } = record;
  const since = currentSince(record);
  const age = since ? formatDuration(secondsBetween(since, now)) : "-";
  return [name, kind, age, next(record, now), stateOf(record, now), waitsFor(record)];
}

function next(record: RotationItem, now: Date): string {
  const { plan, attempt, nothingSince } = record;
  if (attempt) return "under way";
  // Drover creates the first value itself, whoever starts the later ones.
  if (nothingSince) return "due";
  if (!plan) return "-";
  const since = currentSince(record);
  // Credentials of unknown age are due at once.
  const left = since ? plan.everySeconds - secondsBetween(since, now) : 0;
  const when = left > 0 ? `in ${formatDuration(left)}` : "due";
  return plan.startedBy === "schedule" ? when : `${when}, by Secrets Manager`;
}

function stateOf(record: RotationItem, now: Date): string {
  const { attempt, waiting, last, current, nothingSince } = record;
  const step = waiting?.step ?? "starting";
  if (attempt) return attempt.takenBack ? `taken back: ${step}` : step;
  if (nothingSince) return "empty";
  if (current?.expiresAt && current.expiresAt <= now) return "expired";
  return last?.outcome ?? (current ? "never rotated" : "unknown");
}

function waitsFor({ attempt, waiting, last, current, nothingSince }: RotationItem): string {
  if (attempt) return attempt.takenBack?.why ?? waiting?.why ?? "-";
  if (last?.outcome === "taken-back") return last.why;
  if (nothingSince) return "its first value";
  return current?.expiresAt ? `expires ${formatTime(current.expiresAt)}` : "-";
}

/** Since when the current credential is in use, if that is known. */
function currentSince({ rotatedAt, current }: RotationItem): Date | undefined {
  return rotatedAt ?? current?.createdAt;
}

/** If the last check is older, two in a row are missing. */
const CHECK_IS_FRESH_SECONDS = 900;

/** The row of a credential that nobody rotates, in the same columns. */
export function watchedRow(credential: WatchedItem, { lookedAt }: WatchItem, now: Date): string[] {
  const { name, kind, state, createdAt, expiresAt, why } = credential;
  const age = createdAt ? formatDuration(secondsBetween(createdAt, now)) : "-";
  const checked = secondsBetween(lookedAt, now);
  const isFresh = checked <= CHECK_IS_FRESH_SECONDS;
  const end = expiresAt ? `expires ${formatTime(expiresAt)}` : "-";
  return [
    name,
    kind,
    age,
    "not rotated",
    isFresh ? state : `${state}, ${formatDuration(checked)} ago`,
    why ?? end,
  ];
}
