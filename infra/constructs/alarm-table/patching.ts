import { Duration } from "aws-cdk-lib";
import { Metric } from "aws-cdk-lib/aws-cloudwatch";
import type { Config } from "../../../core/contracts/config/index.ts";
import { patchedGroups } from "../../../core/contracts/config/patching.ts";
import { FUNCTIONS, type FunctionName } from "../../../core/contracts/functions.ts";
import { failedBuildsRule, METRICS } from "../../../core/contracts/names.ts";
import { type AlarmTable, CHECKS, IN_A_LOOK, type MetricSource } from "./entry.ts";

const OF_PATCHING = {
  of: ["run-runbook"],
  isNeeded: (config: Config) => patchedGroups(config).length > 0,
  withinMinutes: 2 * FUNCTIONS["run-runbook"].everyMinutes,
  commands: ["drover runs"],
} as const;

/** Images, and the age of machines and programs. */
export const PATCHING_ALARMS = {
  "image-rejected": {
    ...OF_PATCHING,
    metric: METRICS.imageRejected,
    means:
      "Drover does not use the newest image: a machine from it did not come up, or it is not available from image.owners.",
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
} as const satisfies AlarmTable;
