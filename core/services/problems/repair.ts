import {
  type ClusterNode,
  hasFailedDeployment,
  type ServiceStatus,
} from "../../cluster/picture.ts";
import type { TaskGroup } from "../../cluster/ports/workloads.ts";
import { startedUnhealthy } from "../../cluster/replicas.ts";
import type { GroupName } from "../../contracts/ids.ts";
import { commandToEnd, type Mode } from "../../contracts/stored/mode.ts";
import type { Repair } from "../../contracts/stored/services.ts";
import { listed, quoted } from "../../contracts/util/text.ts";

/** For a task group that fits only the node with its kept volume, and can't be placed there. Other nodes would not help. */
export function keptRepairOf(group: GroupName, mode: Mode = "act"): Repair {
  const need = `It runs only on the node of ${group}, which has its kept volume.`;
  return mode === "act"
    ? {
        advice: `${need} See whether that node is being replaced, is cordoned or is full:`,
        command: "drover nodes",
        needsNode: true,
      }
    : {
        advice: `${need} In the mode ${mode}, Drover does not heal that node or admit its replacement. End the mode, for the group too if it has its own:`,
        command: commandToEnd(mode),
      };
}

/**
 * For a replica that waits for a sticky volume whose node is down or gone. Nomad keeps the claim on that volume, so neither a
 * new node nor a new volume helps. Drover never deletes a claim, since the job then starts empty.
 * @returns undefined if that is not the case.
 */
export function stickyRepairOf(
  service: ServiceStatus,
  nodes: ReadonlyMap<string, ClusterNode>,
  lacksCapacity: boolean,
): Repair | undefined {
  const { group, allocations, unplaced } = service;
  const volumes = group.volumes.filter(({ sticky }) => sticky).map(({ source }) => source);
  if (!unplaced || volumes.length === 0 || hasFailedDeployment(service)) return undefined;
  const byAge = allocations.toSorted((a, b) => +a.createdAt - +b.createdAt);
  const latest = [...new Map(byAge.map((each) => [each.name, each])).values()];
  const stranded = latest.filter(({ nodeId }) => (nodes.get(nodeId)?.status ?? "down") === "down");
  if (stranded.length === 0) {
    const mayBeForgotten = service.job.isStable && latest.length < group.count;
    const ofNode = lacksCapacity && { needsNode: true };
    return mayBeForgotten ? { ...unknownClaimRepairOf(group, volumes), ...ofNode } : undefined;
  }
  // The claims of the other replicas keep those with their data.
  const select = `.[] | select(.AllocID | IN(${stranded.map(({ id }) => `"${id}"`).join(", ")})).ID`;
  return {
    advice: `It waits for its sticky volume ${listed(volumes)}, whose node is down or gone. If that node will not return, create the volume on another one with nomad volume create. Then delete the claim on the lost volume. The replica starts without its data:`,
    command: [
      `${nomad(group, "volume claim list -json")} | jq -r ${quoted(select)}`,
      ` | xargs -I{} ${nomad(group, "volume claim delete -y")} {}`,
      ` && ${nomad(group, "job eval", group.jobId)}`,
    ].join(""),
  };
}

/** Nomad collects a lost allocation after an hour, and nothing then shows which claim was that replica's. */
function unknownClaimRepairOf(group: TaskGroup, volumes: readonly string[]): Repair {
  const filters = `-job=${quoted(group.jobId)} -group=${quoted(group.name)}`;
  return {
    advice: `It may wait for a sticky volume ${listed(volumes)} whose node is gone. Create the volume on another node with nomad volume create. If a claim names a lost volume, delete it with nomad volume claim delete, and run nomad job eval. The replica then starts without its data. To list the claims:`,
    command: `${nomad(group, "volume claim list")} ${filters}`,
  };
}

/** Adds to the advice that Drover is paused, since nobody then repairs the task group's nodes. */
export function withPause(repair: Repair, isPaused: boolean): Repair {
  const pause = "Drover is paused, so it neither heals nor adds nodes.";
  return isPaused ? { ...repair, advice: `${pause} ${repair.advice}` } : repair;
}

