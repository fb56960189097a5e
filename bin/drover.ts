#!/usr/bin/env node
import { createRequire } from "node:module";
import { Command } from "commander";
import { connectCommand } from "./connect.ts";
import { consoleCommand } from "./console.ts";
import { demoCommand } from "./demo.ts";
import { doctorCommand } from "./doctor.ts";
import { historyCommand } from "./history.ts";
import { initCommand } from "./init.ts";
import { jobsCommand } from "./jobs.ts";
import { localCommand } from "./local.ts";
import { logsCommand } from "./logs.ts";
import { modeCommand } from "./mode.ts";
import { nodeCommand } from "./node.ts";
import { nodesCommand } from "./nodes.ts";
import { outcomesCommand } from "./outcomes.ts";
import { failWith } from "./output.ts";
import { packageCommand } from "./package.ts";
import { policiesCommand } from "./policies.ts";
import { putEventCommand } from "./put-event.ts";
import { restoreCommand } from "./restore.ts";
import { rotateCommand } from "./rotate.ts";
import { rotationsCommand } from "./rotations.ts";
import { runCommand } from "./run.ts";
import { runsCommand } from "./runs.ts";
import { softwareCommand } from "./software.ts";
import { statusCommand } from "./status.ts";
import { verifyCommand } from "./verify/command.ts";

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

if (import.meta.main) await runDrover(process.argv.slice(2));
