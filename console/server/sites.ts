import type { DescribedNode } from "../../views/node-states.ts";
import { siteStateOf } from "../../views/sites.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { describeOverdueSweep } from "../../views/sweep.ts";
import type { Site } from "./view.ts";

/** The sites outside AWS. */
export function sitesOf(
  { config, sources }: Cluster,
  nodes: readonly DescribedNode[],
  now: Date,
): Site[] {
  const sweep = sources.control.value?.sweep;
  const reports = sweep && !describeOverdueSweep(sweep, now) ? sweep.sites : undefined;
  return config.groups
    .filter(({ site }) => site)
    .map(({ name: group, join: { datacenter: name = group, nodePool } }) => {
      const report = reports?.find((each) => each.name === name);
      const own = nodes.filter(({ view }) => view.group === group);
      return {
        name,
        nodePool,
        state: report ? siteStateOf(report).text : "not checked by a recent sweep",
        nodeIds: own.map(({ node }) => node),
      };
    });
}