/**
 * What a person can do about a task group that has a fault. Drover leaves these commands to the owner: a revert discards
 * the owner's version, and scaling may deploy a broken one. It only retries a scaling that lacked capacity.
 */
export function repairOf(service: ServiceStatus, healthy: number, lacksCapacity: boolean): Repair {
  const { group, type, job, allocations, deployment, history, unplaced } = service;
  const hasFailed = hasFailedDeployment(service);
  const wanted = allocations.filter(({ desiredStatus }) => desiredStatus === "run");
  const hasFailedReplica = wanted.some(({ clientStatus }) => clientStatus === "failed");
  const isVersionBroken = allocations.some(
    (each) => each.version === job.version && (startedUnhealthy(each) || each.cause),
  );
  const ofNode = lacksCapacity && !isVersionBroken && { needsNode: true };
  // No revert is advised if the new version only lacked capacity: its running replicas work, and a revert would replace
  // them.
  const isVersionGone = !deployment && !allocations.some(({ version }) => version === job.version);
  if (
    history?.revertTo !== undefined &&
    (isVersionBroken || healthy === 0 || (isVersionGone && !lacksCapacity))
  ) {
    const prevention = group.autoRevert
      ? ""
      : " Only with auto_revert in the update block does it revert the job itself.";
    return {
      advice: `Nomad does not replace the allocations of a failed deployment.${prevention} Revert to version ${history.revertTo}, the last stable one.`,
      command: nomad(group, "job revert", group.jobId, history.revertTo),
      ...ofNode,
    };
  }
  if (hasFailed && type !== "system") {
    if (hasFailedReplica && group.rescheduleAttempts !== undefined) return resubmission(group);
    const first = isVersionBroken
      ? "Correct the cause"
      : lacksCapacity && "Make sure that a node can take it";
    const submit = first ? `${first}, then submit` : "Submit";
    return {
      advice: `Nomad does not replace the allocations of a failed deployment. ${submit} the job again. Scaling to the same count resubmits it unchanged.`,
      command: nomad(group, "job scale", group.jobId, group.name, group.count),
      ...ofNode,
    };
  }
  if (deployment?.status === "paused") {
    return {
      advice: "Nomad places nothing while the deployment is paused.",
      command: nomad(group, "deployment resume", deployment.id),
    };
  }
  if (deployment?.awaitsPromotion) {
    return {
      advice: "If the canaries work, promote them.",
      command: nomad(group, "job promote", group.jobId),
    };
  }
  if (unplaced) {
    return {
      advice: "Nomad places it once a node can take it. To see whether a new node would help:",
      command: "drover status --jobs",
      ...ofNode,
    };
  }
  if (hasFailedReplica && group.rescheduleAttempts === 0 && type !== "system")
    return resubmission(group);
  if (wanted.length === 0 || hasFailedReplica) {
    return {
      advice:
        "Correct the cause, then force a reschedule. Otherwise Nomad may wait an hour, or never retry.",
      command: nomad(group, "job eval -force-reschedule", group.jobId),
    };
  }
  return {
    advice: "Find the cause in the job's allocations, checks and task events:",
    command: `drover services ${quoted(`${group.namespace}/${group.jobId}`)}`,
  };
}

/**
 * With `reschedule { attempts = 0 }`, neither scaling nor a forced reschedule replaces a failed allocation. Nor does either of them
 * after a failed deployment has used up the attempts. A change of the task group does.
 */
function resubmission(group: TaskGroup): Repair {
  const edit = `(.Job.TaskGroups[] | select(.Name == ${JSON.stringify(group.name)}).Meta.resubmitted_at) = (now | todate)`;
  return {
    advice:
      "Its reschedule block can keep Nomad from replacing the failed allocation. Correct the cause, then submit a changed job. This command changes only the group's meta, which replaces all its replicas as an update does.",
    command: `${nomad(group, "job inspect", group.jobId)} | jq ${quoted(edit)} | nomad job run -json -`,
  };
}

function nomad({ namespace }: TaskGroup, command: string, ...args: (string | number)[]): string {
  const words = args.map((each) => quoted(String(each)));
  const flags = `-namespace=${quoted(namespace)}${words[0]?.startsWith("-") ? " --" : ""}`;
  return ["nomad", command, flags, ...words].join(" ");
}
