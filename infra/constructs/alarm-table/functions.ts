import { Duration } from "aws-cdk-lib";
import { FUNCTION_NAMES } from "../../../core/contracts/functions.ts";
import { ALL_FLOWS, FLOW_NAMES, METRICS } from "../../../core/contracts/names.ts";
import { TIMINGS } from "../../../core/contracts/util/time.ts";
import { ALL_ENDED, type AlarmTable, CHECKS, IN_WORK, type MetricSource, OUTAGE } from "./entry.ts";

const period = Duration.minutes(1);

/** Drover's own functions, and the systems that they call. */
export const FUNCTION_ALARMS = {
  "dlq-not-empty": {
    of: FUNCTION_NAMES,
    metric: ({ work }: MetricSource) =>
      work.deadLetterQueue.metricApproximateNumberOfMessagesVisible({
        period,
        statistic: "Maximum",
      }),
    means: "Messages that Drover can't handle are in the dead-letter queue.",
    commands: [IN_WORK, CHECKS],
  },
  // An outage leaves no dead letter, and SQS leaves a message out of the age from its third delivery on.
  "messages-failing": {
    of: FUNCTION_NAMES,
    metric: METRICS.messageFailed,
    ...OUTAGE,
    means: "The function keeps failing to handle messages.",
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
    // It stays on between two attempts of an operation.
    withinMinutes: 20,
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
  "notification-unsent": {
    of: ["notify"],
    metric: METRICS.notificationUnsent,
    ...OUTAGE,
    means: "Drover could not notify people: Slack, the topic or the webhook takes no messages.",
    commands: [CHECKS],
  },
} as const satisfies AlarmTable;
