import type { ModelJob, TaskFault } from "./job.ts";

interface Placement {
  readonly job: ModelJob;
  readonly nodeId: string;
}

/** What is wrong with the tasks of a job on every node, as when its database is away. */
export interface JobFault {
  readonly how: TaskFault;
  /**
   * For `check`: tasks that already run fail their checks too, and all pass them again when the fault ends.
   * @default it hits only the tasks that start, and stays with them
   */
  readonly hitsRunning?: boolean | undefined;
}

/** What is wrong with a machine whose agent and task driver look healthy. */
export interface NodeFault extends JobFault {
  /** The ids of the jobs that it hits, with the jobs that they launch. @default all */
  readonly jobs?: readonly string[] | undefined;
}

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
