import { ALL_FLOWS, type Receiver, SERVER_FLOWS } from "./names.ts";

/** What the stack, the CLI and the local cluster need to know about a function. Every field is required. */
interface FunctionEntry {
  /** The function is deployed if the configuration has this section. `alarms.emails` stands in for `notifications`. */
  readonly section: "always" | "rotate" | "runbooks" | "notifications" | "cluster" | "platform";
  /** The schedule's interval in minutes, or null if only events start the function. */
  readonly everyMinutes: number | null;
  /** The functions to whose queues this function may send, if they are deployed. */
  readonly hintsTo: readonly Receiver[];
  /**
   * `storm`: many events at once, so the function scales up to `functions.maxConcurrency`. `light`: Lambda's minimum of two
   * instances is enough. `batched`: light, with a batching window of some seconds. `snapshots`: light, with a five-minute
   * timeout and a large disk.
   */
  readonly load: "storm" | "light" | "batched" | "snapshots";
  /**
   * How its default memory follows the size of the cluster: see `npm run bench -- size`. A function that reads every node
   * runs out of processor time first, which Lambda allots in proportion to memory.
   */
  readonly megabytesPerNode: number;
  /** A function that calls nothing in the VPC runs outside it, where it needs no NAT gateway. */
  readonly isInVpc: boolean;
  /** The repository's files and folders that the function reads. They keep their paths in its working directory. */
  readonly files: readonly string[];
}

/** Drover's functions. The handler of each is `lambdas/<name>/index.ts`. */
export const FUNCTIONS = {
  /** Drains a client before it leaves, and cleans up afterwards. */
  "drain-client": {
    section: "always",
    everyMinutes: null,
    hintsTo: ["drain-client", "join-client"],
    load: "storm",
    megabytesPerNode: 0.25,
    isInVpc: true,
    files: [],
  },
  /** Gives a new client its credentials, and completes its launch hook once it is healthy. */
  "join-client": {
    section: "always",
    everyMinutes: null,
    hintsTo: ["drain-client"],
    load: "storm",
    megabytesPerNode: 0,
    isInVpc: true,
    files: [],
  },
  /** Keeps nodes outside Auto Scaling in Consul's catalog. */
  "register-node": {
    section: "always",
    everyMinutes: null,
    hintsTo: [],
    load: "storm",
    megabytesPerNode: 0,
    isInVpc: true,
    files: [],
  },
  /** Diagnoses, restarts and replaces unhealthy clients. */
  "heal-node": {
    section: "always",
    everyMinutes: null,
    hintsTo: ["drain-client"],
    load: "light",
    megabytesPerNode: 0,
    isInVpc: true,
    files: [],
  },
  /** Detects what no event has reported, and resends the overdue ticks of every flow. */
  sweep: {
    section: "always",
    everyMinutes: 1,
    hintsTo: ALL_FLOWS,
    load: "light",
    megabytesPerNode: 5,
    isInVpc: true,
    files: [],
  },
  /** Lists the services, finds the jobs that Nomad can't place, and grows and shrinks the groups that have `capacity`. */
  "scale-pools": {
    section: "always",
    everyMinutes: 1,
    hintsTo: ["drain-client"],
    load: "light",
    megabytesPerNode: 5,
    isInVpc: true,
    files: [],
  },
  /** Rotates credentials. */
  "rotate-tokens": {
    section: "rotate",
    everyMinutes: 5,
    hintsTo: [],
    load: "light",
    megabytesPerNode: 0,
    isInVpc: true,
    files: [],
  },
  /** Runs the runbooks that operators request. */
  "run-runbook": {
    section: "runbooks",
    everyMinutes: 5,
    hintsTo: ["drain-client", "heal-node", "drain-server"],
    load: "light",
    megabytesPerNode: 5,
    isInVpc: true,
    files: [],
  },
  /** Sends notifications about the other functions' outcomes. */
  notify: {
    section: "notifications",
    everyMinutes: null,
    hintsTo: [],
    load: "batched",
    megabytesPerNode: 0,
    isInVpc: false,
    files: [],
  },
  /** Issues certificates for the machines' keys. */
  "issue-certificates": {
    section: "cluster",
    everyMinutes: 1,
    hintsTo: [],
    load: "light",
    megabytesPerNode: 5,
    isInVpc: true,
    files: [],
  },
  /** Completes a new server's launch hook once the server is a voter. */
  "join-server": {
    section: "cluster",
    everyMinutes: null,
    hintsTo: ["snapshot-servers"],
    load: "light",
    megabytesPerNode: 0,
    isInVpc: true,
    files: [],
  },
  /** Repairs a server, or removes it without losing quorum. */
  "drain-server": {
    section: "cluster",
    everyMinutes: 1,
    hintsTo: SERVER_FLOWS,
    load: "light",
    megabytesPerNode: 0,
    isInVpc: true,
    files: [],
  },
  /** Sets up new servers or restores them, and keeps their policies up to date. */
  "first-start": {
    section: "cluster",
    everyMinutes: 1,
    hintsTo: [],
    load: "snapshots",
    megabytesPerNode: 0,
    isInVpc: true,
    files: ["infra/policies"],
  },
  /** Stores snapshots of the servers' data. */
  "snapshot-servers": {
    section: "cluster",
    everyMinutes: 15,
    hintsTo: [],
    load: "snapshots",
    megabytesPerNode: 0,
    isInVpc: true,
    files: [],
  },
  /** Submits the platform's jobs. */
  "submit-jobs": {
    section: "platform",
    everyMinutes: 1,
    hintsTo: [],
    load: "light",
    megabytesPerNode: 0,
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
