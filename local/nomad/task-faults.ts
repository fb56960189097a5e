import { isProbeJob, PROBE_IMAGE } from "../../core/contracts/probe.ts";
import type { ModelJob, TaskFault } from "./job.ts";

interface Placement {
  readonly job: ModelJob;
  readonly nodeId: string;
}

/** What is wrong with the tasks of a job on every node, as when its database is down. */
export interface JobFault {
  readonly how: TaskFault;
  /**
   * For `check` and `crash`: the fault also affects running tasks. Checks pass again as soon as the fault ends.
   * @default the fault affects only tasks that start, and lasts until their next start
   */
  readonly hitsRunning?: boolean | undefined;
  /**
   * For `crash`: how long a task runs before it crashes. If this is set, the task is healthy until the crash.
   * @default 5, and the task never becomes healthy
   */
  readonly afterSeconds?: number | undefined;
  /** For `crash`: the kernel kills the task for lack of memory. @default false */
  readonly isOutOfMemory?: boolean | undefined;
}

/** What is wrong with a machine whose agent and task driver look healthy. */
export interface NodeFault extends JobFault {
  /** The ids of the affected jobs, which include their child jobs. A list spares the probe. @default all */
  readonly jobs?: readonly string[] | undefined;
  /** A probe passes despite the fault. @default false */
  readonly sparesProbe?: boolean | undefined;
  /** The fault ends when the node's Nomad agent restarts. @default false */
  readonly endsWithRestart?: boolean | undefined;
}

/** Drover's own probe needs no registry and no secret. */
const OUTSIDE_NODE: readonly TaskFault[] = ["pull", "login", "template", "download", "vault"];

/** The faults of nodes and jobs, and which allocations they affect. */
export class TaskFaults {
  readonly ofNodes = new Map<string, NodeFault | undefined>();
  /** By the job's id. */
  readonly ofJobs = new Map<string, JobFault | undefined>();

  /** The fault that affects the allocation, if any. A fault of its node takes precedence over an entry in `ofJobs`. */
  affecting({ job, nodeId }: Placement): JobFault | undefined {
    if (job.fault) return { how: job.fault };
    const family = job.id.split("/")[0] ?? "";
    const ofNode = this.ofNodes.get(nodeId);
    const isHit = ofNode?.jobs?.includes(family) ?? true;
    if (isProbeJob(job.id)) {
      const isBuiltInProbe = job.image === PROBE_IMAGE;
      const isSpared =
        ofNode?.sparesProbe || (isBuiltInProbe && OUTSIDE_NODE.some((how) => how === ofNode?.how));
      return isHit && !isSpared ? ofNode : undefined;
    }
    return [isHit ? ofNode : undefined, this.ofJobs.get(family)].find(
      (fault) => fault && (fault.how !== "check" || job.check),
    );
  }

  /** Whether a fault keeps a running allocation from serving now. */
  failsChecks(allocation: Placement): boolean {
    const fault = this.affecting(allocation);
    return fault?.how === "check" && fault.hitsRunning === true;
  }
}
