import { lookup } from "node:dns/promises";
import { existsSync, fstatSync } from "node:fs";
import {
  AutoScalingClient,
  type AutoScalingGroup,
  PutLifecycleHookCommand,
  paginateDescribeAutoScalingGroups,
} from "@aws-sdk/client-auto-scaling";
import {
  DescribeNetworkInterfacesCommand,
  DescribeSubnetsCommand,
  DescribeVpcsCommand,
  EC2Client,
} from "@aws-sdk/client-ec2";
import {
  CreateSecretCommand,
  ResourceExistsException,
  SecretsManagerClient,
} from "@aws-sdk/client-secrets-manager";
import { Command, Option } from "commander";
import { Document } from "yaml";
import { describeHooks } from "../../core/clients/aws/auto-scaling.ts";
import { Address } from "../../core/contracts/config/fields.ts";
import { type ConfigInput, parseConfig } from "../../core/contracts/config/index.ts";
import {
  addressWarnings,
  mistakesIn,
  tokensAsNames,
} from "../../core/contracts/config/mistakes.ts";
import { HOOKS } from "../../core/contracts/names.ts";
import { UserError } from "../../views/errors.ts";
import { readCaller } from "../caller.ts";
import { DEFAULT_FILE, withConfig } from "../deployment.ts";
import { classifySubnetRoute, putHookCommand, readRouteTables } from "../doctor/surroundings.ts";
import {
  addDisruption,
  alarmsOf,
  printNewCluster,
  readEmails,
  writeAndPrintNewCluster,
  writeConfig,
  writeNewCluster,
} from "../init-file.ts";
import { checkOperators, findOperator, orPlaceholder } from "../init-operators.ts";
import { ask, readTokenFile } from "../input.ts";
import { warnOfOldSoftware } from "../old-software.ts";
import { print, printError } from "../output.ts";

