/** CPU in MHz, memory and disk in MB. */
export type Resources = Readonly<Record<"cpu" | "memory" | "disk", number>>;

/** A `constraint` block. */
export interface Constraint {
  readonly attribute: string;
  readonly operator: string;
  readonly value: string;
}

/** Nomad prefers the nodes that meet this constraint, or avoids them if the weight is negative. */
export interface Preference extends Constraint {
  readonly weight: number;
}

/** A `distinct_property` constraint: at most `limit` allocations run on nodes with the same value of `attribute`. */
export interface DistinctProperty {
  readonly attribute: string;
  readonly limit: number;
  /** Whether the limit counts the allocations of the whole job, or only those of the task group. */
  readonly scope: "job" | "group";
}

/** A `device` block. */
export interface DeviceRequest {
  /** `type`, `vendor/type` or `vendor/type/model`. */
  readonly name: string;
  readonly count: number;
  /** Only Nomad can judge the block's constraints. */
  readonly hasConstraints: boolean;
}

/** The segments of a CSI topology, such as `topology.kubernetes.io/zone`, with their values. */
export type Topology = ReadonlyMap<string, string>;

/**
 * The key in `Host.properties` whose value lists the node's host networks, separated by commas. If the key is missing, the
 * networks are unknown.
 */
export const HOST_NETWORKS = "node.host_networks";

/** A node as the scheduler sees it. */
export interface Host {
  /** What constraints can refer to, by names such as `node.pool`, `attr.kernel.name` and `meta.rack`. */
  readonly properties: ReadonlyMap<string, string>;
  /** For a future node: whether Drover does not know a property that is missing from `properties`. */
  readonly isUnknown?: (property: string) => boolean;
  /** Only the healthy drivers. */
  readonly drivers: readonly string[];
  readonly volumes: readonly HostVolume[];
  /** Its healthy CSI node plugins, by id. Undefined for a node whose plugins are yet to start. */
  readonly csiPlugins?: ReadonlyMap<string, Topology> | undefined;
  /** `vendor/type/model` of each healthy device, such as a GPU. Undefined for a node that may have yet to find its devices. */
  readonly devices?: readonly string[] | undefined;
  /** Without what the client reserves for itself. */
  readonly capacity: Resources;
  /** The pending and running allocations. */
  readonly allocations: readonly PlacedAllocation[];
}

export interface HostVolume {
  readonly name: string;
  readonly readOnly: boolean;
  /** The volume was created through Nomad's API, on this node only and for one namespace. */
  readonly isDynamic?: boolean;
}

/** The resources and ports that an allocation uses on its node. */
export interface PlacedAllocation {
  readonly namespace: string;
  readonly jobId: string;
  readonly group: string;
  readonly resources: Resources;
  readonly ports: readonly number[];
  /** How many cores it reserves. Their MHz are part of `resources`. */
  readonly cores?: number;
  /** As in `Host.devices`. */
  readonly devices?: readonly string[];
}
