import { createInterface } from "node:readline";
import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { EC2Client, TerminateInstancesCommand } from "@aws-sdk/client-ec2";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import { VARIABLES } from "../../core/clients/http/variables.ts";
import { createClusterCache } from "../../core/clients/nomad/cluster.ts";
import { createServicesReader } from "../../core/clients/nomad/services.ts";
import type { JobRef } from "../../core/cluster/ports/workloads.ts";
import type { Product } from "../../core/contracts/stored/snapshots.ts";
import { secondsBetween, secondsOf } from "../../core/contracts/util/time.ts";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import type { TableConnection } from "../../views/sources/table.ts";
import type { Configured } from "../deployment.ts";
import type { Result } from "../doctor/finding.ts";
import { printError } from "../output.ts";
import { REAL } from "../servers.ts";
import { type Options, Verification } from "../verify/verification.ts";

/** The options of `drover drill`. */
export interface DrillOptions extends Options {
  readonly within: string;
  readonly keptPool?: string;
  /** Whether the command holds the deployment's lease, so that no other drill is running. */
  readonly hasLease?: boolean;
}

/** Matches the ids of all drills' jobs. The group is the drill's name. */
export const DRILL_JOB = /^drover-drill-([a-z-]+?)-[0-9a-f]{8}(?:-[a-z]+)?$/;

export function isDrillJob({ jobId }: JobRef): boolean {
  return DRILL_JOB.test(jobId);
}

/** The last line of progress is repeated after so long without a new one. */
const REPEAT_SECONDS = 20;

/** One run of one drill. A drill refuses by throwing a `UserError`, which is reported as "could not check". */
export class Drill extends Verification {
  declare readonly options: DrillOptions;
  readonly table: () => Promise<TableConnection>;
  readonly variables: Configured["variables"];
  readonly withinSeconds: number;
  readonly autoScaling = openClient(AutoScalingClient);
  readonly ec2 = openClient(EC2Client);
  readonly nodeCache = createClusterCache();
  readonly listServices = createServicesReader();
  /** What continues in the cluster if the drill is interrupted now. */
  ongoing = "this drill has caused no fault";
  readonly #name: string;
  readonly #startedAt = REAL.now();
  #lastProgress = "";
  #repetition: NodeJS.Timeout | undefined;

  constructor(
    name: string,
    { config, table, variables }: Configured,
    options: DrillOptions,
    pool: string,
    signal: AbortSignal,
  ) {
    super(config, options, pool, signal, `drover-drill-${name}`);
    this.#name = name;
    this.table = table;
    this.variables = variables;
    this.withinSeconds = secondsOf(options.within);
  }

  /** A product's API. Nomad's is bound to no namespace. Don't keep it, since the tunnels can move. */
  api(product: Product): ApiHttp {
    const http = this.servers[product === "nomad" ? "anyNamespace" : product];
    if (http) return http;
    const { address, token } = VARIABLES[product];
    throw new UserError(`the drill also needs ${address} and ${token}`);
  }

  /** Prints a line to standard error, unless it is the last one. A timer repeats it, so that no wait is silent. */
  showProgress(text: string): void {
    if (text === this.#lastProgress) return;
    this.#lastProgress = text;
    this.#printProgress(text);
    this.#repeatProgress();
  }

  #repeatProgress(): void {
    clearInterval(this.#repetition);
    const repeat = (): void => this.#printProgress(`${this.#lastProgress} (still waiting)`);
    this.#repetition = setInterval(repeat, REPEAT_SECONDS * 1_000).unref();
  }

  #printProgress(text: string): void {
    printError(`${`+${secondsSince(this.#startedAt)}s`.padStart(7)}  ${this.#name}: ${text}`);
  }

  /** Says what the drill is about to do, and asks. @throws {UserError} without the user's consent. */
  async confirm(plan: string): Promise<void> {
    printError(`In ${this.config.name}, the drill ${this.#name} ${plan}`);
    if (this.options.yes) return;
    const answer = await this.ask("Go on? (yes or no)");
    if (answer === undefined)
      throw new UserError("no fault was caused: answer in a terminal, or pass --yes");
    if (!/^y(es)?$/i.test(answer)) throw new UserError("no fault was caused, as you have answered");
  }

  /**
   * Asks on standard error, so that `--json` stays readable. The wait is limited, since the drill holds the deployment's lease.
   * @returns undefined without a terminal, or without an answer in time.
   */
  async ask(question: string): Promise<string | undefined> {
    if (!process.stdin.isTTY) return undefined;
    clearInterval(this.#repetition);
    printError(question);
    const lines = createInterface({ input: process.stdin, signal: this.signal });
    const timer = setTimeout(() => lines.close(), this.withinSeconds * 1_000);
    const { value } = await lines[Symbol.asyncIterator]().next();
    clearTimeout(timer);
    lines.close();
    this.#repeatProgress();
    this.signal.throwIfAborted();
    return value?.trim();
  }

  /** The last step before the call that ends an instance. @throws if the drill has been interrupted. */
  commitToFault(instance: string): void {
    this.signal.throwIfAborted();
    this.ongoing = `the termination and replacement of ${instance} continue: drover history ${instance} --follow`;
  }

  /** Terminates an instance without a shutdown of its operating system. */
  async cutPower(instance: string): Promise<void> {
    this.commitToFault(instance);
    await this.ec2.send(
      new TerminateInstancesCommand({ InstanceIds: [instance], SkipOsShutdown: true }),
    );
    this.showProgress(`EC2 is terminating ${instance} without a shutdown`);
  }

  override async cleanUp(): Promise<Result[]> {
    if (this.signal.aborted) this.showProgress(this.ongoing);
    this.showProgress("cleaning up");
    return super.cleanUp().finally(() => clearInterval(this.#repetition));
  }
}

/** Refuses the drill unless a precondition has passed. */
export function requireOk({ state, text, fix }: Result, refusal: string): void {
  if (state !== "ok") throw new UserError(`${refusal}: ${text}${fix ? ` (${fix})` : ""}`);
}

export function secondsSince(start: Date): number {
  return Math.round(secondsBetween(start, REAL.now()));
}
