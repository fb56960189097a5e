import { Duration } from "aws-cdk-lib";
import { Metric } from "aws-cdk-lib/aws-cloudwatch";
import { METRICS, SERVER_FLOWS } from "../../../core/contracts/names.ts";
import { restoreTestName } from "../../../core/contracts/stored/snapshots.ts";
import { type AlarmTable, CHECKS, ENDED, IN_WORK, type MetricSource, OUTAGE } from "./entry.ts";

/** Servers and their snapshots. */
export const SERVER_ALARMS = {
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
    // It stays on when a sweep is late.
    withinMinutes: 5,
    means:
      "A Nomad server still counts as a voter in raft, but no running instance has its address.",
    commands: ["nomad operator raft list-peers"],
  },
  "start-held-up": {
    of: ["first-start"],
    metric: METRICS.startHeldUp,
    withinMinutes: 5,
    means:
      "The first start or a restore needs you, or the servers have not answered or had no leader for 15 minutes.",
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
} as const satisfies AlarmTable;
