import { once } from "node:events";
import { createInterface } from "node:readline";
import { Command, InvalidArgumentError } from "commander";
import type { ServerKind, Variables } from "../../core/clients/http/variables.ts";
import { readRaft } from "../../core/clients/raft.ts";
import type { LocalConfig } from "../../local/stack/config.ts";
import type { RealServers } from "../../local/stack/real-servers.ts";
import type { LocalStack } from "../../local/stack/stack.ts";
import { answered } from "../../views/sources/answer.ts";
import { askServer } from "../../views/sources/servers.ts";
import { interrupted, print, printError, readPort } from "../output.ts";
import { openConsole } from "./console.ts";

/** `drover local`: AWS, Nomad, Consul, Vault and Drover in one process. */
export function localCommand(): Command {
  return new Command("local")
    .description("start a cluster with AWS, Nomad, Consul, Vault and Drover in this process")
    .option("--config <file>", "YAML or JSON with groups, instances and rotations")
    .option("--port <number>", "port of the AWS endpoint", readPort, 4567)
    .option("--real <servers>", "use real servers: nomad, consul, vault, or several", readKinds)
    .option("--json", "print the endpoints as JSON")
    .addHelpText("after", LOCAL_HELP)
    .action(serveLocal);
}

export const LOCAL_HELP = `
AWS, Nomad, Consul and Vault are in-memory models; Drover's functions are the real ones. The command
prints environment variables, with credentials for this run. Set them in another shell and try (AWS CLI 1.29,
2.13 or newer; version 1 needs --endpoint-url for aws sqs):

  aws autoscaling set-desired-capacity --auto-scaling-group-name nomad-clients --desired-capacity 4
  aws autoscaling terminate-instance-in-auto-scaling-group \\
    --instance-id i-0123456789abcdef0 --should-decrement-desired-capacity
  drover history i-0123456789abcdef0 --follow
  drover status
  drover services            # checkout and reports are broken on purpose
  drover services web        # with made-up metrics
  drover logs checkout --follow
  drover nodes
  drover put-event rebalance --now   # about the first instance
  drover run drain-nodes i-0123456789abcdef0 --for 10m --reason "a test" --follow
  drover drill scale-in power-loss   # with simulated requests
  drover rotate server-token --follow      # with the configuration below

The command also prints the address of the web console, which may start runbooks.
What Drover would tell people in Slack is printed here.

--config names the groups, and what is rotated:

  groups:
    - name: nomad-clients
      instances: [i-0123456789abcdef0, i-0123456789abcdef1]    # they join at the start 
      zones: [eu-central-1a, eu-central-1b]                    # default: one
      heartbeatTimeoutSeconds: 300      # of the launch hook and the terminate hook
      drain: { timeoutSeconds: 900 }    # the same fields as in Drover's configuration
      join: { timeoutSeconds: 120 }     # likewise
      machines: { bootSeconds: 5, failure: no-nomad }          # for instances launched later

  site: { name: berlin, machines: 2 }   # optional; also nodePool and returnAfterSeconds (drover docs sites)

  rotate:                               # optional
    lookSeconds: 300                    # time between two checks of all credentials
    of:                                 # the same fields as in Drover's configuration (drover docs rotate)
      - name: server-token
        kind: vault-token
        role: nomad-server              # the only one; for a vault-secret-id it is backup
        secret: nomad/vault-token       # gets a first value
        testPath: secret/data/nomad
        startedBy: schedule             # Secrets Manager's own schedules are not available here
        consumerRenews: false           # unless you renew the token yourself
        graceSeconds: 10

  runbooks:                             # optional
    on: []                              # as in Drover's configuration (drover docs runbooks)

A failure is one of never-boots, no-nomad, wrong-pool, wrong-version, no-consul, consul-critical,
introduction-intercepted.

Real servers replace the models only if --real names them. They are found by the variables of their own
command lines. The command lists what it writes there before it does, and removes none of it at the end. Do
not use servers that others depend on. Your own tokens stay in this process; credentials that Drover makes for
instances and rotations are in the local AWS, for whoever has the credentials of this run.

  nomad     NOMAD_ADDR, NOMAD_TOKEN, NOMAD_REGION, NOMAD_CACERT, NOMAD_CLIENT_CERT, NOMAD_CLIENT_KEY.
            You run the clients. --config must name the instance ids they report, and a launched instance
            waits for a client that has the instance id as its name.
  consul    CONSUL_HTTP_ADDR, CONSUL_HTTP_TOKEN, CONSUL_CACERT, CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY.
            "drover docs join" lists the rights of the token. With CONSUL_BIN, the path of a consul binary, each
            instance runs a real agent on this machine; the server must reach 127.0.0.1 and use no gossip
            key. Without it, each instance is written into the catalog with a serfHealth check.
  vault     VAULT_ADDR, VAULT_TOKEN, VAULT_NAMESPACE, VAULT_CACERT, VAULT_CLIENT_CERT, VAULT_CLIENT_KEY.
            Vault or OpenBao, with an operator's token.`;

const SAMPLES_NOTICE = `Two of the sample services are broken on purpose: checkout runs out of memory, and reports fits on no node.
The charts have made-up data.`;

interface LocalOptions {
  readonly config?: string;
  readonly port: number;
  /** @default the models alone */
  readonly real?: readonly ServerKind[];
  readonly json?: boolean;
}

const SERVERS = { nomad: "Nomad", consul: "Consul", vault: "Vault" } as const;
const KINDS = ["nomad", "consul", "vault"] as const satisfies ServerKind[];

