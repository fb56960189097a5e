import { Duration } from "aws-cdk-lib";
import { type IMetric, Metric } from "aws-cdk-lib/aws-cloudwatch";
import type { IFunction } from "aws-cdk-lib/aws-lambda";
import type { Config } from "../../core/contracts/config/index.ts";
import { patchedGroups } from "../../core/contracts/config/patching.ts";
import { FUNCTION_NAMES, FUNCTIONS, type FunctionName } from "../../core/contracts/functions.ts";
import {
  ALL_FLOWS,
  FLOW_NAMES,
  failedBuildsRule,
  METRICS,
  type MetricName,
  SERVER_FLOWS,
} from "../../core/contracts/names.ts";
import { restoreTestName } from "../../core/contracts/stored/snapshots.ts";
import { TIMINGS } from "../../core/contracts/util/time.ts";
import type { WorkQueue } from "./events.ts";

/** The names of a function's alarms. */
export function alarmsOf(name: FunctionName, config?: Config): readonly AlarmName[] {
  return ALARM_NAMES.filter((alarm) => {
    const { of, isNeeded }: AlarmEntry = ALARMS[alarm];
    return of.includes(name) && (!isNeeded || (config && isNeeded(config, name)));
  });
}

/** The resources whose metrics AWS measures. */
export interface MetricSource {
  readonly deployment: string;
  readonly work: WorkQueue;
  readonly function: IFunction;
}

export interface AlarmEntry {
  /** The functions that write the metric. */
  readonly of: readonly FunctionName[];
  /** @default every deployment with one of these functions has the alarm */
  readonly isNeeded?: (config: Config, of: FunctionName) => boolean;
  /** For a level that is written several times a minute. @default the sum */
  readonly statistic?: "Maximum";
  /** One of Drover's own metrics, or one that AWS measures. */
  readonly metric: MetricName | ((source: MetricSource) => IMetric);
  /** One sentence for whoever is woken. */
  readonly means: string;
  /** The commands that list the nodes or rotations that it is about. */
  readonly commands: readonly string[];
  /** @default 1 */
  readonly atLeast?: number;
  /** The limit has to be reached in so many of the last five minutes. @default one minute is enough */
  readonly minutesOfFive?: number;
  /** The period, for metrics that are written less often than every minute. @default 1 */
  readonly withinMinutes?: number;
  /** The alarm goes off when nothing was measured for so long. @default silence means health */
  readonly silentMinutes?: number;
}

const period = Duration.minutes(1);
/** Minutes of five that make an outage, or a breaker that stays open. An election takes only seconds. */
const OUTAGE = { minutesOfFive: 3 };
/** Minutes from one look at the rotations to the next. */
const LOOK = FUNCTIONS["rotate-tokens"].everyMinutes;
/** Once in two looks: the alarm then stays on between them. */
const IN_A_LOOK = { withinMinutes: 2 * LOOK };

/** Nodes that Drover works on, and those with which it has finished. */
const IN_WORK = "drover status";
const ENDED = "drover outcomes --since 1h";
/** Also those whose outcome looks harmless. */
const ALL_ENDED = `${ENDED} --all`;
const ROTATIONS = "drover rotations";
const CHECKS = "drover doctor";

const OF_PATCHING = {
  of: ["run-runbook"],
  isNeeded: (config: Config) => patchedGroups(config).length > 0,
  withinMinutes: 2 * FUNCTIONS["run-runbook"].everyMinutes,
  commands: ["drover runs"],
} as const;

