import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { Command } from "commander";
import { configOption, type DeploymentOptions, findConfigured } from "../deployment.ts";
import { withToolkit } from "../toolkit.ts";

/** The toolkit's commands that change nothing in AWS. */
const READ_ONLY_COMMANDS = ["diff", "list", "ls", "synth", "synthesize"];
/** The toolkit's options that take a path. */
const PATH_OPTION = /^(-o|-O|--output|--outputs-file|--template|--ca-bundle-path)$/;

/** `drover cdk`: runs the CDK's toolkit on Drover's app, for what `drover deploy` does not do. */
export function cdkCommand(): Command {
  return new Command("cdk")
    .description("run a CDK CLI command on Drover's stacks")
    .argument("<arguments...>", "the CDK command, stacks and options")
    .addOption(configOption())
    .allowUnknownOption()
    .addHelpText(
      "after",
      `
Examples:
  drover cdk diff
  drover cdk deploy Servers --exclusively`,
    )
    .action(async (args: string[], options: DeploymentOptions) => {
      const access = READ_ONLY_COMMANDS.includes(args[0] ?? "") ? "read" : "change";
      const { file } = await findConfigured(options, access);
      process.exitCode = await withToolkit(file, ({ run }) => run(args.map(withAbsolutePath)));
    });
}

/** Makes path arguments absolute, since the toolkit runs in another folder. */
function withAbsolutePath(word: string, index: number, words: readonly string[]): string {
  if (isPath(words[index - 1] ?? "", word)) return resolve(word);
  const [, option = "", path = ""] = /^([^=]*)=(.*)$/.exec(word) ?? [];
  return isPath(option, path) ? `${option}=${resolve(path)}` : word;
}

/** `--app` takes the folder of an assembly, or a command line. */
function isPath(option: string, value: string): boolean {
  return PATH_OPTION.test(option) || (["-a", "--app"].includes(option) && existsSync(value));
}
