import { isProbeJob, PROBE_IMAGE } from "../../core/contracts/probe.ts";
import type { ModelJob, TaskFault } from "./job.ts";

interface Placement {
  readonly job: ModelJob;
  readonly nodeId: string;
}

/** What is wrong with the tasks of a job on every node, as when its database is away. */
export interface JobFault {
  readonly how: TaskFault;
  /**
   * For `check` and `crash`: it also hits the tasks that already run. Checks pass again as soon as the fault ends.
   * @default it hits only the tasks that start, and stays with them until their next start
   */
  readonly hitsRunning?: boolean | undefined;
  /** For `crash`: how long a task runs. It serves until then if that is given. @default 5 */
  readonly afterSeconds?: number | undefined;
  /** For `crash`: the kernel kills it. @default false */
  readonly isOutOfMemory?: boolean | undefined;
}

/** What is wrong with a machine whose agent and task driver look healthy. */
export interface NodeFault extends JobFault {
  /** The ids of the jobs that it hits, with the jobs that they launch. A probe is not among them. @default all */
  readonly jobs?: readonly string[] | undefined;
  /** A probe passes all the same. @default false */
  readonly sparesProbe?: boolean | undefined;
  /** It ends when the node's Nomad agent restarts. @default false */
  readonly endsWithRestart?: boolean | undefined;
}

/** Drover's own probe needs no registry and no secret. */
const OUTSIDE_NODE: readonly TaskFault[] = ["pull", "login", "template", "vault"];

/** The faults of nodes and jobs, and which allocations they hit. */
export class TaskFaults {
  readonly ofNodes = new Map<string, NodeFault | undefined>();
  /** By the job's id. */
  readonly ofJobs = new Map<string, JobFault | undefined>();

  of({ job, nodeId }: Placement): JobFault | undefined {
    if (job.fault) return { how: job.fault };
    const family = job.id.split("/")[0] ?? "";
    const ofNode = this.ofNodes.get(nodeId);
    const isHit = ofNode?.jobs?.includes(family) ?? true;
    if (isProbeJob(job.id)) {
      const isOwn = job.image === PROBE_IMAGE;
      const isSpared =
        ofNode?.sparesProbe || (isOwn && OUTSIDE_NODE.some((how) => how === ofNode?.how));
      return isHit && !isSpared ? ofNode : undefined;
    }
    return [isHit ? ofNode : undefined, this.ofJobs.get(family)].find(
      (fault) => fault && (fault.how !== "check" || job.check),
    );
  }

  /** Whether a fault keeps a running allocation from serving now. */
  failsChecks(allocation: Placement): boolean {
    const fault = this.of(allocation);
    return fault?.how === "check" && fault.hitsRunning === true;
  }
}
