import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { GetCommandInvocationCommand, SSMClient } from "@aws-sdk/client-ssm";
import * as z from "zod";
import { readParameter } from "../core/clients/aws/parameter-store.ts";
import { createCommands, readResult, sendCommand } from "../core/clients/aws/run-command.ts";
import { isNamed } from "../core/clients/aws/sdk.ts";
import { createSites } from "../core/clients/aws/sites.ts";
import { groupName } from "../core/contracts/config/cluster.ts";
import { siteParameter } from "../core/contracts/config/platform-parts.ts";
import type { InstanceId } from "../core/contracts/ids.ts";
import { listed } from "../core/contracts/util/text.ts";
import { readVersionsTag, VERSIONS_TAG, versionChangeRefusal } from "../core/contracts/versions.ts";
import { UserError } from "../views/errors.ts";
import { openClient } from "../views/sources/aws.ts";
import { readRunningVersions } from "./deploy/upgrade.ts";
import type { Configured } from "./deployment.ts";
import { print } from "./output.ts";

/* The scripts that run on the machines outside AWS. */

const Variables = z.record(z.string().regex(/^[A-Z_]+$/), z.string());
type Variables = z.infer<typeof Variables>;

/** What the deployment has stored for the scripts of a site. */
export async function readVariables(
  client: SSMClient,
  deployment: string,
  site: string,
): Promise<Variables> {
  return Variables.parse(JSON.parse(await readParameter(client, siteParameter(deployment, site))));
}

/** A script from infra/machines, preceded by its variables and the shell functions that it uses. */
export function scriptOf(name: "add-node.sh" | "update-node.sh", variables: Variables): string {
  const lines = Object.entries(variables).map(
    ([key, value]) => `${key}='${value.replaceAll("'", "'\\''")}'`,
  );
  const files = ["site-machine.sh", name].map((each) =>
    readFileSync(new URL(`../infra/machines/${each}`, import.meta.url), "utf8"),
  );
  return ["#!/usr/bin/env bash", ...lines, "", ...files].join("\n");
}

/**
 * Updates the agents of the sites' machines in place, one machine at a time. Their tasks keep running.
 * @param only the name of a site, or the id of a machine. @default all
 * @returns the machines that were skipped, since they are powered off or disconnected.
 * @throws {UserError} at the first machine that does not become healthy again.
 */
export async function updateMachines(
  deployment: Configured & { readonly signal?: AbortSignal },
  only?: string,
): Promise<InstanceId[]> {
  const { name, region, groups, platform } = deployment.config;
  const client = openClient(SSMClient, { region });
  const all = await createSites(client, groups, { now: () => new Date() }).machines();
  const sites = (platform?.sites ?? []).map((site) => site.name);
  if (only && !sites.includes(only) && !all.some(({ id }) => id === only))
    throw new UserError(
      `${only} is neither a machine of a site, nor one of these sites: ${listed(sites)}`,
    );
  const skipped: InstanceId[] = [];
  for (const site of sites) {
    const machines = all.filter(
      ({ id, group }) => group === groupName(name, site) && [undefined, site, id].includes(only),
    );
    if (machines.length === 0) continue;
    const variables = await readVariables(client, name, site);
    await requireCompatibleServers(deployment, variables);
    for (const id of machines.map((each) => each.id).sort()) {
      deployment.signal?.throwIfAborted();
      print(`updating ${id} in ${site}`);
      const isOnline = (await createCommands(client, name).agent(id))?.pingStatus === "Online";
      const result =
        isOnline && (await isFetchingCommands(client, id, deployment.signal))
          ? await runScript(client, id, scriptOf("update-node.sh", variables), deployment.signal)
          : undefined;
      const { code, output } = result ?? {
        code: UNCHANGED,
        output: "Systems Manager does not reach the machine",
      };
      if (code !== 0 && code !== UNCHANGED) {
        throw new UserError(
          `${output}\n${id} was not updated, or is not healthy again, so the remaining machines are unchanged. Fix that machine, and run drover node update again`,
        );
      }
      if (code === UNCHANGED) skipped.push(id);
      print(`  ${code === 0 ? "" : "skipped: "}${summaryOf(output)}`);
    }
  }
  return skipped;
}

/** Tells the user how to update the skipped machines later. */
export function describeSkipped(ids: readonly InstanceId[]): string {
  return `these machines were not reached, and are unchanged: ${listed(ids)}. When they are back, run drover node update`;
}

async function requireCompatibleServers(
  deployment: Configured,
  { VERSIONS: Value }: Variables,
): Promise<void> {
  const wanted = readVersionsTag([{ Key: VERSIONS_TAG, Value }]);
  const running = wanted && (await readRunningVersions(deployment));
  const why = running && versionChangeRefusal({ running, wanted, role: "clients" });
  if (why) throw new UserError(why);
}

/** The exit status with which update-node.sh reports that the site is disconnected, and that it has changed nothing. */
const UNCHANGED = 75;
/** Mostly time for downloads over a slow link. */
const TIMEOUT_SECONDS = 1_800;
const PING_SECONDS = 30;
const POLL_SECONDS = 2;

/**
 * Probes with a short command whether the machine fetches commands. Systems Manager lists a machine as online for minutes
 * after it was powered off. Meanwhile a command stays `InProgress` until its execution timeout, which is long for the update.
 */
async function isFetchingCommands(
  client: SSMClient,
  id: InstanceId,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  return (await runScript(client, id, "true", signal, PING_SECONDS))?.code === 0;
}

/** @returns undefined if the machine has not fetched the command. */
async function runScript(
  client: SSMClient,
  InstanceId: InstanceId,
  script: string,
  signal: AbortSignal | undefined,
  timeoutSeconds = TIMEOUT_SECONDS,
): Promise<{ code: number; output: string } | undefined> {
  const CommandId = await sendCommand(client, {
    DocumentName: "AWS-RunShellScript",
    InstanceIds: [InstanceId],
    Parameters: {
      commands: [`bash <<'END_OF_SCRIPT'\n${script}\nEND_OF_SCRIPT`],
      executionTimeout: [String(timeoutSeconds)],
    },
    Comment: "drover node update",
  });
  if (!CommandId) return undefined;
  let hasBegun = false;
  for (let seconds = 0; seconds < 2 * timeoutSeconds + 60; seconds += POLL_SECONDS) {
    signal?.throwIfAborted();
    const invocation = await client
      .send(new GetCommandInvocationCommand({ CommandId, InstanceId }))
      .catch((error: unknown) =>
        isNamed(error, "InvocationDoesNotExist") ? undefined : Promise.reject(error),
      );
    const { status = "pending", output = "" } = invocation ? readResult(invocation) : {};
    hasBegun ||= invocation?.Status === "InProgress";
    if (status === "undeliverable" && !hasBegun) return undefined;
    if (status === "undeliverable") break;
    if (status !== "pending")
      return { code: status === "success" ? 0 : invocation?.ResponseCode || 1, output };
    await sleep(POLL_SECONDS * 1_000);
  }
  // A failure, not a skip: the update itself may have taken the machine off the network.
  return { code: 1, output: "Systems Manager has not reported the end of the update" };
}

/** The script's own messages, without the output of the programs that it runs. */
function summaryOf(output: string): string {
  return output.match(/(?<=^drover: ).*/gm)?.join("; ") ?? output;
}
