import { join } from "node:path";
import { Command } from "commander";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { UserError } from "../../views/errors.ts";
import { readStacks, readWarnings, type Stack, synthesize } from "../deploy/assembly.ts";
import { checkAccount, configOption, findConfigured } from "../deployment.ts";
import { print, printError } from "../output.ts";
import { readDeployed } from "../plan/deployed.ts";
import { makePlan } from "../plan/plan.ts";
import { checkNotRefused, formatPlan } from "../plan/report.ts";
import { withToolkit } from "../toolkit.ts";

interface Options {
  readonly config?: string;
  readonly from?: string;
  readonly json?: boolean;
}

/** `drover plan`: what `drover deploy` would do to machines, services, data and cost. */
export function planCommand(): Command {
  return new Command("plan")
    .description("show what a deployment of the file would change")
    .argument("[config]", "the same as --config")
    .addOption(configOption())
    .option(
      "--from <file>",
      "compare with this file instead of the deployment; needs no credentials",
    )
    .option("--json", "print the plan as JSON")
    .addHelpText(
      "after",
      `
Verdicts:
  safe     no service and no data is at risk
  warning  drover deploy goes ahead, but read what follows from it
  confirm  something is lost, and drover deploy needs a confirmation that names the change
  refused  drover deploy changes nothing, and the exit code of both commands is 1

Example:
  git show main:drover.yaml > old.yaml && drover plan --from old.yaml`,
    )
    .action(plan);
}

async function plan(path: string | undefined, { from, json, ...options }: Options): Promise<void> {
  const deployment = await findConfigured({ config: path ?? options.config }, "read");
  const { config, file } = deployment;
  if (from === undefined && !(await checkAccount(config, file))) {
    throw new UserError(
      "AWS does not confirm your credentials: log in, or compare two files with --from",
    );
  }
  const [old, wanted] = await Promise.all([
    from === undefined ? undefined : readRevision(from, readConfigFile(from)),
    readRevision(file, config),
  ]);
  const deployed = old
    ? { ...old, facts: {}, unread: undefined }
    : await readDeployed(deployment, wanted.stacks);
  if (deployed.unread) throw new UserError(`the deployment can't be read: ${deployed.unread}`);
  for (const warning of wanted.warnings) printError(`warning: ${warning}`);
  const result = makePlan(deployed, wanted);
  const { verdict, changes, isNew, isUpgrade, rolls, cost = null } = result;
  print(
    json
      ? JSON.stringify({ verdict, changes, isNew, isUpgrade, rolls, cost }, null, 2)
      : formatPlan(result),
  );
  checkNotRefused(result);
}

function readRevision(
  file: string,
  config: Config,
): Promise<{ config: Config; stacks: Stack[]; warnings: string[] }> {
  return withToolkit(file, async (toolkit) => {
    const assembly = join(toolkit.folder, "cdk.out");
    await synthesize(toolkit, file, assembly);
    return { config, stacks: readStacks(assembly, config), warnings: readWarnings(assembly) };
  });
}
