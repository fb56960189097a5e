import { METRICS } from "../../../core/contracts/names.ts";
import { type AlarmTable, IN_WORK, OUTAGE } from "./entry.ts";

/** Users' jobs, and those of the platform. */
export const JOB_ALARMS = {
  "service-down": {
    severity: "urgent",
    of: ["sweep"],
    metric: METRICS.servicesDown,
    // It stays on when a sweep is late, and while a replica in a crash loop runs.
    withinMinutes: 5,
    means:
      "A service has had no healthy replica for 15 minutes, or too few for an hour; after another hour the alarm ends even if the fault lasts.",
    commands: [IN_WORK],
  },
  "job-waiting": {
    severity: "routine",
    of: ["scale-pools"],
    metric: METRICS.jobWaitSeconds,
    statistic: "Maximum",
    atLeast: 900,
    means: "A job has waited for placement for 15 minutes.",
    commands: [IN_WORK],
  },
  "platform-job-failing": {
    severity: "routine",
    of: ["submit-jobs"],
    metric: METRICS.jobFailing,
    withinMinutes: 5,
    means:
      "A job of the platform, such as Traefik or Prometheus, does not run or can't be updated.",
    commands: ["drover jobs"],
  },
  "signing-keys-not-published": {
    severity: "routine",
    of: ["submit-jobs"],
    metric: METRICS.keysNotPublished,
    ...OUTAGE,
    means:
      "Nomad's signing keys can't be copied to S3. Jobs can't assume their IAM roles once the key changes.",
    commands: ["nomad operator api /.well-known/openid-configuration"],
  },
  "platform-job-changed": {
    severity: "routine",
    of: ["submit-jobs"],
    metric: METRICS.jobChanged,
    means: "An operator has changed a job of the platform, so Drover no longer updates it.",
    commands: ["drover jobs"],
  },
} as const satisfies AlarmTable;
