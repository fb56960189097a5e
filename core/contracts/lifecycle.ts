/** An instance's lifecycle state in its Auto Scaling group. */
export interface Lifecycle {
  /** As Auto Scaling spells it: `InService`, `Terminating:Wait`, `Warmed:Pending:Proceed`, … */
  readonly name: string;
  /** `other`: in standby, running or hibernated in the warm pool, or a state that Drover does not know. */
  readonly stage:
    | "launching"
    | "in-service"
    | "terminating"
    | "replacing-root-volume"
    | "root-volume-replaced"
    | "detaching"
    | "stopped"
    | "other";
  /**
   * The instance's position relative to its stage's hooks. `retained`: a hook was abandoned, and the group keeps the
   * instance.
   */
  readonly hooks: "before" | "waiting" | "passed" | "retained";
  /** The instance is in the warm pool, or entering or leaving it. */
  readonly isWarmed: boolean;
}

const STAGES: Readonly<Record<string, Lifecycle["stage"]>> = {
  Pending: "launching",
  InService: "in-service",
  Terminating: "terminating",
  Terminated: "terminating",
  ReplacingRootVolume: "replacing-root-volume",
  RootVolumeReplaced: "root-volume-replaced",
  Detaching: "detaching",
  Detached: "detaching",
  Stopped: "stopped",
};

const HOOKS: Readonly<Record<string, Lifecycle["hooks"]>> = {
  Wait: "waiting",
  Proceed: "passed",
  Retained: "retained",
};

/** Parses a lifecycle state. @param name undefined for an instance in no group, whose stage is `other`. */
export function lifecycleOf(name = "in no group"): Lifecycle {
  const parts = name.split(":");
  const isWarmed = parts[0] === "Warmed";
  const [stage = "", step = ""] = parts.slice(isWarmed ? 1 : 0);
  const hooks = stage === "Terminated" ? "passed" : (HOOKS[step] ?? "before");
  return { name, stage: STAGES[stage] ?? "other", hooks, isWarmed };
}

interface Member {
  readonly lifecycleState: string;
}

export function isInService({ lifecycleState }: Member): boolean {
  return lifecycleOf(lifecycleState).stage === "in-service";
}

/** Whether the instance is launching into service, rather than into the warm pool. */
export function isLaunching({ lifecycleState }: Member): boolean {
  const { stage, isWarmed } = lifecycleOf(lifecycleState);
  return stage === "launching" && !isWarmed;
}

export function isTerminating({ lifecycleState }: Member): boolean {
  return lifecycleOf(lifecycleState).stage === "terminating";
}

/** Whether the instance is terminating but has not passed its hooks, so that its tasks can still be drained. */
export function isHeldForDrain({ lifecycleState }: Member): boolean {
  const { stage, hooks } = lifecycleOf(lifecycleState);
  return stage === "terminating" && (hooks === "before" || hooks === "waiting");
}

/** Without this process, a replacement gets no requests from the group's load balancer. */
export const REGISTERING_TARGETS = "AddToLoadBalancer";

const REPLACING_PROCESSES = ["Launch", "Terminate", "HealthCheck", "ReplaceUnhealthy"];

/** The suspended processes without which Auto Scaling does not replace an instance of the group completely. */
export function suspendedForReplacement(group: {
  readonly suspendedProcesses: readonly string[];
  readonly loadBalancer?: object;
}): string[] {
  const needed = [...REPLACING_PROCESSES, ...(group.loadBalancer ? [REGISTERING_TARGETS] : [])];
  return group.suspendedProcesses.filter((name) => needed.includes(name));
}
