import { copyFileSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeAll, expect, test } from "vitest";
import { REPOSITORY } from "../e2e/machinery/processes.ts";
import { CONFIG_FILE, FOLDER } from "./settings.ts";
import { awaitCluster, inService, run, until } from "./story/cluster.ts";

// Steps 5 to 8 of the tutorial, as printed. The image `postgres` is made of Debian's PostgreSQL 15.
beforeAll(awaitCluster);

const PAGE = readFileSync(join(REPOSITORY, "docs/getting-started/tutorial.md"), "utf8");
const folder = mkdtempSync(join(FOLDER, "shop-"));
copyFileSync(CONFIG_FILE, join(folder, "drover.yaml"));

/** Saves a step's job file, and runs its commands. A command that follows a log gets its Ctrl-C after 20 s. */
function follow(step: number, instance = ""): Promise<string> {
  const section = PAGE.split(/^## /m).find((each) => each.startsWith(`${step}. `));
  const [, file, job] = /`(\S+\.nomad\.hcl)`:\s+```hcl\n(.*?)```/s.exec(section) ?? [];
  if (file) writeFileSync(join(folder, file), job);
  const commands = /```sh\n(.*?)```/s
    .exec(section)[1]
    .replaceAll("INSTANCE", instance)
    .replace(/^nomad alloc logs -f[^#\n]*/m, "timeout --signal INT 20 $& 2>&1 || [ $? = 124 ] ");
  return run("env", "-C", folder, "bash", "-ec", commands);
}

async function counts(): Promise<number[]> {
  return (await run("nomad", "alloc", "logs", "-job", "visits"))
    .split("\n")
    .filter(Boolean)
    .map(Number);
}

test("steps 5 and 6 start the database on its kept volume", async () => {
  await until(async () => expect(await inService("database")).toHaveLength(1));
  await follow(5);
  expect(await follow(6)).toContain("await-node");
});

test("step 7 shows a count", async () => {
  expect(await follow(7)).toMatch(/^\d+$/m);
});

test("step 8 replaces the machine, and the count goes on from where it was", async ({
  annotate,
}) => {
  const [instance] = await inService("database");
  const printed = await follow(8, instance);
  await annotate(printed.slice(-1_500));
  expect(printed).toMatch(/would go ahead.*down for \d+ s.*psql: error:/s);
  expect(await inService("database")).toEqual([expect.not.stringContaining(instance)]);
  const { length } = await counts();
  await until(async () => expect((await counts()).length).toBeGreaterThan(length));
  const all = await counts();
  expect(all).toEqual([...new Set(all)].sort((a, b) => a - b));
});
