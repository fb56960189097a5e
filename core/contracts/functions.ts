import { ALL_FLOWS, type Receiver, SERVER_FLOWS } from "./names.ts";

/** What the stack, the CLI and the local cluster need to know of a function. No field has a default. */
interface FunctionEntry {
  /** It is deployed if the configuration has this section. */
  readonly section: "always" | "rotate" | "runbooks" | "notifications" | "cluster" | "platform";
  /** The minutes from one start by the clock to the next, or null if only events start it. */
  readonly everyMinutes: number | null;
  /** The functions to whose queues it may send, if they are deployed. */
  readonly hintsTo: readonly Receiver[];
  /**
   * `storm`: many events at once, so it scales up to `functions.maxConcurrency`. `light`: Lambda's minimum of two
   * instances is enough. `batched`: light, and messages of some seconds arrive together. `snapshots`: light, with
   * five minutes and a large disk.
   */
  readonly load: "storm" | "light" | "batched" | "snapshots";
  /** A function that calls nothing in the VPC runs outside it, where it needs no NAT gateway. */
  readonly isInVpc: boolean;
  /** Files and folders of the repository that it reads. They have the same path in its working directory. */
  readonly files: readonly string[];
}

/** Drover's functions. The handler of each is `lambdas/<name>/index.ts`. */
export const FUNCTIONS = {
  /** Empties a client before it leaves, and cleans up after it. */
  "drain-client": {
    section: "always",
    everyMinutes: null,
    hintsTo: ["drain-client", "join-client"],
    load: "storm",
    isInVpc: true,
    files: [],
  },
  /** Gives a new client its credentials, and lets it in when it is healthy. */
  "join-client": {
    section: "always",
    everyMinutes: null,
    hintsTo: ["drain-client"],
    load: "storm",
    isInVpc: true,
    files: [],
  },
  /** Keeps nodes outside Auto Scaling in Consul's catalog. */
  "register-node": {
    section: "always",
    everyMinutes: null,
    hintsTo: [],
    load: "storm",
    isInVpc: true,
    files: [],
  },
  /** Diagnoses, restarts and replaces unhealthy clients. */
  "heal-node": {
    section: "always",
    everyMinutes: null,
    hintsTo: ["drain-client"],
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Finds what no event has reported, and sends the overdue ticks of every flow again. */
  sweep: {
    section: "always",
    everyMinutes: 1,
    hintsTo: ALL_FLOWS,
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Lists the services, finds the jobs that Nomad can't place, and grows and shrinks the groups that have `capacity`. */
  "scale-pools": {
    section: "always",
    everyMinutes: 1,
    hintsTo: ["drain-client"],
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Rotates credentials. */
  "rotate-tokens": {
    section: "rotate",
    everyMinutes: 5,
    hintsTo: [],
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Does what operators ask for. */
  "run-runbook": {
    section: "runbooks",
    everyMinutes: 5,
    hintsTo: ["drain-client", "heal-node", "drain-server"],
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Tells people what the others report. */
  notify: {
    section: "notifications",
    everyMinutes: null,
    hintsTo: [],
    load: "batched",
    isInVpc: false,
    files: [],
  },
  /** Signs the keys of machines. */
  "issue-certificates": {
    section: "cluster",
    everyMinutes: 1,
    hintsTo: [],
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Lets a new server in when it votes. */
  "join-server": {
    section: "cluster",
    everyMinutes: null,
    hintsTo: ["snapshot-servers"],
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Repairs a server, or takes it out without losing the quorum. */
  "drain-server": {
    section: "cluster",
    everyMinutes: 1,
    hintsTo: SERVER_FLOWS,
    load: "light",
    isInVpc: true,
    files: [],
  },
  /** Sets up new servers or restores them, and keeps their policies up to date. */
  "first-start": {
    section: "cluster",
    everyMinutes: 1,
    hintsTo: [],
    load: "snapshots",
    isInVpc: true,
    files: ["infra/policies"],
  },
  /** Stores snapshots of the servers' data. */
  "snapshot-servers": {
    section: "cluster",
    everyMinutes: 15,
    hintsTo: [],
    load: "snapshots",
    isInVpc: true,
    files: [],
  },
  /** Submits the platform's jobs. */
  "submit-jobs": {
    section: "platform",
    everyMinutes: 1,
    hintsTo: [],
    load: "light",
    isInVpc: true,
    files: ["jobs"],
  },
} as const satisfies Readonly<Record<string, FunctionEntry>>;

export type FunctionName = keyof typeof FUNCTIONS;
export const FUNCTION_NAMES = Object.keys(FUNCTIONS) as readonly FunctionName[];

/** A function that needs neither a cluster that Drover has created nor the platform. */
export type CoreFunction = {
  [Name in FunctionName]: (typeof FUNCTIONS)[Name]["section"] extends "cluster" | "platform"
    ? never
    : Name;
}[FunctionName];
export const CORE_FUNCTIONS: readonly CoreFunction[] = FUNCTION_NAMES.filter(
  (name): name is CoreFunction => !["cluster", "platform"].includes(FUNCTIONS[name].section),
);

/** Whether Drover has created an alarm for this deployment. Those of `prod-eu` begin with `prod-`, too. */
export function isAlarmOf(deployment: string, alarmName: string): boolean {
  if (alarmName === `${deployment}-ingress-down`) return true;
  return FUNCTION_NAMES.some((part) => alarmName.startsWith(`${deployment}-${part}-`));
}
