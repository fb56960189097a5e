import {
  CreateActivationCommand,
  DeregisterManagedInstanceCommand,
  SSMClient,
  waitUntilCommandExecuted,
} from "@aws-sdk/client-ssm";
import { Command } from "commander";
import { sendCommand } from "../../core/clients/aws/run-command.ts";
import { createSites } from "../../core/clients/aws/sites.ts";
import { groupName } from "../../core/contracts/config/cluster.ts";
import { SITE_TAG } from "../../core/contracts/config/platform-parts.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { addSeconds, formatTime } from "../../core/contracts/util/time.ts";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { type Configured, configOption, findConfigured } from "../deployment.ts";
import { print, printError } from "../output.ts";
import { describeSkipped, readVariables, scriptOf, updateMachines } from "../sites.ts";
import { startRun } from "./run.ts";

/** `drover node`: adds, updates and removes machines outside AWS. */
export function nodeCommand(): Command {
  const add = new Command("add")
    .description("print the script that makes a machine outside AWS a node")
    .argument("[site]", "an entry of platform.sites (default: the only one)")
    .addOption(configOption())
    .addHelpText(
      "after",
      `
The script admits one machine within an hour. Keep it secret until then. See drover docs sites.

Example:
  drover node add berlin | ssh admin@192.168.10.7 sudo -H bash`,
    )
    .action(addNode);
  const update = new Command("update")
    .description("give machines outside AWS the deployed versions and files, while their tasks run")
    .argument("[site-or-node]", "only this site, or this machine (default: all)")
    .addOption(configOption())
    .addHelpText(
      "after",
      `
It updates one machine at a time, and stops at the first that is not healthy again. drover deploy --roll includes it.`,
    )
    .action(updateNodes);
  const remove = new Command("remove")
    .description("drain a machine outside AWS, stop its agents, and take its credentials away")
    .argument("<node>", "its id, such as mi-0123456789abcdef0")
    .option(
      "--force",
      "for a lost or stolen machine: do not drain it, and continue even if its agents can't be stopped",
    )
    .addOption(configOption())
    .action(removeNode);
  return new Command("node")
    .description("add, update or remove machines outside AWS")
    .addCommand(add)
    .addCommand(update)
    .addCommand(remove);
}

interface Options {
  readonly config?: string;
  readonly force?: boolean;
}

const ACTIVATION_SECONDS = 3_600;

async function addNode(named: string | undefined, options: Options): Promise<void> {
  const deployment = await findConfigured(options, "change");
  const { name, region } = deployment.config;
  const sites = requireSites(deployment);
  const site = named ?? (sites.length === 1 ? sites[0] : undefined);
  if (!site || !sites.includes(site))
    throw new UserError(`name one of these sites: ${sites.join(", ")}`);

  const client = openClient(SSMClient, { region });
  const deployed = await readVariables(client, name, site);
  const group = groupName(name, site);
  const expiresAt = addSeconds(new Date(), ACTIVATION_SECONDS);
  const { ActivationId: ACTIVATION_ID = "", ActivationCode: ACTIVATION_CODE = "" } =
    await client.send(
      new CreateActivationCommand({
        Description: `A node of ${group}`,
        IamRole: group,
        RegistrationLimit: 1,
        ExpirationDate: expiresAt,
        Tags: [{ Key: SITE_TAG, Value: group }],
      }),
    );
  print(scriptOf("add-node.sh", { ...deployed, ACTIVATION_ID, ACTIVATION_CODE }));
  printError(`Run this script as root on one machine in ${site}, before ${formatTime(expiresAt)}.`);
}

async function updateNodes(only: string | undefined, options: Options): Promise<void> {
  const deployment = await findConfigured(options, "change");
  requireSites(deployment);
  const skipped = await updateMachines(deployment, only);
  if (skipped.length > 0) throw new UserError(describeSkipped(skipped));
}

function requireSites({ config, file }: Configured): string[] {
  const sites = (config.platform?.sites ?? []).map((site) => site.name);
  if (sites.length === 0) throw new UserError(`${file} has no site: add platform.sites and deploy`);
  return sites;
}

async function removeNode(node: string, options: Options): Promise<void> {
  const deployment = await findConfigured(options, "change");
  const { config, file } = deployment;
  const { region, groups, runbooks } = config;
  const { force } = options;
  const client = openClient(SSMClient, { region });
  const id = InstanceId.safeParse(node).data;
  if (!id || !(await createSites(client, groups, { now: () => new Date() }).machine(id))) {
    throw new UserError(`no site of ${file} has a machine ${node}: drover nodes lists them`);
  }
  if (!force) {
    if (!runbooks) {
      throw new UserError(
        "a drain needs runbooks.principals: set it and deploy, or drain the node with Nomad and pass --force",
      );
    }
    await startRun(
      deployment,
      "Drain Nodes",
      { nodes: [id] },
      { reason: "drover node remove", follow: true },
    );
  }
  print(`stopping the agents of ${id}`);
  const failure = await stopAgents(client, id);
  if (failure && !force) throw new UserError(`${failure}; pass --force to remove it anyway`);
  await client.send(new DeregisterManagedInstanceCommand({ InstanceId: id }));
  if (failure)
    printError(`${failure}. If the agents still run, see drover docs sites a-stolen-machine`);
  print(`deregistered ${id}. Drover now removes it from Nomad and Consul: drover history ${id}`);
}

/**
 * Stops a machine's agents for good. The first two commands may fail, since those units exist only in a cluster that
 * Drover has created. The DNS resolver (drover-dns) keeps running, since Docker uses it.
 */
const STOP_AGENTS = [
  "systemctl disable --now drover-watch-servers || true",
  "systemctl disable --now drover-certificate.timer drover-find-servers.timer || true",
  "systemctl disable --now drover-join nomad consul || exit",
  // Delete the node's identity and the gossip key, so that agents that somebody starts again can't rejoin.
  "rm -rf /opt/nomad/data/client /opt/consul/serf /etc/consul.d/90-drover.json",
];

/** @returns why the agents may still be running; undefined if they have stopped. */
async function stopAgents(client: SSMClient, InstanceId: string): Promise<string | undefined> {
  const CommandId = await sendCommand(client, {
    DocumentName: "AWS-RunShellScript",
    InstanceIds: [InstanceId],
    Parameters: { commands: STOP_AGENTS },
  });
  if (!CommandId) return "Systems Manager can't reach the machine to stop its agents";
  const waiterConfig = { client, minDelay: 1, maxDelay: 5, maxWaitTime: 120 };
  return waitUntilCommandExecuted(waiterConfig, { CommandId, InstanceId }).then(
    () => undefined,
    () => `the machine did not confirm that its agents stopped (Run Command ${CommandId})`,
  );
}
