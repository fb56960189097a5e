import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, type TestContext } from "vitest";
import { CONFIG_FILE, FOLDER, HUB } from "../settings.ts";
import { api, on, run, runningAllocations, until } from "./cluster.ts";
import { request } from "./requests.ts";

export const [FIRST, SECOND] = ["berlin-101", "berlin-102"];

export const drover = (...args: string[]) => run("drover", ...args, "--config", CONFIG_FILE);

export async function switchOn(host: string) {
  await on(host, "true").catch(() => fetch(`http://${HUB}/site/boot/${host.slice(-3)}`));
  await until(() => on(host, "docker info"));
  // Only AWS's installer needs it, which is played.
  await on(host, "ln --symbolic --force /bin/true /usr/local/bin/gpg");
}

/** It works while the machine is off, too. */
export const readDisk = (host: string, path: string) =>
  readFileSync(join(FOLDER, host, "disk", path), "utf8");

/** Its id in Systems Manager, which is the name of its nodes. */
export function idOf(host: string): string {
  return JSON.parse(readDisk(host, "/var/lib/amazon/ssm/registration")).ManagedInstanceID;
}

export async function nodeNamed(name: string) {
  return (await api("nomad", "nodes?resources=true")).find(({ Name }) => Name === name);
}

/** Waits until Drover has let a machine in. Nomad 1.11 registers its clients as eligible, so Nomad alone does not tell. */
export async function awaitJoined(id: string, times = 1) {
  await until(async () => {
    expect(await nodeNamed(id)).toMatchObject({
      Status: "ready",
      SchedulingEligibility: "eligible",
    });
    expect(await api("consul", `health/node/${id}`)).toContainEqual(
      expect.objectContaining({ CheckID: "serfHealth", Status: "passing" }),
    );
    expect((await drover("history", id)).match(/a working member/g)).toHaveLength(times);
  });
}

/** Runs a job of examples/sites, after a change to its text. */
export async function runExample(name: string, change = (text: string) => text) {
  const file = join(FOLDER, `${name}.nomad.hcl`);
  const text = readFileSync(`examples/sites/${name}.nomad.hcl`, "utf8");
  writeFileSync(file, change(text).replace("config {", 'env { API_KEY = "any" }\nconfig {'));
  await run(
    "nomad",
    "job",
    "run",
    "-detach",
    `-var=image=${process.env.REGISTRY}/test/hello:1`,
    file,
  );
}

/** Waits until a job's replicas are in these places, its deployment is over, and it answers. */
export function awaitPlaces(job: string, ...places: ("aws" | "berlin")[]) {
  return until(async () => {
    const running = (await runningAllocations()).filter(({ JobID }) => JobID === job);
    const found = running.map(({ NodeName }) => (NodeName.startsWith("mi-") ? "berlin" : "aws"));
    expect(found.sort()).toEqual(places);
    expect((await api("nomad", `job/${job}/deployment`)).Status).toBe("successful");
    expect(await api("consul", `health/service/${job}?passing`)).toHaveLength(places.length);
    expect((await request(job)).text).toMatch(/^200/);
  });
}

/** Sends five requests a second to each service meanwhile. @returns for each, the seconds from the start in which one failed. */
export async function withRequests(
  services: readonly string[],
  { annotate }: TestContext,
  happen: () => Promise<unknown>,
): Promise<Record<string, number[]>> {
  const start = Date.now();
  const sent = [];
  const timer = setInterval(() => sent.push(...services.map((each) => request(each))), 200);
  await happen().finally(() => clearInterval(timer));
  const answers = await Promise.all(sent);
  const failures = services.map(async (service) => {
    const own = answers.filter((each) => each.service === service);
    const failed = own.filter(({ text }) => !text.startsWith("200"));
    const seconds = [...new Set(failed.map(({ at }) => Math.floor((at - start) / 1_000)))];
    const when = seconds.length > 0 ? `, from second ${seconds[0]} to ${seconds.at(-1)}` : "";
    await annotate(`${service}: ${failed.length} of ${own.length} requests failed${when}`);
    return [service, seconds];
  });
  return Object.fromEntries(await Promise.all(failures));
}

/** Prints how long something takes. */
export async function timed(
  { annotate }: TestContext,
  what: string,
  happen: () => Promise<unknown>,
) {
  const start = Date.now();
  await happen();
  const seconds = Math.round((Date.now() - start) / 1_000);
  await annotate(`${what} after ${seconds} s`);
  return seconds;
}
