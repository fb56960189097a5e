import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { listGroups } from "../core/clients/aws/auto-scaling.ts";
import { readScalingGroup } from "../core/clients/aws/scaling-group.ts";
import { expandEntries, isPattern, selects } from "../core/contracts/config/group-names.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { UserError } from "../views/errors.ts";
import { groupNamed, namesOf } from "../views/group-names.ts";
import { answered, ask } from "../views/sources/answer.ts";
import { openClient } from "../views/sources/aws.ts";
import type { Deployment } from "./deployment.ts";
import { printError } from "./output.ts";

/**
 * Resolves a name to one group. A group that exists only in Auto Scaling is accepted, too, since the file may have been
 * edited since the last deployment.
 * @param json skips the check for an unknown name, so that the run refuses it and that refusal is printed as JSON.
 * @throws {UserError} with the valid names.
 */
export async function findGroup(
  { config }: Deployment,
  name: string,
  json = false,
): Promise<string> {
  const group = groupNamed(config, name);
  if (group && group !== name) printError(`using the group ${group} for ${name}`);
  if (!group && !json && config && (await isUnknownInAws(name))) throw noSuchGroup(config, name);
  return group ?? name;
}

/** @throws {UserError} if the configuration has no such group, or without a configuration, if Auto Scaling has none. */
export async function checkGroup({ config }: Deployment, group: string): Promise<void> {
  if (config && !namesOf(config).some((name) => selects(name, group)))
    throw noSuchGroup(config, group);
  if (!config && (await isUnknownInAws(group)))
    throw new UserError(`Auto Scaling has no group ${group}: check the name, or pass --config`);
}

/** The configuration with an entry for each existing group of a prefix. If Auto Scaling can't be read, the prefixes stay. */
export async function withExistingGroups(config: Config): Promise<Config> {
  const patterns = config.groups.map(({ name }) => name).filter(isPattern);
  const found =
    answered(await ask(() => listGroups(openClient(AutoScalingClient), patterns))) ?? [];
  const names = found.map((group) => readScalingGroup(group).name);
  return { ...config, groups: expandEntries(config.groups, names) };
}

function noSuchGroup(config: Config, name: string): UserError {
  return new UserError(`there is no group ${name}, only: ${namesOf(config).join(", ")}`);
}

/** False if the call fails, so that a user who may not describe groups can still name one. */
async function isUnknownInAws(group: string): Promise<boolean> {
  const found = await listGroups(openClient(AutoScalingClient), [group]).catch(() => undefined);
  return found?.length === 0;
}
