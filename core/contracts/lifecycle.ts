/** An instance's lifecycle state in its Auto Scaling group. */
export interface Lifecycle {
  /** As Auto Scaling spells it: `InService`, `Terminating:Wait`, `Warmed:Pending:Proceed`, … */
  readonly name: string;
  /** `other`: in standby, detaching, at rest in the warm pool, or a state that Drover does not know. */
  readonly stage:
    | "launching"
    | "in-service"
    | "terminating"
    | "replacing-root-volume"
    | "root-volume-replaced"
    | "detaching"
    | "stopped"
    | "other";
  /** Where it is in relation to the hooks of its stage. `retained`: a hook was abandoned, and the group keeps it. */
  readonly hooks: "before" | "waiting" | "passed" | "retained";
  /** It is in the warm pool, or on its way into or out of it. */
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

/** Whether it is on its way into service, and not into the warm pool. */
export function isLaunching({ lifecycleState }: Member): boolean {
  const { stage, isWarmed } = lifecycleOf(lifecycleState);
  return stage === "launching" && !isWarmed;
}

export function isTerminating({ lifecycleState }: Member): boolean {
  return lifecycleOf(lifecycleState).stage === "terminating";
}

/** Whether it is terminating and its tasks can still be drained, since it has not passed its hooks. */
export function isHeldForDrain({ lifecycleState }: Member): boolean {
  const { stage, hooks } = lifecycleOf(lifecycleState);
  return stage === "terminating" && (hooks === "before" || hooks === "waiting");
}