/** Every alarm, named like its heading in docs/alarms.md. */
export const ALARMS = {
  "dlq-not-empty": {
    of: FUNCTION_NAMES,
    metric: ({ work }: MetricSource) =>
      work.deadLetterQueue.metricApproximateNumberOfMessagesVisible({
        period,
        statistic: "Maximum",
      }),
    means: "Messages failed again and again, and are in the dead-letter queue.",
    commands: [IN_WORK, CHECKS],
  },
  "oldest-message": {
    of: FUNCTION_NAMES,
    metric: ({ work }: MetricSource) => work.queue.metricApproximateAgeOfOldestMessage({ period }),
    // A minute after a tick with the longest delay has become due, nobody is fetching messages.
    atLeast: TIMINGS.longestDelaySeconds + 60,
    minutesOfFive: 3,
    means: "Messages have waited in the queue for more than 5 minutes.",
    commands: [IN_WORK, CHECKS],
  },
  errors: {
    of: FUNCTION_NAMES,
    metric: ({ function: lambda }: MetricSource) => lambda.metricErrors({ period }),
    minutesOfFive: 2,
    means: "The function crashes or times out.",
    commands: [IN_WORK],
  },
  throttles: {
    of: FUNCTION_NAMES,
    metric: ({ function: lambda }: MetricSource) => lambda.metricThrottles({ period }),
    minutesOfFive: 3,
    means: "Lambda throttles the function.",
    commands: [IN_WORK],
  },
  "aws-refused": {
    of: [...ALL_FLOWS, "scale-pools"],
    metric: METRICS.awsRefused,
    means: "AWS refuses one of Drover's calls.",
    commands: [IN_WORK],
  },
  "unreadable-item": {
    // In the other functions the message fails, and ends as a dead letter.
    of: [...ALL_FLOWS, "sweep", "rotate-tokens", "run-runbook", "scale-pools"],
    metric: METRICS.unreadableItem,
    // It stays on between two overdue ticks.
    withinMinutes: 20,
    means: "An item of Drover's table can't be read, and the operation that needs it waits.",
    commands: [CHECKS],
  },
  "outcome-untold": {
    of: FLOW_NAMES,
    metric: METRICS.outcomeUntold,
    means: "Drover could not report how an operation on a node ended.",
    commands: [ALL_ENDED],
  },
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
  "nomad-unavailable": {
    of: FLOW_NAMES,
    metric: METRICS.nomadUnavailable,
    ...OUTAGE,
    means: "Drover can't use Nomad.",
    commands: [IN_WORK],
  },
  "nomad-token-too-narrow": {
    of: ["drain-client"],
    metric: METRICS.nomadTokenTooNarrow,
    means: "Drover's Nomad token may not read all allocations.",
    commands: [IN_WORK],
  },
  "hook-lost": {
    of: ["drain-client", "join-client"],
    metric: METRICS.hookLost,
    means: "A lifecycle hook ended before Drover completed it.",
    commands: [IN_WORK, ALL_ENDED],
  },
  "consul-unavailable": {
    of: FLOW_NAMES,
    metric: METRICS.consulUnavailable,
    ...OUTAGE,
    means: "Drover can't use Consul.",
    commands: [IN_WORK],
  },
  "vault-unavailable": {
    of: FLOW_NAMES,
    metric: METRICS.vaultUnavailable,
    ...OUTAGE,
    means: "Drover can't use Vault.",
    commands: [IN_WORK],
  },
  "join-abandoned": {
    of: ["join-client", "join-server"],
    metric: METRICS.joinAbandoned,
    // Auto Scaling replaces one that fails, and a trial takes a bad image back within two launches.
    atLeast: 3,
    withinMinutes: 60,
    means: "Within an hour, three new instances did not come up in time.",
    commands: [IN_WORK, ENDED],
  },
  "join-breaker-open": {
    of: ["join-client"],
    metric: METRICS.joinBreakerOpen,
    means:
      "Too many new instances did not come up: they stay cordoned, and an instance refresh is cancelled.",
    commands: [IN_WORK, ENDED],
  },
  "introduction-intercepted": {
    of: ["join-client"],
    metric: METRICS.introductionIntercepted,
    means: "Somebody else may have taken the Vault secret id of a new instance.",
    commands: [IN_WORK, ENDED],
  },
  "certificate-expiring": {
    of: ["issue-certificates"],
    metric: METRICS.certificateExpiring,
    withinMinutes: 5,
    means:
      "A machine uses a certificate with less than a third of its lifetime left, or can't renew it. The function's log names it.",
    commands: ["journalctl --unit drover-certificate"],
  },
  "certificate-request-failed": {
    of: ["issue-certificates"],
    metric: METRICS.certificateRequestFailed,
    ...OUTAGE,
    means:
      "A machine's request for a certificate keeps failing, or somebody else has written it. The function's log names it.",
    commands: [CHECKS],
  },
  "ca-expiring": {
    of: ["issue-certificates"],
    metric: METRICS.caExpiring,
    withinMinutes: 5,
    means: "The certificate of the cluster's CA has less than a third of its lifetime left.",
    commands: ["openssl x509 -noout -enddate -in /etc/nomad.d/tls/ca.pem"],
  },
  "certificates-unchecked": {
    of: ["issue-certificates"],
    metric: METRICS.certificateCheckSeconds,
    silentMinutes: 10,
    means: "No check of the certificates has finished for 10 minutes: new machines may get none.",
    commands: [CHECKS],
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
  "servers-without-leader": {
    of: ["drain-server"],
    metric: METRICS.serversWithoutLeader,
    ...OUTAGE,
    means:
      "Consul, Nomad or Vault has no leader, or does not let Drover see its servers. If most servers are terminated, run drover recover.",
    commands: [IN_WORK, CHECKS],
  },
  "servers-degraded": {
    of: ["drain-server"],
    metric: METRICS.serversDegraded,
    // A lost server is usually replaced in less time.
    atLeast: 12,
    withinMinutes: 15,
    means: "For 12 minutes the cluster has had fewer healthy servers than it should.",
    commands: [IN_WORK, ENDED],
  },
  "server-held-up": {
    of: SERVER_FLOWS,
    metric: METRICS.serverHeldUp,
    withinMinutes: 5,
    means: "A server has waited at its lifecycle hook for more than half an hour.",
    commands: [IN_WORK],
  },
  "raft-voter-without-instance": {
    of: ["sweep"],
    metric: METRICS.voterWithoutInstance,
    means: "A Nomad server still counts as a voter in raft, but its instance is gone.",
    commands: ["nomad operator raft list-peers"],
  },
  "instance-refresh-failed": {
    of: ["sweep"],
    metric: METRICS.refreshFailed,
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
  "sweep-source-unread": {
    of: ["sweep"],
    metric: METRICS.sweepBlind,
    ...OUTAGE,
    means: "The sweep can't read one of its sources.",
    commands: [CHECKS],
  },
  "sweep-not-running": {
    of: ["sweep"],
    metric: METRICS.sweepSeconds,
    silentMinutes: 5,
    means: "No sweep has finished for 5 minutes.",
    commands: [CHECKS],
  },
  "platform-job-failing": {
    of: ["submit-jobs"],
    metric: METRICS.jobFailing,
    withinMinutes: 5,
    means:
      "A job of the platform, such as Traefik or Prometheus, does not run or can't be updated.",
    commands: ["drover jobs"],
  },
  "signing-keys-not-published": {
    of: ["submit-jobs"],
    metric: METRICS.keysNotPublished,
    ...OUTAGE,
    means:
      "Nomad's signing keys can't be copied to S3. Jobs can't assume their IAM roles once the key changes.",
    commands: ["nomad operator api /.well-known/openid-configuration"],
  },
  "platform-job-changed": {
    of: ["submit-jobs"],
    metric: METRICS.jobChanged,
    means: "An operator has changed a job of the platform, so Drover no longer updates it.",
    commands: ["drover jobs"],
  },
  "rotation-taken-back": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationTakenBack,
    means: "A new credential could not be used: Drover has revoked it and kept the former one.",
    commands: [ROTATIONS],
  },
  "credential-expiring": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationExpiring,
    ...IN_A_LOOK,
    means: "A credential is about to expire, and no rotation has replaced it.",
    commands: [ROTATIONS],
  },
  "replaced-credential-still-used": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationStillUsed,
    ...IN_A_LOOK,
    means: "A credential that was replaced is still in use, so Drover does not revoke it.",
    commands: [ROTATIONS],
  },
  "rotation-held-up": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationHeldUp,
    ...OUTAGE,
    means: "A rotation waits for a server that Drover can't use.",
    commands: [ROTATIONS],
  },
  "rotation-unwatched": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationUnwatched,
    // An outage of the servers has its own alarms, and a restore ends it sooner.
    atLeast: 6,
    withinMinutes: 6 * LOOK,
    means: "Drover can't see the state of some rotations.",
    commands: [ROTATIONS],
  },
  "rotation-stranded": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationStranded,
    ...IN_A_LOOK,
    means: "A rotation was changed or removed during an attempt, so two credentials stay valid.",
    commands: [ROTATIONS],
  },
  "rotation-undone": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationUndone,
    ...IN_A_LOOK,
    means: "Drover could not give a machine its current credential, or not look for unused ones.",
    commands: [ROTATIONS],
  },
  "rotation-look-not-running": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationLookSeconds,
    silentMinutes: 3 * LOOK,
    means: `Drover has not checked the rotations for ${3 * LOOK} minutes.`,
    commands: [ROTATIONS],
  },
  "job-waiting": {
    of: ["scale-pools"],
    metric: METRICS.jobWaitSeconds,
    statistic: "Maximum",
    atLeast: 900,
    means: "A job has waited for placement for 15 minutes.",
    commands: [IN_WORK],
  },
  "image-rejected": {
    ...OF_PATCHING,
    metric: METRICS.imageRejected,
    means: "A machine from the newest image did not come up, so Drover does not use that image.",
  },
  "image-too-old": {
    ...OF_PATCHING,
    // The sweep watches the groups of a cluster that have no `patching`.
    of: ["run-runbook", "sweep"],
    isNeeded: (config: Config, of: FunctionName) =>
      of === "sweep" ? config.cluster !== undefined : OF_PATCHING.isNeeded(config),
    metric: METRICS.imageTooOld,
    means: "A group launches or runs an image that is older than its limit.",
    commands: [...OF_PATCHING.commands, CHECKS],
  },
  "software-too-old": {
    of: ["sweep"],
    metric: METRICS.softwareTooOld,
    ...IN_A_LOOK,
    means: "A program is a year old, or AWS will soon stop patching what Drover runs on.",
    commands: [CHECKS],
  },
  "patching-overdue": {
    ...OF_PATCHING,
    metric: METRICS.patchingOverdue,
    means:
      "A machine has passed its maximum age, and Drover has not replaced it. The outcome of the group's last run names the job that blocks it, and the rule that would allow it.",
  },
  "image-build-failed": {
    of: ["run-runbook"],
    isNeeded: ({ cluster }: Config) => cluster?.images !== undefined,
    metric: ({ deployment }: MetricSource) =>
      new Metric({
        namespace: "AWS/Events",
        metricName: "TriggeredRules",
        dimensionsMap: { RuleName: failedBuildsRule(deployment) },
        statistic: "Sum",
        period: Duration.days(1),
      }),
    means: "EC2 Image Builder could not build a machine image.",
    commands: ["aws imagebuilder list-image-pipelines"],
  },
  "start-held-up": {
    of: ["first-start"],
    metric: METRICS.startHeldUp,
    withinMinutes: 5,
    means: "New servers do not become a cluster, or the servers have lost their data.",
    commands: [IN_WORK],
  },
  "snapshot-too-old": {
    of: ["snapshot-servers"],
    metric: METRICS.snapshotSeconds,
    silentMinutes: 50,
    means: "For 50 minutes Drover has not stored snapshots of all of Consul, Vault and Nomad.",
    commands: ["drover restore --list"],
  },
  "restore-test-failed": {
    of: ["snapshot-servers"],
    metric: ({ deployment }: MetricSource) =>
      new Metric({
        namespace: "AWS/CodeBuild",
        metricName: "FailedBuilds",
        dimensionsMap: { ProjectName: restoreTestName(deployment) },
        statistic: "Sum",
        period: Duration.days(1),
      }),
    means: "The daily test could not restore the newest snapshots.",
    commands: ["drover restore --list"],
  },
  "restore-test-not-started": {
    of: ["snapshot-servers"],
    metric: ({ deployment }: MetricSource) =>
      new Metric({
        namespace: "AWS/Events",
        metricName: "FailedInvocations",
        dimensionsMap: { RuleName: restoreTestName(deployment) },
        statistic: "Sum",
        period: Duration.days(1),
      }),
    means: "EventBridge could not start the daily test of the snapshots.",
    commands: ["drover restore --list"],
  },
  "notification-unsent": {
    of: ["notify"],
    metric: METRICS.notificationUnsent,
    ...OUTAGE,
    means: "Drover could not notify people: Slack, the topic or the webhook takes no messages.",
    commands: [CHECKS],
  },
} as const satisfies Readonly<Record<string, AlarmEntry>>;
export type AlarmName = keyof typeof ALARMS;
export const ALARM_NAMES = Object.keys(ALARMS) as readonly AlarmName[];
