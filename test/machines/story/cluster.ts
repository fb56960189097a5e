import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { getCACertificates, setDefaultCACertificates } from "node:tls";
import { AutoScaling } from "@aws-sdk/client-auto-scaling";
import { EC2 } from "@aws-sdk/client-ec2";
import { expect } from "vitest";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { eventually } from "../../helpers/wait.ts";
import { runOn } from "../hosts/hosts.ts";
import { operatorVariables } from "../operator.ts";
import { CONFIG_FILE, STORY } from "../settings.ts";

const NAME = readConfigFile(CONFIG_FILE).name;

export const autoScaling = new AutoScaling();

/** `eventually` with longer pauses, since most assertions here start a process on a host. */
export function until<Value>(check: () => Promise<Value>, withinSeconds?: number): Promise<Value> {
  return eventually(check, { withinSeconds, everySeconds: 1 });
}

/** Waits until a command of Drover prints something. Each look starts a process, so there are few. */
export function untilPrinted(text: RegExp, ...args: string[]) {
  return until(async () => {
    const printed = await run("drover", ...args).catch(String);
    if (!text.test(printed)) await pause(5_000);
    expect(printed).toMatch(text);
  });
}

/** Waits until Drover has let the servers and the clients in, and becomes their operator. */
export async function awaitCluster() {
  const { servers } = readConfigFile(CONFIG_FILE).cluster;
  await until(async () => {
    expect(await inService("servers")).toHaveLength(servers.count);
    expect(await inService()).toHaveLength(
      ["site", "database", "tutorial", "rebuild"].includes(STORY) ? 1 : 2,
    );
  });
  const variables = await operatorVariables();
  Object.assign(process.env, variables);
  setDefaultCACertificates([
    ...getCACertificates("extra"),
    readFileSync(variables.NOMAD_CACERT, "utf8"),
  ]);
}

/** The instances of a pool or the `servers`, the oldest first. */
export async function members(pool = "default") {
  const { AutoScalingGroups } = await autoScaling.describeAutoScalingGroups({
    AutoScalingGroupNames: [`${NAME}-${pool}`],
  });
  return AutoScalingGroups[0].Instances;
}

export async function inService(pool = "default"): Promise<string[]> {
  const all = await members(pool);
  return all.filter((each) => each.LifecycleState === "InService").map((each) => each.InstanceId);
}

export function resize(pool: string, DesiredCapacity: number) {
  return autoScaling.setDesiredCapacity({
    AutoScalingGroupName: `${NAME}-${pool}`,
    DesiredCapacity,
  });
}

export async function addressOf(id: string): Promise<string> {
  const { Reservations } = await new EC2().describeInstances({ InstanceIds: [id] });
  return Reservations[0].Instances[0].PrivateIpAddress;
}

/** The server whose Vault is active. */
export async function activeVault(): Promise<string> {
  const { leader_address } = await api("vault", "sys/leader");
  const servers = await inService("servers");
  const addresses = await Promise.all(servers.map(addressOf));
  return servers[addresses.indexOf(new URL(leader_address).hostname)];
}

/** Runs a script on a machine. @throws unless it succeeds. */
export async function on(id: string, script: string): Promise<string> {
  const { exitStatus, output } = await runOn(id, `set -e; ${script}`);
  if (exitStatus !== 0) throw new Error(`on ${id}, ${script} ended with ${exitStatus}: ${output}`);
  return output.trim();
}

/** Runs `drover`, `nomad` or `vault`. @throws unless it succeeds. */
export function run(command: string, ...args: string[]): Promise<string> {
  return new Promise((resolve, reject) => {
    execFile(command, args, (error, stdout) =>
      error ? reject(new Error(error.message + stdout)) : resolve(stdout),
    );
  });
}

/** Reads from the servers' API or puts a body, with the management token. */
export async function api(product: "nomad" | "consul" | "vault", path: string, put?: object) {
  const prefix = product === "consul" ? "CONSUL_HTTP" : product.toUpperCase();
  const answer = await fetch(`${process.env[`${prefix}_ADDR`]}/v1/${path}`, {
    headers: { Authorization: `Bearer ${process.env[`${prefix}_TOKEN`]}` },
    ...(put && { method: "PUT", body: JSON.stringify(put) }),
    signal: AbortSignal.timeout(20_000),
  });
  if (!answer.ok) throw new Error(`${product} ${path}: ${answer.status} ${await answer.text()}`);
  return answer.headers.get("content-type")?.includes("json") ? answer.json() : answer.text();
}

export async function runningAllocations() {
  const all = await api("nomad", "allocations?namespace=*");
  return all.filter(({ ClientStatus }) => ClientStatus === "running");
}

/** An allocation of a job that runs. */
export async function allocationOf(job: string) {
  return (await runningAllocations()).find(({ JobID }) => JobID === job);
}

/** An instance's Nomad node. */
export async function nodeOf(id: string) {
  const { ID } = (await api("nomad", "nodes")).find(({ Name }) => Name === id);
  return api("nomad", `node/${ID}`);
}
