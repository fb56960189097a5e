import { formatTime } from "../../core/contracts/util/time.ts";

/** Something that needs a person. `drover status`, the doctor and the console show the same list of them. */
export interface Problem {
  readonly code: ProblemCode;
  /** `bad` is urgent. */
  readonly tone: "warn" | "bad";
  /** Somebody has chosen this state, so it is no fault, and does not change the doctor's exit code. */
  readonly isNote?: boolean | undefined;
  readonly title: string;
  /** The cause, and what to do about it. */
  readonly why: string;
  /** The same text as `why`, with a line for each fault and for the advice. */
  readonly whyLines?: readonly string[];
  /** A command that repairs the problem, or leads to the repair. It deletes no data. */
  readonly command: string;
  /** A command to run after the advice has been followed, and the words that announce it. It may delete data. */
  readonly afterwards?: { readonly text: string; readonly command: string } | undefined;
  readonly since?: Date | undefined;
  readonly subject?: Subject;
  /** Identifies a problem that has ended, so that a user can dismiss it. */
  readonly key?: string;
}

export type ProblemCode =
  | "servers"
  | "first-start"
  | "alarm"
  | "dead-letters"
  | "missing-group"
  | "missing-hook"
  | "setup"
  | "launches"
  | "group"
  | "sweep"
  | "unwatched"
  | "site"
  | "paused"
  | "failing-node"
  | "service"
  | "platform-job"
  | "local-data"
  | "lost-data"
  | "kept-volume"
  | "credential"
  | "run"
  | "stuck"
  | "node";

/** What a problem is about. The id of a service is `namespace/job`, and that of a mode is its group. */
export interface Subject {
  readonly kind:
    | "nodes"
    | "services"
    | "servers"
    | "sites"
    | "runs"
    | "rotations"
    | "dead-letters"
    | "alarms"
    | "mode";
  readonly id?: string;
}

/** A problem as one text, without its commands. */
export function describeProblem({ title, since, why }: Problem): string {
  return `${title}${since ? ` (since ${formatTime(since)})` : ""}: ${why}`;
}

/** The command that shows a function's latest errors. */
export function errorsOf(functionName: string): string {
  return `aws logs tail --since 15m --filter-pattern ERROR "$(aws lambda get-function-configuration --function-name ${functionName} --query LoggingConfig.LogGroup --output text)"`;
}
