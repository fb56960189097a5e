import { setTimeout as pause } from "node:timers/promises";
import { expect } from "vitest";
import { on, until } from "./cluster.ts";
import { onNode, runScript, untilAll } from "./scripts.ts";
import { shopClients } from "./shop.ts";

/** Nomad's default `gc.image_delay`, and a margin. */
const DEFAULT_DELAY_SECONDS = 200;

/** Runs a task whose image no other task on the database's node has. */
export async function leaveImage() {
  await runScript("once", "true", { job: onNode((await shopClients()).database) });
  await untilAll("once", "complete");
}

/** That image outlasts Nomad's default, and is the only one to go when the disk fills. */
export async function expectImageUntilDiskFills() {
  const { database } = await shopClients();
  const images = async () =>
    (await on(database, "docker image ls --format {{.Repository}}")).split("\n").sort();
  const [{ TaskStates }] = await untilAll("once", "complete");
  const endedAt = Date.parse(TaskStates.main.FinishedAt);
  await pause(Math.max(0, endedAt + DEFAULT_DELAY_SECONDS * 1_000 - Date.now()));
  const before = await images();
  const used = before.filter((name) => !name.endsWith("/busybox"));
  expect(before).toHaveLength(used.length + 1);
  const size = "$(df --output=size,used -k / | awk 'END { print int($1 * 0.82 - $2) }')K";
  await on(database, `fallocate -l ${size} /var/filler`);
  await until(async () => expect(await images()).toEqual(used));
  await on(database, "rm /var/filler");
}
