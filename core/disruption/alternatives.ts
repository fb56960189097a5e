import type { Host } from "../cluster/ports/hosts.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import { listed } from "../contracts/util/text.ts";
import { hostNetworksOf, whyInfeasible } from "./placement.ts";

/**
 * Names the first requirement of a task group that no node of its pool meets, and what those nodes offer instead.
 * @returns undefined if the task group lacks only capacity, or something that only Nomad can judge.
 */
export function describeAlternatives(group: TaskGroup, nodes: readonly Host[]): string | undefined {
  const fitting = (hosts: readonly Host[], fields: Partial<TaskGroup>): Host[] =>
    hosts.filter(
      (host) =>
        !whyInfeasible({ name: "[0]", group: { ...group, ...NO_REQUIREMENTS, ...fields } }, host),
    );
  let candidates = fitting(nodes, { nodePool: group.nodePool });
  if (candidates.length === 0) return undefined;
  for (const { fields, description, valuesOf } of requirementsOf(group)) {
    const fit = fitting(candidates, fields);
    if (fit.length === 0) {
      const values = [...new Set(candidates.flatMap(valuesOf))].sort();
      return `it asks for ${description}, and the nodes have ${listed(values) || "none"}`;
    }
    candidates = fit;
  }
  return undefined;
}

/** Overrides that remove all requirements from a task group, so that each requirement can be tested alone. */
const NO_REQUIREMENTS: Partial<TaskGroup> = {
  nodePool: "all",
  datacenters: ["*"],
  drivers: [],
  hostNetworks: [],
  constraints: [],
  volumes: [],
  staticPorts: [],
  distinctHosts: undefined,
  cores: undefined,
  devices: undefined,
  resources: { cpu: 0, memory: 0, disk: 0 },
};

interface Requirement {
  /** The task group's fields that state this requirement. */
  readonly fields: Partial<TaskGroup>;
  readonly description: string;
  /** The node's values for this requirement. */
  readonly valuesOf: (host: Host) => readonly string[];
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
      fields: { datacenters },
      description: `datacenter ${datacenters.join(" or ")}`,
      valuesOf: property("node.datacenter"),
    },
    ...drivers.map((driver) => ({
      fields: { drivers: [driver] },
      description: `driver ${driver}`,
      valuesOf: (host: Host) => host.drivers,
    })),
    ...hostNetworks.map((name) => ({
      fields: { hostNetworks: [name] },
      description: `host network ${name}`,
      valuesOf: (host: Host) => hostNetworksOf(host) ?? [],
    })),
    ...constraints.map((constraint) => {
      const { attribute, operator, value } = constraint;
      const name = (attribute.startsWith("${") ? attribute : value).slice(2, -1);
      const description = `${attribute} ${operator} ${value}`.trim();
      return { fields: { constraints: [constraint] }, description, valuesOf: property(name) };
    }),
    ...volumes
      .filter(({ perAlloc, sticky }) => !perAlloc && !sticky)
      .map((volume) => ({
        fields: { volumes: [volume] },
        description: `host volume ${volume.source}`,
        valuesOf: (host: Host) =>
          host.volumes.map(({ name, readOnly }) => (readOnly ? `${name} (read-only)` : name)),
      })),
  ];
}
