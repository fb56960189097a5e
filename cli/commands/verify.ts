import { Command } from "commander";
import type { Variables } from "../../core/clients/http/variables.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { runsGrafana } from "../../core/contracts/config/ingress-and-metrics.ts";
import { UserError } from "../../views/errors.ts";
import { type DeploymentOptions, findConfigured } from "../deployment.ts";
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
import {
  choosePool,
  interruptibly,
  isNomadModel,
  readUrl,
  SIMULATED_NOTICE,
  withTestOptions,
} from "../verify/command.ts";
import { checkConnection } from "../verify/connection.ts";
import { checkReplacement } from "../verify/disrupt.ts";
import { checkGrafana } from "../verify/grafana.ts";
import { type Check, type Options, Verification } from "../verify/verification.ts";

/** `drover verify`: proves with a small service that the cluster works. */
export function verifyCommand(): Command {
  return withTestOptions(new Command("verify"))
    .description("run a small service on the cluster, check that it works, and remove it")
    .option(
      "--grafana <url>",
      "where Grafana is (default: its ingress, or through Session Manager)",
      readUrl,
    )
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
  const { config, file, named, variables } = await findConfigured(
    given,
    given.disrupt ? "change" : "read",
  );
  const options = { ...given, ...named, config: file, isSimulated: isNomadModel(process.env) };
  if (options.isSimulated) printError(SIMULATED_NOTICE);
  if (options.isSimulated && config.vault?.login)
    printError('The check "secret" is left out: a simulated task can\'t log in to Vault.');
  const pool = choosePool(config, options);
  if (options.disrupt && !options.yes) await confirm(config, pool, options);

  const findings: Finding[] = [];
  const report = (found: readonly Finding[]): void => {
    findings.push(...found);
    if (!options.json) found.forEach(printFinding);
  };
  await interruptibly("verify", async (signal) => {
    const run = new Verification(config, options, pool, signal);
    try {
      await runChecks(run, variables, report);
      if (!signal.aborted) report(await checkAlarmSubscribers(config));
    } finally {
      report(await runCheck(["clean-up", () => run.cleanUp()]));
    }
    conclude(findings, options.json);
  });
}

/**
 * Runs the checks in stages, concurrently within a stage. If the connection or the placement has failed, later checks are skipped.
 */
async function runChecks(
  run: Verification,
  variables: Variables,
  report: (found: Finding[]) => void,
): Promise<void> {
  const stages: Readonly<Record<string, Check>>[] = [
    { connection: () => checkConnection(run, variables) },
    { placement: checkPlacement },
    checksOf(run),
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

async function confirm({ name }: Config, pool: string, { json }: Options): Promise<void> {
  if (json) throw new UserError("pass --yes: with --json, --disrupt can't ask for a confirmation");
  const question = `This drains and terminates one client of pool ${pool} in ${name}. Go on? (yes or no)`;
  if (!/^y(es)?$/i.test(await ask(question, "--yes"))) throw new UserError("nothing was done");
}
