import { join, resolve } from "node:path";
import { CloudFormationClient, DescribeStacksCommand } from "@aws-sdk/client-cloudformation";
import { Command, Option } from "commander";
import { archivesOf, softwareParameters } from "../../infra/machines/software.ts";
import type { Config } from "../../lambdas/contracts/config/index.ts";
import { UserError } from "../../views/errors.ts";
import { isEmpty, readStacks, readWarnings, type Stack } from "../deploy/assembly.ts";
import { summarize } from "../deploy/summary.ts";
import { configOption, findConfigured, withConfig } from "../deployment.ts";
import { ask } from "../input.ts";
import { print, printError } from "../output.ts";
import { printSteps, runSteps, type Step } from "../steps.ts";
import { type Toolkit, withToolkit } from "../toolkit.ts";
import { copySoftware, readParameter } from "./software.ts";

interface Options {
  readonly config?: string;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
  readonly out?: string;
  readonly app?: string;
}

/** `drover deploy`: creates or updates all stacks of a configuration with the CDK's toolkit. */
export function deployCommand(): Command {
  return new Command("deploy")
    .description("create or update the deployment in AWS")
    .argument("[config]", "the same as --config")
    .addOption(configOption())
    .option(
      "--dry-run",
      "show the cost, what outlives the stacks, and the steps; needs no credentials",
    )
    .option("-y, --yes", "do not ask before bootstrapping, or before changes to permissions")
    .option("--out <folder>", "keep the templates and their assets in this folder")
    .addOption(new Option("--app <folder>", "deploy what --out has written").conflicts("out"))
    .addHelpText(
      "after",
      `
It first prints the estimated monthly cost and what will outlive the stacks. Then it bootstraps the account for
the CDK if necessary, deploys the stacks in their order, and copies a cluster's software before the first machine
needs it. A new stack that fails is not rolled back: correct the cause, and run the command again.
"drover cdk diff" shows what would change.`,
    )
    .action(deploy);
}

async function deploy(path: string | undefined, options: Options): Promise<void> {
  const access = options.dryRun ? "read" : "change";
  const { config, file } = await findConfigured({ config: path ?? options.config }, access);
  await withToolkit(file, async (toolkit) => {
    const assembly = resolve(options.app ?? options.out ?? join(toolkit.folder, "cdk.out"));
    if (!options.app) await synthesize(toolkit, file, assembly);
    const stacks = await neededStacks(readStacks(assembly, config), config, options);
    for (const warning of readWarnings(assembly)) printError(`warning: ${warning}`);
    print(`\n${summarize(stacks, config)}\n`);
    const steps = stepsOf({ config, file, toolkit, assembly, yes: options.yes }, stacks);
    if (options.dryRun) {
      print(`Nothing was changed. In account ${config.account}, ${config.region}, the steps are:`);
      return printSteps(steps);
    }
    print(`Deploying ${config.name} to account ${config.account}, ${config.region}.`);
    await runSteps(steps);
    print(`\n${config.name} is deployed.\n\nNext: ${withConfig("drover verify", file)}`);
  });
}

async function synthesize({ run }: Toolkit, file: string, assembly: string): Promise<void> {
  print(`Synthesizing ${file}`);
  // The toolkit looks for credentials, and the app needs none.
  const variables = { AWS_EC2_METADATA_DISABLED: "true" };
  // Its advice is for authors of CDK apps. The warnings are in the assembly.
  const code = await run(["synth", "*", "--quiet", "--output", assembly], {
    variables,
    isQuiet: true,
  });
  if (code !== 0) throw new UserError(`${file} can't be synthesized: see above`);
}

/** Leaves out the empty stacks, except those that may exist and so have to be emptied. A dry run asks AWS nothing. */
async function neededStacks(
  stacks: readonly Stack[],
  { region }: Config,
  { dryRun }: Options,
): Promise<Stack[]> {
  const needed = await Promise.all(
    stacks.map(
      async (stack) =>
        !isEmpty(stack) || (!dryRun && (await readStatus(stack.name, region).catch(unlessDenied))),
    ),
  );
  return stacks.filter((_stack, index) => needed[index]);
}

