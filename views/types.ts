// The console's page gets these as JSON, so this file imports nothing. Times are milliseconds since 1970.

export interface SourceState {
  readonly title: string;
  readonly state: "live" | "reading" | "failed" | "not-asked";
  readonly why?: string;
  /** The time of the source's last answer, unless the source is live. */
  readonly asOf?: number;
}

/** Nomad's term, where Nomad has one. `in service` is Auto Scaling's state, used when Nomad has no data on the node. */
export type NodeState =
  | "ready"
  | "in service"
  | "initializing"
  | "ineligible"
  | "draining"
  | "leaving"
  | "down"
  | "other";

export interface NodeView {
  readonly id: string;
  /** Shortened as Nomad does. */
  readonly nomadId?: string;
  readonly group?: string;
  readonly zone?: string;
  readonly state: NodeState;
  readonly consul?: string;
  readonly isOutdated: boolean;
  readonly contradictions: readonly string[];
  /** The usage of its kept volumes. */
  readonly volumes?: readonly string[];
  readonly work?: Work;
}

/** The progress of the operation on a node. */
export interface Work {
  readonly phases: readonly string[];
  /** How many of the phases the operation has reached. */
  readonly reached: number;
  readonly phase: string;
  readonly reason: string;
  readonly isForced: boolean;
  readonly waitsFor: string;
  /** Missing when only the clean-up is left. */
  readonly deadlineAt?: number;
  /** What happens at `deadlineAt`, such as `until the cordon ends`. */
  readonly until: string;
}

export interface Pool {
  readonly name: string;
  readonly groups: readonly string[];
  readonly size: number;
  /** How many nodes are unavailable. */
  readonly away: number;
  /** How many nodes the disruption budget allows to be unavailable. */
  readonly mayBeAway: number;
}
