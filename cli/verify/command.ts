import { type Command, InvalidArgumentError } from "commander";
import type { Config } from "../../core/contracts/config/index.ts";
import { nodePoolsOf } from "../../core/contracts/config/platform.ts";
import { LOCAL_STACK } from "../../core/contracts/local-stack.ts";
import { Duration } from "../../core/contracts/util/time.ts";
import { UserError } from "../../views/errors.ts";
import { busOption, configOption, isLocal, tableOption } from "../deployment.ts";
import { printError } from "../output.ts";
import type { Options } from "./verification.ts";

/** Adds the options that `drover verify` and `drover drill` share. */
export function withTestOptions(command: Command): Command {
  return command
    .addOption(configOption())
    .addOption(tableOption())
    .addOption(busOption())
    .option(
      "--node-pool <name>",
      "the test service's node pool (default: default, or else the first pool)",
    )
    .option("--namespace <name>", "the test service's Nomad namespace", "default")
    .option("--image <name>", "a BusyBox image", "public.ecr.aws/docker/library/busybox:1.37")
    .option("--ingress <url>", "where to send requests (default: the service's own URL)", readUrl)
    .option("--timeout <duration>", "how long each check may wait", durationUpTo("15m"), "3m");
}

export function readUrl(text: string): string {
  if (/^https?:\/\//.test(text) && URL.canParse(text)) return text;
  throw new InvalidArgumentError("it must be a URL such as https://localhost:8443.");
}

export function durationUpTo(max: string): (text: string) => string {
  return (text) => {
    if (Duration("1s", max).safeParse(text).success) return text;
    throw new InvalidArgumentError(`it must be a duration from 1s to ${max}, such as 90s.`);
  };
}

/** The node pool of the test service. @throws {UserError} with the valid names. */
export function choosePool(config: Config, { nodePool }: Options): string {
  const pools = nodePoolsOf(config);
  const pool = nodePool ?? (pools.includes("default") ? "default" : pools[0]);
  if (pool && pools.includes(pool)) return pool;
  throw new UserError(`there is no node pool ${pool}: choose from ${pools.join(", ")}`);
}

/** Whether the deployment is that of `drover local`. An emulator of AWS has a local endpoint, too. */
export function isLocalStack({ name }: Config, variables: NodeJS.ProcessEnv): boolean {
  return isLocal(variables) && name === LOCAL_STACK.deployment;
}

/** Whether Nomad is the local stack's model, which runs no tasks. */
export function isNomadModel(variables: NodeJS.ProcessEnv): boolean {
  const model = variables[LOCAL_STACK.nomadModelVariable];
  return Boolean(model) && model === variables.NOMAD_ADDR;
}

export const SIMULATED_NOTICE =
  "This is drover local: the machines, the containers and their requests are simulated.";

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

/** Runs `work`, whose signal Ctrl-C aborts, so that it can clean up. The exit code is then 130. */
export async function interruptibly(
  command: string,
  work: (signal: AbortSignal) => Promise<void>,
): Promise<void> {
  const interruption = new AbortController();
  const interrupt = (): void => {
    printError(`interrupted: removing what drover ${command} has created`);
    interruption.abort(new UserError("interrupted"));
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  try {
    await work(interruption.signal);
  } finally {
    for (const signal of SIGNALS) process.off(signal, interrupt);
  }
  if (interruption.signal.aborted) process.exitCode = 130;
}