interface Job {
  readonly config: Config;
  readonly file: string;
  readonly toolkit: Toolkit;
  readonly assembly: string;
  readonly yes: boolean | undefined;
}

function stepsOf(job: Job, stacks: readonly Stack[]): Step[] {
  const software = { title: "Copy the software, if it is missing", run: () => fillBucket(job) };
  return [
    { title: "Bootstrap the account, if it is not", run: () => bootstrap(job, stacks) },
    ...stacks.flatMap((stack) => [
      {
        title: `${isEmpty(stack) ? "Empty" : "Deploy"} ${stack.id} (${stack.name})`,
        run: () => deployStack(job, stack),
      },
      // It has the bucket, and every stack with machines needs it.
      ...(stack.id === "Foundation" ? [software] : []),
    ]),
  ];
}

async function bootstrap(job: Job, [stack]: readonly Stack[]): Promise<void> {
  const { account, region } = job.config;
  const version = await readParameter(stack?.bootstrapParameter ?? "", region).catch(unlessDenied);
  if (version === DENIED) return print("These credentials may not look. The toolkit checks it.");
  if (version) return print("It is bootstrapped.");
  print(
    "The CDK needs the stack CDKToolkit: a bucket, an image repository and roles, of which one is an administrator.",
  );
  const question = `Create it in account ${account}, ${region}? (y/n)`;
  if (!job.yes && !/^y(es)?$/i.test(await ask(question, "--yes")))
    throw new UserError("nothing was changed");
  await runToolkit(job, "bootstrap", `aws://${account}/${region}`);
}

async function fillBucket({ config, file }: Job): Promise<void> {
  const { bucket, copied } = softwareParameters(config.name, archivesOf(config));
  const [name, filled] = await Promise.all(
    [bucket, copied].map((parameter) => readParameter(parameter, config.region)),
  );
  if (name && name === filled) print("The bucket has these versions.");
  else await copySoftware(file);
}

/** States of a stack that has never been complete. `UPDATE_FAILED` is left by a second attempt without rollback. */
const UNFINISHED = [
  "REVIEW_IN_PROGRESS",
  "CREATE_IN_PROGRESS",
  "CREATE_FAILED",
  "ROLLBACK_COMPLETE",
  "UPDATE_FAILED",
];

async function deployStack(job: Job, { id, name }: Stack): Promise<void> {
  const status = await readStatus(name, job.config.region).catch(unlessDenied);
  if (status === DENIED) {
    printError(`warning: these credentials may not describe ${name}, so a failure rolls it back`);
  }
  // A rollback would delete servers that are half set up, and leave retained resources in the way of the next attempt.
  const isNew = status === undefined || (status !== DENIED && UNFINISHED.includes(status));
  const options = [
    ...(isNew ? ["--no-rollback"] : []),
    // Not the toolkit's --yes, which would also agree to a rollback.
    ...(job.yes ? ["--require-approval", "never"] : []),
  ];
  if (isNew && id === "Servers") {
    const follow = withConfig("drover history first-start --follow", job.file);
    print(
      `This step waits until Drover has set up the servers. To see what it waits for: ${follow}`,
    );
  }
  await runToolkit(job, "deploy", id, "--exclusively", ...options);
}

/** @returns undefined if there is no such stack. */
async function readStatus(StackName: string, region: string): Promise<string | undefined> {
  const client = new CloudFormationClient({ region });
  try {
    return (await client.send(new DescribeStacksCommand({ StackName }))).Stacks?.[0]?.StackStatus;
  } catch (error) {
    if (error instanceof Error && error.message.includes("does not exist")) return undefined;
    throw error;
  }
}

const DENIED = Symbol("denied");

/** A pipeline's credentials often allow nothing but to assume the CDK's roles. */
function unlessDenied(error: Error): typeof DENIED {
  if (error.name.startsWith("AccessDenied")) return DENIED;
  throw error;
}

async function runToolkit({ toolkit, assembly, yes }: Job, ...args: string[]): Promise<void> {
  if ((await toolkit.run([...args, "--app", assembly])) === 0) return;
  const hint = yes || process.stdin.isTTY ? "" : ". Without a terminal, --yes gives the approval";
  throw new UserError(`cdk ${args.join(" ")} has failed: see above${hint}`);
}
