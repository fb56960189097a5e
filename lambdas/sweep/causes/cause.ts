import { jobName } from "../../../core/cluster/job-names.ts";
import type { GroupName } from "../../../core/contracts/ids.ts";
import type { Cause, Denial, NodeDemand } from "../../../core/contracts/stored/causes.ts";
import { listed, quoted } from "../../../core/contracts/util/text.ts";
import { formatTime } from "../../../core/contracts/util/time.ts";
import type { FaultFinding } from "../faults.ts";

export type FoundCause = Cause & { readonly finding: FaultFinding };

/** The lasting obstacles between a group and a new node. */
export interface GroupView {
  readonly name: GroupName;
  /** The servers' fault, if it holds up the group's joins. */
  readonly servers?: FoundCause | undefined;
  readonly denial?: Denial | undefined;
  /** How the setup script fails, with the repair. */
  readonly setup?: string | undefined;
  readonly launches?: FailingLaunches | undefined;
  /** The shortage with Auto Scaling's reason, if EC2 launches nothing. */
  readonly notLaunched?: string | undefined;
  /** The maximum size, if it keeps these jobs waiting. */
  readonly maximum?: { readonly size: number; readonly jobs: readonly NodeDemand[] } | undefined;
}

export interface FailingLaunches {
  /** What has failed, and the repair. */
  readonly why: string;
  /** The latest machine that has failed to join. */
  readonly instanceId?: string;
  readonly isRefreshing?: boolean | undefined;
}

/** How EC2 says that it has no instance to give. Its message about a quota has the word "capacity", too. */
const NO_CAPACITY = /sufficient (\S+ )?capacity|InsufficientInstanceCapacity|no Spot capacity/i;

/** Why a group gets no new node. Each cause needs its own repair, and symptoms quote the first. */
export function causesOf(view: GroupView): FoundCause[] {
  const { name, servers, denial, setup, launches, notLaunched, maximum } = view;
  const causes: (Omit<FoundCause, "subject"> | "" | undefined)[] = [
    servers,
    setup && {
      finding: "setup-failing",
      title: `The setup script of ${name} fails`,
      why: setup,
      command: "drover deploy",
    },
    launches && {
      finding: "launches-failing",
      title: `The new machines of ${name} fail`,
      ...withNextStep(name, launches),
    },
    notLaunched && {
      finding: "group-short",
      code: "not-launched",
      title: `EC2 launches no instance for ${name}`,
      why: `${notLaunched}${NO_CAPACITY.test(notLaunched) ? " Give the group more instance types or zones." : ""} For the steps:`,
      command: "drover docs alarms group-short",
    },
    maximum && {
      finding: "group-at-maximum",
      title: `${name} is at its maximum size`,
      why: `${name} has reached its maximum of ${maximum.size}, and another node is needed for ${listed([...new Set(maximum.jobs.map(jobName))])}. Raise the group's maximum (maxSize), or run fewer allocations. To see what waits:`,
      command: "drover status --jobs",
    },
    // Each cause above keeps a node away by itself, while the denied action may concern another operation.
    denial && {
      finding: "group-blocked",
      code: denial.action,
      title: `AWS denies ${denial.action} for ${name}`,
      why: `AWS has denied ${denial.action} to the function ${denial.caller} since ${formatTime(denial.since)}, which holds up its work on ${name}. Allow the action in the policy that denies it, which may be the function's role, its permissions boundary, a service control policy or an endpoint policy. For the steps:`,
      command: "drover docs alarms aws-refused",
    },
  ];
  return causes.flatMap((cause) => (cause ? { subject: name, ...cause } : []));
}

function withNextStep(
  group: GroupName,
  { why, instanceId, isRefreshing }: FailingLaunches,
): Pick<Cause, "why" | "command"> {
  if (isRefreshing)
    return {
      why: `${why} An instance refresh is replacing the working machines. Cancel it first:`,
      command: `aws autoscaling cancel-instance-refresh --auto-scaling-group-name ${quoted(group)}`,
    };
  return instanceId
    ? { why: `${why} For that machine's history:`, command: `drover history ${instanceId}` }
    : { why: `${why} For the steps:`, command: "drover docs alarms launches-failing" };
}