function readKinds(text: string): ServerKind[] {
  return text.split(",").map((name) => {
    const kind = KINDS.find((each) => each === name);
    if (kind) return kind;
    throw new InvalidArgumentError("name nomad, consul or vault, separated by commas.");
  });
}

/** What is written to real servers. */
const WRITES: Readonly<Record<ServerKind | "rotations", string>> = {
  nomad:
    "introduction tokens. Drover also drains, cordons and purges the nodes of terminated instances. " +
    "Start a client for each launched instance, with the instance id as its name and as meta.instance_id",
  consul:
    "an ACL token and a catalog entry for each instance. Drover also removes the entries of terminated instances",
  vault:
    "the auth method approle/, the policy drover and the roles drover and drover-node, overwriting any with these names",
  rotations:
    "for rotations also the policies rotate and user, the roles rotate and backup, the token role nomad-server, " +
    "secret/nomad, and pki/ with the role nomad-client",
};

/** Lists what will be written to real servers. In a terminal, the user has to agree. */
async function announceWrites(real: RealServers, { rotate }: LocalConfig): Promise<void> {
  const kinds = KINDS.filter((kind) => real[kind]);
  if (kinds.length === 0) return;
  for (const kind of kinds) {
    const more = kind === "vault" && rotate ? `; ${WRITES.rotations}` : "";
    printError(`writes to ${SERVERS[kind]} at ${real[kind]?.address}: ${WRITES[kind]}${more}`);
  }
  if (!process.stdin.isTTY) return;
  printError("Press Enter to go on, or Ctrl-C to write nothing.");
  const lines = createInterface(process.stdin);
  await once(lines, "line");
  lines.close();
}

/** Runs until it is interrupted. */
async function serveLocal(options: LocalOptions): Promise<void> {
  // Imported here, since the models are slow to load and the other commands do not need them.
  const { DEFAULT_LOCAL_CONFIG, SAMPLE_CONFIG, readLocalConfig } = await import(
    "../../local/stack/config.ts"
  );
  const { readRealServers } = await import("../../local/stack/real-servers.ts");
  const { startLocalStack } = await import("../../local/stack/stack.ts");
  const { registerSampleJobs } = await import("../../local/stack/sample-jobs.ts");
  const real = readRealServers(options.real ?? [], process.env);
  const defaultConfig = options.real ? DEFAULT_LOCAL_CONFIG : SAMPLE_CONFIG;
  const config = options.config ? readLocalConfig(options.config) : defaultConfig;
  await announceWrites(real, config);
  // Real servers have their clients already.
  const joinsInstances = !options.real;
  const stack = await startLocalStack({ config, port: options.port, real, joinsInstances });
  if (!real.nomad) registerSampleJobs(stack.cluster);
  // The console asks a real server only if --real names it, whatever else the shell has set.
  const realServerVariables = Object.entries(process.env).filter(
    ([name]) =>
      options.real?.some((kind) => name.startsWith(`${kind.toUpperCase()}_`)) ||
      (real.nomad && name === "PROMETHEUS_ADDR"),
  );
  const variables = { ...Object.fromEntries(realServerVariables), ...stack.environment };
  const consoleServer = await openConsole({ act: true, json: options.json }, variables);
  const versions = await readVersions(variables);
  // Register the signal handlers before printing the addresses: whoever reads them may interrupt at once.
  const interruption = interrupted();
  printAccess({ ...stack, versions }, real, config, consoleServer.address(), options);
  if (!options.json) {
    stack.slack.onMessage(({ lines }) => print(`\nDrover notifies:\n  ${lines.join("\n  ")}`));
  }
  await interruption;
  await consoleServer.close();
  await stack.stop();
}

/** The version that each product's raft leader runs, where the product's token may read it. */
async function readVersions(variables: Variables): Promise<Partial<Record<ServerKind, string>>> {
  const versions = KINDS.map(async (kind) => {
    const peers = await askServer(kind, variables, (http) => readRaft(kind, http), "raft");
    return [kind, answered(peers)?.find(({ leader }) => leader)?.version];
  });
  return Object.fromEntries(await Promise.all(versions));
}

function printAccess(
  stack: LocalStack & { readonly versions: Partial<Record<ServerKind, string>> },
  real: RealServers,
  { rotate }: LocalConfig,
  consoleAddress: string,
  { json }: LocalOptions,
): void {
  const { awsEndpoint, addresses, environment, cluster, versions } = stack;
  const groups = cluster.aws.autoScaling
    .groups()
    .map(({ name, members }) => ({ name, instances: [...members.keys()] }));
  if (json) {
    print(
      JSON.stringify({
        awsEndpoint,
        addresses,
        environment,
        groups,
        versions,
        console: consoleAddress,
      }),
    );
    return;
  }
  print(`AWS endpoint  ${awsEndpoint}`);
  for (const kind of KINDS) {
    const about = [real[kind] ? "real" : "model", versions[kind] ?? []].flat().join(", ");
    print(`${SERVERS[kind].padEnd(13)} ${addresses[kind]} (${about})`);
  }
  for (const { name, instances } of groups) print(`group         ${name}: ${instances}`);
  for (const { name, kind } of rotate?.of ?? []) print(`rotated       ${name}: a ${kind}`);
  if (!real.nomad) print(`\n${SAMPLES_NOTICE}`);
  print("\nSet these variables in another shell:");
  print("unset AWS_PROFILE AWS_SESSION_TOKEN");
  for (const [name, value] of Object.entries(environment)) print(`export ${name}=${value}`);
  print(`\nWatch the cluster, and drain or replace a node, at ${consoleAddress}`);
  print("Press Ctrl-C to stop.");
}