interface Options {
  readonly group?: readonly string[];
  readonly nomad?: string;
  readonly tokenFile?: string;
  readonly secret?: string;
  readonly alarmTopic?: string;
  readonly alarmEmail?: readonly string[] | undefined;
  readonly production?: boolean;
  readonly operator?: string[];
  readonly name: string;
  readonly output?: string;
  readonly config?: string;
  readonly yes?: boolean;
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
      "the secret with that token (default: drover/nomad-token if there is a file, else no token)",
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
    .option("--yes", "ask nothing, and create the terminate hooks and the secret")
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

In a cluster of your own Drover can at first only drain nodes, and in the mode observe it does not even do that: it
writes into the history what it would do. "drover docs deploy" says how to go on.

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
  const autoScaling = new AutoScalingClient({});
  const groups = options.new ? [] : await chooseGroups(autoScaling, options);
  if (groups.length > 0) {
    await attach(autoScaling, groups, options, output);
    warnOfOldSoftware();
  } else await writeNewCluster(options, output);
  print(
    `\nNext:\n  ${withConfig("drover deploy", output)}\n  ${withConfig("drover verify", output)}`,
  );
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

/** Writes the configuration for existing Auto Scaling groups, and offers to create the missing hooks and secret. */
async function attach(
  autoScaling: AutoScalingClient,
  groups: readonly AutoScalingGroup[],
  options: Options,
  output: string,
): Promise<void> {
  const { name } = options;
  const address =
    options.nomad ??
    process.env.NOMAD_ADDR ??
    (await ask("Nomad's address, as seen from the VPC (https://…:4646)", "--nomad"));
  if (!Address.safeParse(address).success) {
    throw new UserError(
      `Nomad's address must be a URL such as https://nomad.example.internal:4646`,
    );
  }
  const token = options.tokenFile && readTokenFile(options.tokenFile);
  const secret = options.secret ?? (token ? "drover/nomad-token" : undefined);
  const [{ AutoScalingGroupARN = "" } = {}] = groups;
  const account = AutoScalingGroupARN.split(":")[4] ?? "";
  const operators =
    options.operator ??
    [(await findOperator(await readCaller().catch(() => undefined))) ?? []].flat();
  const config = {
    name,
    mode: "observe",
    account,
    region: await autoScaling.config.region(),
    vpc: await readNetwork(groups, address),
    nomad: { address, ...(secret && { tokenSecret: secret }) },
    groups: groups.map(({ AutoScalingGroupName = "" }) => ({
      name: AutoScalingGroupName,
      terminateHooks: [HOOKS.terminate],
      launchHooks: [HOOKS.launch],
      heal: { enabled: false },
    })),
    rotate: {},
    runbooks: { principals: orPlaceholder(operators, account) },
    replay: { principals: operators },
    alarms: alarmsOf(options) ?? {
      off: true,
      because: "drover init was given no address and no SNS topic: name one to get alarms.",
    },
  } satisfies ConfigInput;
  const checked = parseConfig(config, "the options of drover init");
  const [mistake] = [...mistakesIn(checked), ...tokensAsNames(checked)];
  if (mistake) throw new UserError(mistake);
  for (const text of addressWarnings(checked)) printError(`warning: ${text}`);
  const missing = await missingHooks(autoScaling, config.groups);
  if (token && secret) missing.push(missingSecret(secret, token, options.tokenFile));
  const file = new Document(config);
  for (const index of groups.keys()) addDisruption(file, ["groups", index]);
  writeConfig(output, `${FILE_HEADER}${file}`);
  print(
    `wrote ${output}: Drover will drain nodes of ${config.groups.map((each) => each.name).join(", ")}`,
  );
  await createMissing(missing, options.yes);
}

const FILE_HEADER = `# Written by drover init. "drover docs configuration" describes every field.
# mode: observe changes nothing. Set it to act, and deploy again, to have nodes drained.
# heal.enabled: true has the agents of unhealthy nodes restarted, and the nodes replaced.
`;

/** The existing groups that Drover will manage, from `--group` or a prompt. Empty if the user wants a new cluster. */
async function chooseGroups(
  client: AutoScalingClient,
  { group: requested, nomad, tokenFile, secret }: Options,
): Promise<AutoScalingGroup[]> {
  const pages = await Array.fromAsync(paginateDescribeAutoScalingGroups({ client }, {}));
  const all = pages.flatMap(({ AutoScalingGroups = [] }) => AutoScalingGroups);
  const known = all.map(({ AutoScalingGroupName: name = "" }) => name);
  const isAttaching = Boolean(requested ?? nomad ?? tokenFile ?? secret);
  if (known.length === 0) {
    if (isAttaching)
      throw new UserError("there is no Auto Scaling group: check the account and AWS_REGION");
    print("This account and Region have no Auto Scaling group, so this is a new cluster.");
    return [];
  }
  const question = `Groups of Nomad clients, separated by spaces (${known.join(", ")}), or "new" for a new cluster`;
  const names = requested ?? (await ask(question, "--group or --new")).split(/[\s,]+/);
  if (!requested && names.join() === "new") return [];
  const unknownName = names.find((name) => !known.includes(name));
  if (unknownName)
    throw new UserError(`there is no group ${unknownName}, only: ${known.join(", ")}`);
  return all.filter(({ AutoScalingGroupName: name = "" }) => names.includes(name));
}

/** Reads the groups' VPC, and picks one private subnet per zone, preferring subnets that the groups use. */
async function readNetwork(
  groups: readonly AutoScalingGroup[],
  address: string,
): Promise<ConfigInput["vpc"]> {
  const client = new EC2Client({});
  const used = groups.flatMap(({ VPCZoneIdentifier = "" }) => VPCZoneIdentifier.split(","));
  const subnetsBy = async (Name: string, Values: string[]) =>
    (await client.send(new DescribeSubnetsCommand({ Filters: [{ Name, Values }] }))).Subnets ?? [];
  const vpcs = new Set((await subnetsBy("subnet-id", used)).map(({ VpcId }) => VpcId));
  const [id = ""] = vpcs;
  if (vpcs.size !== 1) {
    throw new UserError(
      "the groups must be in one VPC: run drover init once for each VPC, with --group and --name",
    );
  }
  const tables = await readRouteTables(client, id);
  const subnets = (await subnetsBy("vpc-id", [id]))
    .filter((subnet) => classifySubnetRoute(subnet, tables) === "private")
    .sort(
      (a, b) => Number(used.includes(b.SubnetId ?? "")) - Number(used.includes(a.SubnetId ?? "")),
    );
  const byZone = new Map(
    subnets
      .toReversed()
      .map(({ AvailabilityZone = "", SubnetId = "" }) => [AvailabilityZone, SubnetId]),
  );
  if (byZone.size === 0) {
    throw new UserError(
      `${id} has no private subnet with a route to the internet: see drover docs deploy the-network`,
    );
  }
  const zones = [...byZone].sort();
  const vpc = new DescribeVpcsCommand({ Filters: [{ Name: "vpc-id", Values: [id] }] });
  return {
    id,
    cidr: (await client.send(vpc)).Vpcs?.[0]?.CidrBlock ?? "",
    availabilityZones: zones.map(([zone]) => zone),
    privateSubnetIds: zones.map(([, subnet]) => subnet),
    serverSecurityGroupIds: await securityGroupsAt(client, address),
  };
}

/** The security groups of the server or load balancer at an address; none if this machine can't resolve its name. */
async function securityGroupsAt(client: EC2Client, address: string): Promise<string[]> {
  const hosts = await lookup(new URL(address).hostname, { all: true, family: 4 }).catch(() => []);
  if (hosts.length === 0) return [];
  const Values = hosts.map((host) => host.address);
  const Filters = [{ Name: "addresses.private-ip-address", Values }];
  const { NetworkInterfaces = [] } = await client.send(
    new DescribeNetworkInterfacesCommand({ Filters }),
  );
  const ids = NetworkInterfaces.flatMap(({ Groups = [] }) =>
    Groups.flatMap(({ GroupId }) => GroupId ?? []),
  );
  return [...new Set(ids)];
}

/** A resource that Drover needs and the account lacks. */
interface MissingResource {
  readonly what: string;
  /** The AWS CLI command that creates the resource. */
  readonly command: string;
  create(): Promise<unknown>;
}

/** The terminate hook's heartbeat timeout: long enough for an instance to stay held if Drover is down for a few minutes. */
const HEARTBEAT_SECONDS = 300;

async function missingHooks(
  client: AutoScalingClient,
  groups: readonly { readonly name: string }[],
): Promise<MissingResource[]> {
  const missing: MissingResource[] = [];
  for (const { name } of groups) {
    const hooks = await describeHooks(client, name);
    if (hooks.some((hook) => hook.name === HOOKS.terminate)) continue;
    missing.push({
      what: `the terminate hook ${HOOKS.terminate} on ${name}: until the mode is act, it delays each termination by 5 minutes`,
      command: putHookCommand(name, HOOKS.terminate, HEARTBEAT_SECONDS),
      create: () =>
        client.send(
          new PutLifecycleHookCommand({
            AutoScalingGroupName: name,
            LifecycleHookName: HOOKS.terminate,
            LifecycleTransition: "autoscaling:EC2_INSTANCE_TERMINATING",
            HeartbeatTimeout: HEARTBEAT_SECONDS,
            DefaultResult: "CONTINUE",
          }),
        ),
    });
  }
  return missing;
}

function missingSecret(name: string, token: string, file = ""): MissingResource {
  return {
    what: `the secret ${name} with the token in ${file}`,
    command: `aws secretsmanager create-secret --name ${name} --secret-string file://${file}   # the file must hold the token alone`,
    create: () =>
      new SecretsManagerClient({})
        .send(new CreateSecretCommand({ Name: name, SecretString: token }))
        .catch((error: unknown) => {
          if (!(error instanceof ResourceExistsException)) throw error;
          print(`the secret ${name} exists already, and was not changed`);
        }),
  };
}

/** Lists what is missing, and creates it if the user agrees; otherwise prints the commands for it. */
async function createMissing(missing: readonly MissingResource[], yes = false): Promise<void> {
  if (missing.length === 0) return;
  print("\nDrover also needs:");
  for (const { what } of missing) print(`  ${what}`);
  const isConfirmed =
    yes ||
    (process.stdin.isTTY && /^y(es)?$/i.test(await ask("Create this now? (yes or no)", "--yes")));
  if (!isConfirmed) {
    print("\nNothing was created. To create it yourself, run:");
    for (const { command } of missing) print(`  ${command}`);
    return;
  }
  for (const { create } of missing) await create();
  print("created");
}
