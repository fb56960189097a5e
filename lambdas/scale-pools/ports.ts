import type { GroupSizes } from "../../core/cluster/group-size.ts";
import type { ClusterReader } from "../../core/cluster/picture.ts";
import type { LaunchTemplates } from "../../core/cluster/ports/aws.ts";
import type { Nomad } from "../../core/cluster/ports/cluster.ts";
import type { Ports, RestartLog } from "../../core/cluster/ports/index.ts";
import type { GroupRef } from "../../core/cluster/services.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { GroupName, NodeId } from "../../core/contracts/ids.ts";
import type { CapacityItem } from "../../core/contracts/stored/capacity.ts";
import type { FailedScaling } from "../../core/contracts/stored/sweep-item.ts";
import type { Line } from "../../core/engine/engine.ts";
import type { Records } from "../../core/engine/ports/index.ts";
import type { NodeRecord } from "../../core/nodes/record.ts";
import type { ServicesPorts } from "../../core/services/store.ts";

/** The configuration and clients of scale-pools. */
export interface Scaler {
  readonly config: Config;
  readonly ports: ScalePorts;
  /** Without these ports the list of services is not stored. */
  readonly services?: ServicesPorts | undefined;
}

export interface ScalePorts
  extends Pick<
    Ports,
    | "control"
    | "hints"
    | "inventory"
    | "metrics"
    | "nodes"
    | "probe"
    | "services"
    | "clock"
    | "newId"
  > {
  readonly nomad: PoolsNomad;
  /** The clients for rebalancing. They connect at the first call. */
  servers(): Promise<Pick<Ports, "nomad" | "consul" | "pingVault">>;
  readonly groups: GroupSizes;
  /** Suspends one of a group's Auto Scaling processes. */
  suspendProcess(group: GroupName, process: string): Promise<void>;
  readonly templates: LaunchTemplates;
  readonly restarts: Pick<RestartLog, "recent">;
  readonly record: Records<"capacity", CapacityItem>;
  readonly journal: { write(lines: readonly Line[]): Promise<void> };
  /** The unfinished records of these nodes: those on which a flow is working. @default all nodes */
  readOperations(ids?: ReadonlySet<NodeId>): Promise<NodeRecord[]>;
  /** The failed scalings that lack capacity, as the sweep has stored them. */
  failedScalings(): Promise<readonly FailedScaling[]>;
  /** The groups whose new machines are known to fail. */
  failingGroups(): Promise<readonly GroupName[]>;
  /** The names of the groups with a roll in progress. */
  rolling(): Promise<ReadonlySet<unknown>>;
  /** Queues a capacity check for scale-pools, delayed by `seconds`. `CapacityCheck` explains `listUntil`. */
  checkIn(seconds: number, listUntil?: Date): Promise<void>;
}

/** What scale-pools reads of Nomad. */
export interface PoolsNomad extends ClusterReader, Pick<Nomad, "allocations" | "hiddenNamespaces"> {
  /** When Nomad last placed a run of the task group; undefined if it keeps none. */
  lastPlacedAt(group: GroupRef): Promise<Date | undefined>;
}
