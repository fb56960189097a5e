import * as z from "zod";
import type { RunningAllocation } from "../../cluster/picture.ts";
import { HOST_NETWORKS, type Host, type Topology } from "../../cluster/ports/hosts.ts";
import { isPlainObject } from "../../contracts/stored/formats.ts";
import { JobType } from "./allocations.ts";
import { entriesOf, Lifecycle, listOf, Networks, peak } from "./task-groups.ts";

const ResourcesBody = z.object({
  Cpu: z.object({ CpuShares: z.number().optional() }).nullish(),
  Memory: z.object({ MemoryMB: z.number() }).nullish(),
  Disk: z.object({ DiskMB: z.number() }).nullish(),
});
const resourcesOf = (all: z.infer<typeof ResourcesBody> | null | undefined) => ({
  cpu: all?.Cpu?.CpuShares,
  memory: all?.Memory?.MemoryMB,
  disk: all?.Disk?.DiskMB,
});
const Resources = ResourcesBody.nullish().transform(resourcesOf);

const DeviceGroup = z.object({ Vendor: z.string(), Type: z.string(), Name: z.string() });

function deviceOf({ Vendor, Type, Name }: z.infer<typeof DeviceGroup>): string {
  return `${Vendor}/${Type}/${Name}`;
}

const TaskResources = ResourcesBody.extend({
  Cpu: z
    .object({ CpuShares: z.number().optional(), ReservedCores: z.array(z.number()).nullish() })
    .nullish(),
  Devices: listOf(DeviceGroup.extend({ DeviceIDs: listOf(z.string()) })),
  Networks,
})
  .nullish()
  .transform((all) => ({
    ...resourcesOf(all),
    cores: all?.Cpu?.ReservedCores ?? [],
    devices: all?.Devices.flatMap((each) => each.DeviceIDs.map(() => deviceOf(each))) ?? [],
    ports: all?.Networks.flatMap((each) => each.ReservedPorts) ?? [],
  }));

const NodeResources = ResourcesBody.extend({
  Devices: listOf(DeviceGroup.extend({ Instances: listOf(z.object({ Healthy: z.boolean() })) })),
  NodeNetworks: listOf(
    z.object({ Addresses: listOf(z.object({ Alias: z.string().default("") })) }),
  ),
})
  .nullish()
  .transform((all) => ({
    ...resourcesOf(all),
    devices: (all?.Devices ?? []).flatMap((each) =>
      each.Instances.flatMap(({ Healthy }) => (Healthy ? deviceOf(each) : [])),
    ),
    addresses: all?.NodeNetworks.flatMap((each) => each.Addresses) ?? [],
  }));

/** Avoids `z.record`, which is several times slower on a node's hundred attributes. */
const TextEntries = z
  .custom<Record<string, string>>(
    (all) => isPlainObject(all) && Object.values(all).every((value) => typeof value === "string"),
  )
  .nullish()
  .transform((all) => Object.entries(all ?? {}));

export const TopologyBody = z
  .object({ Segments: TextEntries })
  .transform(({ Segments }): Topology => new Map(Segments));

/** `GET /v1/node/:id` */
export const HostBody = z.object({
  ID: z.string(),
  Name: z.string(),
  Datacenter: z.string(),
  NodeClass: z.string().default(""),
  NodePool: z.string().default("default"),
  Attributes: TextEntries,
  Meta: TextEntries,
  Drivers: entriesOf(z.object({ Healthy: z.boolean() })),
  HostVolumes: entriesOf(
    z.object({ ID: z.string().optional(), ReadOnly: z.boolean().default(false) }),
  ),
  CSINodePlugins: entriesOf(
    z.object({
      Healthy: z.boolean(),
      NodeInfo: z.object({ AccessibleTopology: TopologyBody.nullish() }).nullish(),
    }),
  ),
  NodeResources,
  ReservedResources: Resources,
});

/** An entry of `GET /v1/allocations?resources=true`. */
export const Placed = z.object({
  NodeID: z.string(),
  Name: z.string(),
  JobType,
  Namespace: z.string(),
  JobID: z.string(),
  TaskGroup: z.string(),
  DesiredStatus: z.string().default("run"),
  AllocatedResources: z
    .object({
      Tasks: entriesOf(TaskResources),
      TaskLifecycles: z.record(z.string(), Lifecycle).nullish(),
      Shared: z.object({ DiskMB: z.number(), Ports: listOf(z.object({ Value: z.number() })) }),
    })
    .nullish(),
});
type Placed = z.infer<typeof Placed>;

export function hostOf(node: z.infer<typeof HostBody>): Host {
  // `NodeResources.Cpu` is deprecated. The attribute has the same number.
  const compute = node.Attributes.find(([name]) => name === "cpu.totalcompute")?.[1];
  const total = { ...node.NodeResources, cpu: node.NodeResources.cpu || Number(compute) };
  const usable = (what: keyof Host["capacity"]): number =>
    (total[what] || 0) - (node.ReservedResources[what] ?? 0);
  const properties = new Map([
    ["node.unique.id", node.ID],
    ["node.unique.name", node.Name],
    ["node.datacenter", node.Datacenter],
    ["node.class", node.NodeClass],
    ["node.pool", node.NodePool],
  ]);
  const networks = new Set(total.addresses.map(({ Alias }) => Alias));
  if (networks.size > 0) properties.set(HOST_NETWORKS, [...networks].sort().join());
  for (const [name, value] of node.Attributes) properties.set(`attr.${name}`, value);
  for (const [name, value] of node.Meta) properties.set(`meta.${name}`, value);
  return {
    properties,
    drivers: node.Drivers.flatMap(([name, { Healthy }]) => (Healthy ? name : [])),
    volumes: node.HostVolumes.map(([name, { ID, ReadOnly }]) => ({
      name,
      readOnly: ReadOnly,
      ...(ID && { isDynamic: true }),
    })),
    csiPlugins: new Map(
      node.CSINodePlugins.filter(([, { Healthy }]) => Healthy).map(([id, { NodeInfo }]) => [
        id,
        NodeInfo?.AccessibleTopology ?? new Map(),
      ]),
    ),
    devices: total.devices,
    capacity: { cpu: usable("cpu"), memory: usable("memory"), disk: usable("disk") },
    allocations: [],
  };
}

export function usesCapacity({ ClientStatus }: { readonly ClientStatus: string }): boolean {
  return ClientStatus === "pending" || ClientStatus === "running";
}

export function allocationOf({
  Name,
  JobType: jobType,
  Namespace,
  JobID,
  TaskGroup,
  DesiredStatus,
  AllocatedResources: all,
}: Placed): RunningAllocation {
  const used = (what: "cpu" | "memory"): number =>
    peak((all?.Tasks ?? []).map(([name, task]) => [all?.TaskLifecycles?.[name], task[what] ?? 0]));
  const tasks = all?.Tasks.map(([, task]) => task) ?? [];
  const cores = tasks.flatMap((task) => task.cores).length;
  const devices = tasks.flatMap((task) => task.devices);
  const ports = [...(all?.Shared.Ports ?? []), ...tasks.flatMap((task) => task.ports)];
  return {
    name: Name,
    jobType,
    namespace: Namespace,
    jobId: JobID,
    group: TaskGroup,
    ...(DesiredStatus !== "run" && { isStopping: true }),
    resources: { cpu: used("cpu"), memory: used("memory"), disk: all?.Shared.DiskMB ?? 0 },
    ports: ports.map(({ Value }) => Value),
    ...(cores > 0 && { cores }),
    ...(devices.length > 0 && { devices }),
  };
}
