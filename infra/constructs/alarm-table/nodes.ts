import { setupsOf } from "../../../core/contracts/config/cluster.ts";
import { hasKeptVolumes } from "../../../core/contracts/config/volumes.ts";
import { FLOW_NAMES, METRICS } from "../../../core/contracts/names.ts";
import { ALL_ENDED, type AlarmTable, ENDED, IN_WORK, OUTAGE, SINGLE_COUNT } from "./entry.ts";

const OF_KEPT_VOLUMES = {
  of: ["sweep"],
  isNeeded: hasKeptVolumes,
  withinMinutes: 5,
  commands: ["drover status"],
} as const;

/** Clients: their joins, drains, repairs and groups. */
export const NODE_ALARMS = {
  "left-behind": {
    of: ["drain-client", "join-client", "register-node", "drain-server"],
    metric: METRICS.leftBehind,
    means: "Drover could not remove everything that belonged to a node that is gone.",
    commands: [ALL_ENDED],
  },
  "drain-deadline-passed": {
    of: ["drain-client"],
    metric: METRICS.deadlinePassed,
    means: "The deadline of a drain passed before the node was empty.",
    commands: [IN_WORK, ENDED],
  },
  "ending-undrained": {
    of: ["drain-client"],
    metric: METRICS.endingUndrained,
    means: "Instances will soon end with tasks on them, since Drover can't use Nomad.",
    commands: [IN_WORK],
  },
  "hook-lost": {
    of: ["drain-client", "join-client"],
    metric: METRICS.hookLost,
    means: "A lifecycle hook ended before Drover completed it.",
    commands: [IN_WORK, ALL_ENDED],
  },
  "join-abandoned": {
    of: ["join-client", "join-server"],
    metric: METRICS.joinAbandoned,
    // Auto Scaling replaces one that fails, and a trial takes a bad image back within two launches.
    atLeast: 3,
    withinMinutes: 60,
    isSum: true,
    means: "Within an hour, three new instances did not come up in time.",
    commands: [IN_WORK, ENDED],
  },
  "join-breaker-open": {
    of: ["join-client"],
    metric: METRICS.joinBreakerOpen,
    // It stays on while the next launch is tried.
    withinMinutes: 20,
    means:
      "Too many new instances did not come up: they stay cordoned, and an instance refresh is cancelled.",
    commands: [IN_WORK, ENDED],
  },
  "volume-not-mounted": {
    of: ["join-client"],
    isNeeded: hasKeptVolumes,
    metric: METRICS.keptVolumeFailed,
    // It stays on from one failed launch to the next.
    withinMinutes: 60,
    means:
      "A new instance can't attach or mount its kept volume, so the jobs that use it are down. The instance's history has the error.",
    commands: [ENDED],
  },
  "volume-filling": {
    ...OF_KEPT_VOLUMES,
    metric: METRICS.volumeFilling,
    means: "A kept volume is filling up, or its usage can't be read.",
  },
  "volume-full": {
    ...OF_KEPT_VOLUMES,
    metric: METRICS.volumeFull,
    means: "A kept volume is nearly full, so writes are about to fail.",
  },
  "volume-unusable": {
    ...OF_KEPT_VOLUMES,
    metric: METRICS.volumeUnusable,
    means: "A kept volume's file system has failed, or a dynamic host volume hides it.",
  },
  "volume-backup-too-old": {
    ...OF_KEPT_VOLUMES,
    metric: METRICS.volumeBackupTooOld,
    means: "The backups of a kept volume are overdue.",
  },
  "introduction-intercepted": {
    of: ["join-client"],
    metric: METRICS.introductionIntercepted,
    means: "Somebody else may have taken the Vault secret id of a new instance.",
    commands: [IN_WORK, ENDED],
  },
  "repair-blocked": {
    of: ["heal-node", "drain-client"],
    metric: METRICS.repairBlocked,
    // It stays on from one healing of the node to the next, which waits for the tolerance again.
    withinMinutes: 15,
    means: "Services run on a broken node, and a job's local data keeps Drover from replacing it.",
    commands: [IN_WORK],
  },
  "work-held-off": {
    of: [...FLOW_NAMES, "drain-server", "run-runbook", "scale-pools"],
    metric: METRICS.heldOff,
    means:
      "An operation on a node was blocked for too long and cancelled, or a system job's failed update keeps a node cordoned.",
    commands: [ENDED],
  },
  "heal-breaker-open": {
    of: ["drain-client", "heal-node", "drain-server"],
    metric: METRICS.healBreakerOpen,
    ...OUTAGE,
    means: "Too many nodes are unhealthy or were replaced: Drover replaces no more of them.",
    commands: [IN_WORK],
  },
  "job-fills-disks": {
    of: ["heal-node"],
    metric: METRICS.jobFillsDisks,
    means: "One job has filled the disks of two nodes. The node's history names the job.",
    commands: [IN_WORK],
  },
  "instance-retained": {
    of: ["drain-client"],
    metric: METRICS.retained,
    means: "Auto Scaling retains an instance, which costs money and runs no jobs.",
    commands: [ENDED],
  },
  "drained-in-service": {
    of: ["drain-client"],
    metric: METRICS.leftOver,
    means: "A node was drained, but its instance is still in service.",
    commands: [ENDED],
  },
  "health-event-without-instances": {
    of: ["drain-client"],
    metric: METRICS.healthWithoutInstances,
    means: "AWS Health announces a change but names no instance.",
    commands: [IN_WORK],
  },
  "instance-refresh-failed": {
    of: ["sweep"],
    metric: METRICS.refreshFailed,
    ...SINGLE_COUNT,
    means: "An instance refresh failed or was rolled back.",
    commands: [ENDED],
  },
  "group-short": {
    of: ["sweep"],
    metric: METRICS.groupShort,
    // It stays on when a sweep is late.
    withinMinutes: 5,
    means:
      "A group stays below its desired capacity, and drover history capacity has Auto Scaling's reason.",
    commands: ["drover nodes"],
  },
  "group-unmanaged": {
    of: ["sweep"],
    metric: METRICS.groupUnmanaged,
    withinMinutes: 5,
    means:
      "A configured group does not exist, or lacks Drover's terminate hook, so instances end without a drain.",
    commands: ["drover status"],
  },
  "setup-failing": {
    of: ["sweep"],
    isNeeded: (config) => setupsOf(config).size > 0,
    metric: METRICS.setupFailing,
    withinMinutes: 5,
    means: "A group's setup script fails, so none of its machines can be added or replaced.",
    commands: [IN_WORK],
  },
  "launches-failing": {
    of: ["sweep"],
    metric: METRICS.launchesFailing,
    withinMinutes: 5,
    means: "A group's new machines fail, so a repair may fail too.",
    commands: ["drover status"],
  },
  "node-left-pool": {
    of: ["sweep"],
    metric: METRICS.nodeLeftPool,
    withinMinutes: 5,
    means:
      "A node has left its group's node pool, and may have the secrets of another pool's jobs. drover history capacity names it.",
    commands: ["drover nodes"],
  },
  "node-mismatch": {
    of: ["sweep"],
    metric: METRICS.nodeMismatch,
    withinMinutes: 5,
    means:
      "Several instances use one Nomad node id, or a group's nodes are in a node pool that the configuration does not name.",
    commands: ["drover status"],
  },
} as const satisfies AlarmTable;
