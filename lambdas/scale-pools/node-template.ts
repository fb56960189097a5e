import type { Host } from "../../core/cluster/ports/hosts.ts";
import type { NodeTemplate } from "../../core/contracts/stored/capacity.ts";
import { free } from "../../core/disruption/placement.ts";
import { ZONE } from "../../core/disruption/volumes.ts";

// Drover's picture of a group's future nodes. What the picture leaves out is unknown, not absent.

/** Limits a template's properties: a Nomad client can have any amount of metadata, and the record has to stay small. */
const MAX_PROPERTIES = 200;
/** Enough for `os.signals`, on which Nomad constrains each job that names a signal. */
const MAX_PROPERTY_LENGTH = 250;
/** Limits the names of the omitted properties together. */
const MAX_OMITTED_LENGTH = 1_000;

/**
 * Models the group's future nodes on its largest node. Ties go to the node with the most devices and system jobs, since a node
 * that has just joined may not have all of them yet.
 * @param nodes with only the allocations of system jobs.
 */
export function templateOf(nodes: readonly Host[]): NodeTemplate | undefined {
  const [largest] = nodes.toSorted(
    (a, b) =>
      b.capacity.memory - a.capacity.memory ||
      (b.devices?.length ?? 0) - (a.devices?.length ?? 0) ||
      b.allocations.length - a.allocations.length,
  );
  if (!largest) return undefined;
  const left = (dimension: keyof NodeTemplate["capacity"]): number => free(largest, dimension);
  const shared = [...largest.properties].filter(([key]) => !isPerNode(key));
  const kept = new Map(
    shared
      .filter(([key, value]) => key.length + value.length <= MAX_PROPERTY_LENGTH)
      .slice(0, MAX_PROPERTIES),
  );
  const omitted = shared.flatMap(([key]) => (kept.has(key) ? [] : key));
  return {
    properties: [...kept],
    ...(omitted.join().length <= MAX_OMITTED_LENGTH && { omitted }),
    drivers: [...new Set(nodes.flatMap(({ drivers }) => drivers))],
    volumes: largest.volumes.filter(({ isDynamic }) => !isDynamic),
    ...(largest.devices?.length && { devices: [...largest.devices] }),
    capacity: { cpu: left("cpu"), memory: left("memory"), disk: left("disk") },
    ports: largest.allocations.flatMap(({ ports }) => ports),
  };
}

function isPerNode(property: string): boolean {
  return property.includes(".unique.");
}

const NO_RESOURCES = { cpu: 0, memory: 0, disk: 0 };
const hostsByTemplate = new WeakMap<NodeTemplate, Host>();

/** @param zone @default that of the node from which the template was learned */
export function newHost(template: NodeTemplate, zone?: string): Host {
  const { omitted, ports } = template;
  const host = hostsByTemplate.getOrInsertComputed(template, () => ({
    ...template,
    properties: new Map(template.properties),
    isUnknown: (property: string) => !omitted || omitted.includes(property) || isPerNode(property),
    allocations: [{ namespace: "", jobId: "", group: "", resources: NO_RESOURCES, ports }],
  }));
  return zone ? { ...host, properties: new Map(host.properties).set(ZONE, zone) } : host;
}
