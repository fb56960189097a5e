import { Command, InvalidArgumentError } from "commander";
import type { Config } from "../../core/contracts/config/index.ts";
import { runsGrafana } from "../../core/contracts/config/ingress-and-metrics.ts";
import { nodePoolsOf } from "../../core/contracts/config/platform.ts";
import { Duration } from "../../core/contracts/util/time.ts";
import { UserError } from "../../views/errors.ts";
import {
  busOption,
  configOption,
  type DeploymentOptions,
  findConfigured,
  tableOption,
} from "../deployment.ts";
import {
  conclude,
  type Finding,
  printFinding,
  type Result,
  runCheck,
  unknown,
  unsure,
} from "../doctor/finding.ts";
import { checkSubscriptions } from "../doctor/subscriptions.ts";
import { ask } from "../input.ts";
import { printError } from "../output.ts";
import { checkPlacement, checksOf } from "../verify/checks.ts";
import { checkConnection } from "../verify/connection.ts";
import { checkReplacement } from "../verify/disrupt.ts";
import { checkGrafana } from "../verify/grafana.ts";
import { type Check, type Options, Verification } from "../verify/verification.ts";

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

/** `drover verify`: proves with a small service that the cluster works. */
export function verifyCommand(): Command {
  return new Command("verify")
    .description("run a small service on the cluster, check that it works, and remove it")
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
    .option(
      "--grafana <url>",
      "where Grafana is (default: its ingress, or through Session Manager)",
      readUrl,
    )
    .option("--timeout <duration>", "how long each check may wait", readTimeout, "3m")
    .option("--disrupt", "also replace one client while the service gets requests")
    .option("--yes", "do not ask before --disrupt")
    .option("--json", "print JSON: a list of {about, state, text, fix}")
    .addHelpText(
      "after",
      `
It uses NOMAD_ADDR, NOMAD_TOKEN, VAULT_ADDR and VAULT_TOKEN. Without NOMAD_ADDR it reaches a cluster that Drover has
created as drover connect does, and reads the management tokens from Secrets Manager. It reaches any other cluster at
nomad.address of the configuration. "drover docs verify" says more.

Exit codes:
  0    all is well
  1    something is wrong
  2    nothing is wrong, but something could not be checked
  130  interrupted`,
    )
    .action(verify);
}

async function verify(given: Omit<Options, "config"> & DeploymentOptions): Promise<void> {
  const { config, file, named } = await findConfigured(given, given.disrupt ? "change" : "read");
  const options = { ...given, ...named, config: file };
  const pool = choosePool(config, options);
  if (options.disrupt && !options.yes) await confirm(config, pool, options);

  const interruption = new AbortController();
  const interrupt = (): void => {
    printError("interrupted: removing what drover verify has created");
    interruption.abort(new UserError("interrupted"));
  };
  const run = new Verification(config, options, pool, interruption.signal);
  const findings: Finding[] = [];
  const report = (found: readonly Finding[]): void => {
    findings.push(...found);
    if (!options.json) found.forEach(printFinding);
  };
  for (const signal of SIGNALS) process.on(signal, interrupt);
  try {
    await runChecks(run, report);
    if (!run.signal.aborted) report(await checkAlarmSubscribers(config));
  } finally {
    report(await runCheck(["clean-up", () => run.cleanUp()]));
    for (const signal of SIGNALS) process.off(signal, interrupt);
  }
  conclude(findings, options.json);
  if (interruption.signal.aborted) process.exitCode = 130;
}

/**
 * Runs the checks in stages, concurrently within a stage. If the connection or the placement has failed, later checks are skipped.
 */
async function runChecks(run: Verification, report: (found: Finding[]) => void): Promise<void> {
  const stages: Readonly<Record<string, Check>>[] = [
    { connection: checkConnection },
    { placement: checkPlacement },
    checksOf(run.config),
    run.options.disrupt ? { replacement: checkReplacement } : {},
  ];
  const prerequisites = ["connection", "placement"];
  for (const stage of stages) {
    const failed = prerequisites.find((about) => run.passed.get(about) === false);
    const runUnlessSkipped = async (check: Check): Promise<Result[]> => {
      run.signal.throwIfAborted();
      return [
        failed ? unsure(`skipped, since the ${failed} check did not pass`) : await check(run),
      ];
    };
    const started = Object.entries(stage).map(([about, check]) =>
      runCheck([about, () => runUnlessSkipped(check)]),
    );
    for await (const found of started) {
      for (const { about, state } of found) run.passed.set(about, state === "ok");
      report(found);
    }
    // Check Grafana before the replacement stage, which can move Grafana.
    if ("metrics" in stage && !failed) report(await inspectGrafana(run));
  }
}

/**
 * The Grafana check needs access to the platform's namespace and to Session Manager, which the other checks do not. So
 * if Grafana can't be checked, that affects the exit code only if `--grafana` was passed.
 */
async function inspectGrafana(run: Verification): Promise<Finding[]> {
  if (!runsGrafana(run.config.platform) || run.signal.aborted) return [];
  const found = await runCheck(["Grafana", async () => [await checkGrafana(run)]]);
  return run.options.grafana ? found : warnOfUnchecked(found, () => "Grafana");
}

/** The other checks can run without AWS credentials, so a topic that can't be read does not change the exit code. */
async function checkAlarmSubscribers(config: Config): Promise<Finding[]> {
  const found = (await Promise.all(checkSubscriptions(config).map(runCheck))).flat();
  return warnOfUnchecked(found, (about) => `the subscriptions of the ${about}`);
}

/** Prints the findings that could not be checked as warnings, and returns the others. */
function warnOfUnchecked(found: readonly Finding[], subject: (about: string) => string): Finding[] {
  for (const { about, text } of found.filter(({ state }) => state === unknown))
    printError(`could not check ${subject(about)}: ${text}`);
  return found.filter(({ state }) => state !== unknown);
}

function choosePool(config: Config, { nodePool }: Options): string {
  const pools = nodePoolsOf(config);
  const pool = nodePool ?? (pools.includes("default") ? "default" : pools[0]);
  if (pool && pools.includes(pool)) return pool;
  throw new UserError(`there is no node pool ${pool}: choose from ${pools.join(", ")}`);
}

async function confirm({ name }: Config, pool: string, { json }: Options): Promise<void> {
  if (json) throw new UserError("pass --yes: with --json, --disrupt can't ask for a confirmation");
  const question = `This drains and terminates one client of pool ${pool} in ${name}. Go on? (yes or no)`;
  if (!/^y(es)?$/i.test(await ask(question, "--yes"))) throw new UserError("nothing was done");
}

function readUrl(text: string): string {
  if (/^https?:\/\//.test(text) && URL.canParse(text)) return text;
  throw new InvalidArgumentError("it must be a URL such as https://localhost:8443.");
}

function readTimeout(text: string): string {
  if (Duration("1s", "15m").safeParse(text).success) return text;
  throw new InvalidArgumentError("it must be a duration from 1s to 15m, such as 90s.");
}
