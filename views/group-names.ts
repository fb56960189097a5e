import { groupName, serversGroup } from "../core/contracts/config/cluster.ts";
import { selects } from "../core/contracts/config/group-names.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { UserError } from "./errors.ts";

/**
 * The one configured group that a name stands for, if any.
 * @throws {UserError} for a node pool with several groups.
 */
export function groupNamed(config: Config | undefined, name: string): string | undefined {
  const groups = groupsNamed(config, name);
  if (groups.length < 2) return groups[0];
  throw new UserError(`node pool ${name} has several groups: choose from ${groups.join(", ")}`);
}

/** The configured groups that a name stands for: a group, a node pool, a pool of `cluster`, or `servers`. */
export function groupsNamed(config: Config | undefined, name: string): string[] {
  if (!config) return [];
  const all = namesOf(config);
  if (all.some((each) => selects(each, name))) return [name];
  const poolGroups = config.groups.filter(({ join }) => join.nodePool === name);
  if (poolGroups.length > 0) return poolGroups.map((group) => group.name);
  return all.filter((each) => each === groupName(config.name, name));
}

/** The groups of the clients and of the servers. */
export function namesOf(config: Config): string[] {
  return [
    ...config.groups.map(({ name }) => name),
    ...(config.cluster ? [serversGroup(config)] : []),
  ];
}
