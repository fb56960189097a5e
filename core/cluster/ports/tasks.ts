import type { NomadNodeId } from "../../contracts/ids.ts";
import type { JobRef } from "./workloads.ts";

/**
 * How the tasks of an allocation have failed. `setup`: the client could not make its directory or its network. `driver`:
 * the task driver could not start a task. `dependency`: a task has failed or still waits for a registry, an artifact, a
 * template's data, a volume, Consul or Vault. `crash`: a task has exited again and again, or for good. `check`: its tasks
 * have run, and Nomad has called it unhealthy. `pending`: Nomad has done so since no task started, and names no cause.
 */
export type FailureKind = "setup" | "driver" | "dependency" | "crash" | "check" | "pending";

export interface TaskFailure {
  readonly kind: FailureKind;
  /** When the failure first showed. */
  readonly at: Date;
  /** From the task's event. It is a user's text, and may be empty. */
  readonly message: string;
}

/** Nomad wants an allocation to run, and none of its tasks has started or failed. Every start begins so. */
export interface PendingStart {
  /** It waits for a template's data, an image or an artifact, which says nothing about its node. */
  readonly isDependency: boolean;
  /** From its latest event, such as the name of a missing secret. It is a user's text, and may be empty. */
  readonly message: string;
}

/** What has become of an allocation's tasks. Times are by Nomad's clock. */
export interface TaskOutcome extends JobRef {
  readonly id: string;
  readonly group: string;
  readonly jobType: "service" | "batch" | "system" | "sysbatch";
  /** Of its job. An update in place raises it. */
  readonly version: number;
  readonly nodeId: NomadNodeId;
  readonly createdAt: Date;
  readonly changedAt: Date;
  /** When a task last started; undefined if none has. */
  readonly startedAt: Date | undefined;
  /** `live`: Nomad wants it to run. `finished`: a batch task has ended by itself, without an error. */
  readonly state: "live" | "finished" | "ended";
  /** Nomad's verdict. Batch jobs get none, and before Nomad 1.11 neither do system jobs. */
  readonly healthy: boolean | undefined;
  readonly failure: TaskFailure | undefined;
  /** The exits of its tasks that Nomad still lists, also those after which they have run again. */
  readonly crashes?: readonly TaskFailure[];
  /** The id of the allocation that has replaced it in a drain. */
  readonly movedTo?: string;
  /** It has been so since `createdAt`. Batch jobs get no verdict, so nothing else shows a driver that hangs. */
  readonly pending?: PendingStart | undefined;
  /** Nomad has told it to stop at `changedAt`, and it is still pending. A start that hangs can't be stopped. */
  readonly isStopPending?: true;
}

/** Reads allocations with the events of their tasks, also the ended ones that Nomad has not collected yet. Probes are left out. */
export interface TaskOutcomes {
  outcomesOn(nodes: readonly NomadNodeId[]): Promise<TaskOutcome[]>;
  /** A periodic or parameterized job stands for the jobs that it launches. */
  outcomesOf(jobs: readonly JobRef[]): Promise<TaskOutcome[]>;
}
