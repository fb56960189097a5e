import type { Group } from "../contracts/config/groups.ts";
import { InstanceId, isHybrid } from "../contracts/ids.ts";
import type { ClusterNode } from "./picture.ts";

/** The group of the site at which a node is; undefined for one in AWS. */
export function siteOf(node: ClusterNode, groups: readonly Group[]): Group | undefined {
  if (!isHybrid(node.name) || !InstanceId.safeParse(node.name).success) return undefined;
  return groups.find(({ site, join }) => site && join.datacenter === datacenterOf(node));
}

export function datacenterOf({ properties }: ClusterNode): string {
  return properties.get("node.datacenter") ?? "";
}
