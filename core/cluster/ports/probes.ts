import type { NomadNodeId } from "../../contracts/ids.ts";
import type { NamedJob } from "./workloads.ts";

/** One probe of one node. */
export interface ProbeRun {
  readonly nodeId: NomadNodeId;
  /** When Drover decided to probe. This time identifies the run, to the second. */
  readonly at: Date;
  /** The group's `heal.probeJob`. Without it, Drover's own task runs. */
  readonly job?: NamedJob | undefined;
}

/** The probe could not run, which says nothing about the node's health. `why` is a clause. */
interface CannotRun {
  readonly kind: "cannot-run";
  readonly why: string;
}

export type ProbeStart =
  | { readonly kind: "started" }
  /** The group names no job, and the machine does not have Drover's own task. */
  | { readonly kind: "no-probe" }
  | CannotRun;

export type ProbeResult =
  /** Nomad has no job for this run: it was not started, or was removed or replaced. */
  | { readonly kind: "not-started" }
  /** Nomad has found no placement: the node is ineligible or full. The run begins as soon as that changes. */
  | { readonly kind: "unplaced"; readonly why: string }
  | { readonly kind: "running" }
  | { readonly kind: "passed" }
  /** `why` is a clause with Nomad's message. */
  | { readonly kind: "failed"; readonly why: string }
  | CannotRun;

/** Tests whether a node can run a task. Errors are a `PortError` of system `nomad`. */
export interface NodeProbes {
  /** Idempotent for the same run. A later run replaces the node's earlier run. A denied request returns `cannot-run`. */
  startProbe(run: ProbeRun): Promise<ProbeStart>;
  /** @param now by the same clock as the run's time. */
  readProbe(run: ProbeRun, now: Date): Promise<ProbeResult>;
  /**
   * Stops and purges the node's probe, if it has one. A denied request is no error: a token that may not submit jobs can't
   * have started a probe.
   */
  endProbe(run: Omit<ProbeRun, "at">): Promise<void>;
}
