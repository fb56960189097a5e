import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, type TestContext } from "vitest";
import { parse } from "yaml";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { CONFIG_FILE, FOLDER } from "../settings.ts";
import { api, inService, on, run, until } from "./cluster.ts";

const FLAGS = ["--config", CONFIG_FILE, "--yes", "--json", "--timeout", "8m", "--within", "8m"];

/** Runs `drover drill`, which has to pass and to leave no job. @returns its result, and the first instance that this names. */
export async function drill({ annotate }: TestContext, name: string, ...flags: string[]) {
  const findings = JSON.parse(await run("drover", "drill", name, ...FLAGS, ...flags));
  expect(findings).toMatchObject([
    { about: name, state: "ok" },
    { about: "clean-up", state: "ok" },
  ]);
  expect(await api("nomad", "jobs?prefix=drover-drill")).toEqual([]);
  const [{ text }] = findings;
  await annotate(text);
  return { text, victim: /i-\w+/.exec(text)[0] };
}

/** It needs the pool's volumes empty, and leaves them so. */
export async function databaseDrill(context: TestContext) {
  await until(async () => expect(await inService("database")).toHaveLength(1));
  const [first] = await inService("database");
  const attempt = () => drill(context, "database", "--kept-pool", "database");
  await on(first, "touch /srv/notes/.mine");
  await expect(attempt()).rejects.toThrow("needs an empty volume: it has .mine");
  await on(first, "rm /srv/notes/.mine");

  expect((await attempt()).text.match(/all \d+ confirmed rows are there/g)).toHaveLength(2);
  const [last] = await inService("database");
  expect(await on(last, "find /srv/volumes/orders /srv/notes -mindepth 1")).toBe("");
}

/** The flags that describe the cluster as an existing one without Consul, so that the test service registers in Nomad. */
export function withoutConsul(): string[] {
  const { name, account, region, nomad } = readConfigFile(CONFIG_FILE);
  const example = parse(readFileSync("examples/attach.yaml", "utf8"));
  const groups = [{ name: `${name}-default` }];
  const file = join(FOLDER, "without-consul.json");
  writeFileSync(
    file,
    JSON.stringify({ ...example, mode: "act", name, account, region, nomad, groups }),
  );
  return ["--config", file];
}
