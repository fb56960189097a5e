import type { Host } from "../cluster/ports/hosts.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import { listed } from "../contracts/util/text.ts";
import { hostNetworksOf, whyInfeasible } from "./placement.ts";

/**
 * Names the first requirement of a task group that no node of its pool meets, and what those nodes offer instead.
 * @returns undefined if the task group lacks only capacity, or something that only Nomad can judge.
 */
export function describeAlternatives(group: TaskGroup, nodes: readonly Host[]): string | undefined {
  const fitting = (hosts: readonly Host[], asked: Partial<TaskGroup>): Host[] =>
    hosts.filter(
      (host) => !whyInfeasible({ name: "[0]", group: { ...group, ...ANY, ...asked } }, host),
    );
  let left = fitting(nodes, { nodePool: group.nodePool });
  if (left.length === 0) return undefined;
  for (const { asked, description, has } of requirementsOf(group)) {
    const fit = fitting(left, asked);
    if (fit.length === 0) {
      const values = [...new Set(left.flatMap(has))].sort();
      return `it asks for ${description}, and the nodes have ${listed(values) || "none"}`;
    }
    left = fit;
  }
  return undefined;
}

/** Requirements that every node meets. */
const ANY: Partial<TaskGroup> = {
  nodePool: "all",
  datacenters: ["*"],
  drivers: [],
  hostNetworks: [],
  constraints: [],
  volumes: [],
  staticPorts: [],
  distinctHosts: undefined,
  resources: { cpu: 0, memory: 0, disk: 0 },
};

interface Requirement {
  readonly asked: Partial<TaskGroup>;
  readonly description: string;
  /** The node's values for this requirement. */
  readonly has: (host: Host) => readonly string[];
}

function requirementsOf({
  datacenters,
  drivers,
  hostNetworks = [],
  constraints,
  volumes,
}: TaskGroup): Requirement[] {
  const property = (name: string) => (host: Host) => [host.properties.get(name) || []].flat();
  return [
    {
      asked: { datacenters },
      description: `datacenter ${datacenters.join(" or ")}`,
      has: property("node.datacenter"),
    },
    ...drivers.map((driver) => ({
      asked: { drivers: [driver] },
      description: `driver ${driver}`,
      has: (host: Host) => host.drivers,
    })),
    ...hostNetworks.map((name) => ({
      asked: { hostNetworks: [name] },
      description: `host network ${name}`,
      has: (host: Host) => hostNetworksOf(host) ?? [],
    })),
    ...constraints.map((constraint) => {
      const { attribute, operator, value } = constraint;
      const name = (attribute.startsWith("${") ? attribute : value).slice(2, -1);
      const description = `${attribute} ${operator} ${value}`.trim();
      return { asked: { constraints: [constraint] }, description, has: property(name) };
    }),
    ...volumes
      .filter(({ perAlloc, sticky }) => !perAlloc && !sticky)
      .map((volume) => ({
        asked: { volumes: [volume] },
        description: `host volume ${volume.source}`,
        has: (host: Host) =>
          host.volumes.map(({ name, readOnly }) => (readOnly ? `${name} (read-only)` : name)),
      })),
  ];
}
