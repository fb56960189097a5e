import { createRequire } from "node:module";
import { Command } from "commander";
import { connectCommand } from "./commands/connect.ts";
import { consoleCommand } from "./commands/console.ts";
import { demoCommand } from "./commands/demo.ts";
import { doctorCommand } from "./commands/doctor.ts";
import { historyCommand } from "./commands/history.ts";
import { initCommand } from "./commands/init.ts";
import { jobsCommand } from "./commands/jobs.ts";
import { localCommand } from "./commands/local.ts";
import { logsCommand } from "./commands/logs.ts";
import { modeCommand } from "./commands/mode.ts";
import { nodeCommand } from "./commands/node.ts";
import { nodesCommand } from "./commands/nodes.ts";
import { outcomesCommand } from "./commands/outcomes.ts";
import { packageCommand } from "./commands/package.ts";
import { policiesCommand } from "./commands/policies.ts";
import { putEventCommand } from "./commands/put-event.ts";
import { restoreCommand } from "./commands/restore.ts";
import { rotateCommand } from "./commands/rotate.ts";
import { rotationsCommand } from "./commands/rotations.ts";
import { runCommand } from "./commands/run.ts";
import { runsCommand } from "./commands/runs.ts";
import { softwareCommand } from "./commands/software.ts";
import { statusCommand } from "./commands/status.ts";
import { verifyCommand } from "./commands/verify.ts";
import { failWith } from "./output.ts";

const { version, description } = createRequire(import.meta.url)("../package.json") as {
  version: string;
  description: string;
};

/** Runs a command as the shell does. Errors are printed as a sentence, and set the exit code. */
export async function runDrover(args: readonly string[]): Promise<void> {
  const program = createProgram();
  for (const command of withSubcommands(program)) {
    // Commander throws its errors too, and they are printed like all others.
    command.exitOverride().configureOutput({ outputError: () => undefined });
  }
  await program.parseAsync(args, { from: "user" }).catch(failWith);
}

function withSubcommands(command: Command): Command[] {
  return [command, ...command.commands.flatMap(withSubcommands)];
}

const createProgram = () =>
  new Command("drover")
    .description(description)
    .version(version)
    .addCommand(initCommand())
    .addCommand(softwareCommand())
    .addCommand(connectCommand())
    .addCommand(packageCommand())
    .addCommand(doctorCommand())
    .addCommand(verifyCommand())
    .addCommand(consoleCommand())
    .addCommand(statusCommand())
    .addCommand(outcomesCommand())
    .addCommand(nodesCommand())
    .addCommand(nodeCommand())
    .addCommand(jobsCommand())
    .addCommand(historyCommand())
    .addCommand(logsCommand())
    .addCommand(rotationsCommand())
    .addCommand(rotateCommand())
    .addCommand(policiesCommand())
    .addCommand(runCommand())
    .addCommand(runsCommand())
    .addCommand(restoreCommand())
    .addCommand(modeCommand())
    .addCommand(putEventCommand())
    .addCommand(localCommand())
    .addCommand(demoCommand())
    .addHelpText(
      "after",
      `
To try Drover without AWS, run "drover demo" or "drover local".

The commands need these environment variables ("drover local" prints them for its cluster):
  DROVER_TABLE      Drover's DynamoDB table, the output TableName of the stack
  DROVER_BUS        Drover's event bus, the output BusName of the stack
  AWS_REGION, AWS_PROFILE and the other variables of the AWS SDKs
  NOMAD_ADDR, NOMAD_TOKEN, CONSUL_HTTP_ADDR, CONSUL_HTTP_TOKEN   for drover nodes`,
    );
