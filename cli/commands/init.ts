import { existsSync, fstatSync } from "node:fs";
import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { Command, Option } from "commander";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { DEFAULT_FILE, withConfig } from "../deployment.ts";
import { type AttachOptions, attach } from "../init/attach.ts";
import { chooseGroups, listAllGroups } from "../init/choose-groups.ts";
import { readEmails } from "../init/file.ts";
import { printNewCluster, writeAndPrintNewCluster, writeNewCluster } from "../init/new-cluster.ts";
import { checkOperators } from "../init/operators.ts";
import { warnOfOldSoftware } from "../old-software.ts";
import { print, printError } from "../output.ts";

interface Options extends AttachOptions {
  readonly group?: readonly string[];
  readonly production?: boolean;
  readonly output?: string;
  readonly config?: string;
  readonly new?: boolean;
  readonly account?: string;
}

/** `drover init`: writes a configuration for the account. */
export function initCommand(): Command {
  return new Command("init")
    .description(
      "write the configuration of a new cluster, or the smallest one for a cluster of your own",
    )
    .option("--group <name...>", "the Auto Scaling groups of Nomad clients")
    .option("--nomad <url>", "Nomad's address, as seen from the VPC (default: $NOMAD_ADDR)")
    .option("--token-file <file>", "a file with Drover's Nomad token, for a new secret")
    .option(
      "--secret <name>",
      "the secret with that token (default: NAME/nomad-token if there is a file, else no token)",
    )
    .option("--alarm-email <address...>", "who gets the alarms (default: no alarms)")
    .addOption(
      new Option("--alarm-topic <arn>", "an SNS topic for alarms instead").conflicts("alarmEmail"),
    )
    .option(
      "--operator <arn...>",
      "the roles or users that may start runbooks and replay events (default: yours)",
    )
    .option("--name <name>", "the name of this deployment", "drover")
    .option("--output <file>", `where to write the configuration (default: ${DEFAULT_FILE})`)
    .addOption(new Option("--config <file>", "the same as --output").conflicts("output"))
    .option(
      "--yes",
      "ask nothing: create the terminate hooks and the secret, and have Drover keep those hooks",
    )
    .option("--new", "a new cluster, with servers, clients and network")
    .addOption(
      new Option("--production", "a new cluster with three servers, three pools and the platform")
        .implies({ new: true })
        .conflicts(["group", "nomad", "tokenFile", "secret"]),
    )
    .option("--account <id>", "with --new: the AWS account (default: that of your credentials)")
    .addHelpText(
      "after",
      `
Prompts for missing options. Without a terminal it asks nothing: it fails if something is missing, and creates
hooks and the secret only with --yes. In an account without Auto Scaling groups it describes a new cluster.

With --new and without --output, a redirection to a file gets the configuration instead of drover.yaml. That needs
no credentials, and leaves placeholders for missing values. A pipe or a script's log gets that text, too.

Beside a cluster of your own, run it in a shell in which the commands nomad and consul work. It takes TLS and the
region from their variables, and reads the nodes' names and pools. It ends with what Drover will do there, and what is
missing for the rest. The file has the mode observe, in which Drover changes nothing. "drover docs deploy" says more.

Examples:
  drover init
  drover init --production --alarm-email operations@your-domain.com
  drover init --new --account 111122223333 --operator arn:aws:iam::111122223333:role/admin --output cluster.yaml
  drover init --group nomad-clients --nomad https://nomad.example.internal:4646 --token-file token.txt`,
    )
    .action(init);
}

async function init(given: Options): Promise<void> {
  const options = { ...given, alarmEmail: given.alarmEmail && readEmails(given.alarmEmail) };
  checkOperators(options.operator);
  const requestedOutput = options.output ?? options.config;
  if (options.new && !requestedOutput && !process.stdout.isTTY) return initWithoutTerminal(options);
  const output = requestedOutput ?? DEFAULT_FILE;
  if (existsSync(output)) {
    throw new UserError(`${output} exists already: name another file with --output`);
  }
  const autoScaling = openClient(AutoScalingClient);
  const isAttaching = Boolean(options.nomad ?? options.tokenFile ?? options.secret);
  const all = options.new ? [] : await listAllGroups(autoScaling);
  const groups = options.new ? [] : await chooseGroups(all, options.group, isAttaching);
  if (groups.length > 0) {
    await attach(autoScaling, { described: groups, all }, options, output);
    warnOfOldSoftware();
  } else await writeNewCluster(options, output);
  const check = groups.length > 0 ? "drover doctor" : "drover verify";
  print(`\nNext:\n  ${withConfig("drover deploy", output)}\n  ${withConfig(check, output)}`);
  if (groups.length > 0)
    print(`To deploy with Terraform instead: ${withConfig("drover package", output)}`);
}

/**
 * Handles `--new` when standard output is no terminal. A pipe can lead to a program that wants the configuration, or to the
 * log of a script that deploys drover.yaml next, so the configuration is both printed and written.
 */
async function initWithoutTerminal(options: Options): Promise<void> {
  const [out, error] = [fstatSync(1), fstatSync(2)];
  // Distinguishes `> cluster.yaml` from a redirection to a log file, which has earlier lines or also receives standard
  // error.
  const isRedirected = out.isFile() && out.size === 0 && out.ino !== error.ino;
  if (!isRedirected && !existsSync(DEFAULT_FILE))
    return writeAndPrintNewCluster(options, DEFAULT_FILE);
  printNewCluster(options);
  if (!existsSync(DEFAULT_FILE))
    printError(
      `The configuration went to standard output. --output ${DEFAULT_FILE} writes that file instead.`,
    );
  else if (!isRedirected) printError(`${DEFAULT_FILE} exists already, and was not changed.`);
}
