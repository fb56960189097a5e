import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { Command } from "commander";
import { listGroups } from "../../core/clients/aws/auto-scaling.ts";
import { API_PORTS, groupName } from "../../core/contracts/config/cluster.ts";
import {
  GRAFANA_PORT,
  PROMETHEUS_PORT,
  runsGrafana,
} from "../../core/contracts/config/ingress-and-metrics.ts";
import { PLATFORM_NAMESPACE } from "../../core/contracts/config/platform.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { lifecycleOf } from "../../core/contracts/lifecycle.ts";
import { authMethod, SESSION_PRODUCTS, sessionDocument } from "../../core/contracts/logins.ts";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { UserError } from "../../views/errors.ts";
import { readStoredServices } from "../../views/services.ts";
import { answered, ask, describeMissingAnswer } from "../../views/sources/answer.ts";
import { openClient } from "../../views/sources/aws.ts";
import {
  type Configured,
  checkAccount,
  configOption,
  findConfigured,
  withConfig,
} from "../deployment.ts";
import { print, printError } from "../output.ts";
import { readParameter } from "./software.ts";

/** `drover connect`: makes the APIs and web UIs of a cluster available on localhost. */
export function connectCommand(): Command {
  return new Command("connect")
    .description("reach a cluster's Nomad, Consul, Vault, Grafana and Prometheus on localhost")
    .argument("[config]", "the same as --config")
    .addOption(configOption())
    .option("--server <instance>", "the server to connect to (default: a healthy one)")
    .option(
      "--root",
      "also reach Consul, and show how to get the root credentials even if OIDC logins are configured",
    )
    .addHelpText(
      "after",
      `
It needs the AWS CLI with its Session Manager plugin, and runs until you press Ctrl-C. It prints the variables for
the commands nomad and vault, and how to log in. Without cluster.logins.oidc it works as with --root. It reads no
token itself. Grafana and Prometheus are forwarded if you may read Drover's table, and start sessions on their nodes.`,
    )
    .action(connect);
}

interface Options {
  readonly config?: string;
  readonly server?: string;
  readonly root?: boolean;
}

async function connect(configPath: string | undefined, options: Options): Promise<void> {
  const deployment = await findConfigured({ config: configPath ?? options.config }, "read");
  const { config, file: path } = deployment;
  const { name, region, cluster } = config;
  await checkAccount(config, path);
  if (!cluster)
    throw new UserError(
      `${path} has no section cluster: drover connect reaches only servers that Drover creates`,
    );
  const server = options.server ?? (await findServer(name, region));
  const ca = await readParameter(caParameter(name), region);
  if (!server || !ca) {
    throw new UserError(
      `${name} has no server in service: run ${withConfig("drover doctor", path)}`,
    );
  }
  const caFile = join(mkdtempSync(join(tmpdir(), "drover-")), "ca.pem");
  writeFileSync(caFile, ca);
  const isRoot = options.root || !cluster.logins?.oidc;
  print(`Connecting to ${server}. The web UIs have the same addresses. In another shell:

export NOMAD_ADDR=https://localhost:${API_PORTS.nomad} NOMAD_CACERT=${caFile}
export VAULT_ADDR=https://localhost:${API_PORTS.vault} VAULT_CACERT=${caFile}
${isRoot ? rootCredentials(name, region, caFile) : LOG_IN}`);
  const grafana =
    runsGrafana(config.platform) && (await findInstance(deployment, "grafana", "Grafana"));
  // A managed workspace needs no forwarding: the charts query it directly.
  const prometheus =
    config.platform?.metrics?.storage === "node" &&
    (await findInstance(deployment, "prometheus", "Prometheus"));
  const sessions = isRoot
    ? Object.entries(API_PORTS).map(([product, port]) =>
        forward(product, sessionArguments(server, region, port, port)),
      )
    : SESSION_PRODUCTS.map((product) =>
        forward(product, startSession(server, region, sessionDocument(name, product))),
      );
  if (prometheus) {
    print(`
For the charts of drover console and drover services:

export PROMETHEUS_ADDR=http://localhost:${PROMETHEUS_PORT}`);
    sessions.push(
      forward("prometheus", sessionArguments(prometheus, region, PROMETHEUS_PORT, PROMETHEUS_PORT)),
    );
  }
  if (grafana) {
    print(`
Grafana is at http://localhost:${GRAFANA_PORT}. The password of its user admin:

nomad var get -namespace ${PLATFORM_NAMESPACE} nomad/jobs/grafana`);
    sessions.push(
      forward("grafana", sessionArguments(grafana, region, GRAFANA_PORT, GRAFANA_PORT)),
    );
  }
  await Promise.all(sessions);
}

/**
 * The instance on which Drover's functions last saw a platform job running. If there is none, this prints why instead
 * of throwing, so that the servers' ports are still forwarded.
 */
async function findInstance(
  { table }: Configured,
  job: "grafana" | "prometheus",
  title: string,
): Promise<NodeId | undefined> {
  const result = await ask(async () => readStoredServices(await table()));
  const instance = NodeId.safeParse(answered(result)?.list?.[job]).data;
  const why =
    result.kind === "said"
      ? `Drover has not seen the ${job} job running: see drover jobs.`
      : describeMissingAnswer("Drover's table", result);
  if (!instance) printError(`${title} is not forwarded. ${why}`);
  return instance;
}

/** The login instructions that `drover connect` prints. */
export const LOG_IN = `
Log in with your own identity. Each command opens a browser:

export NOMAD_TOKEN=$(nomad login -method=${authMethod("oidc")} -t '{{.SecretID}}')
vault login -method=oidc -no-print`;

function rootCredentials(deployment: string, region: string, caFile: string): string {
  const secrets = clusterSecrets(deployment);
  const read = (secret: string, field: string) =>
    `$(aws secretsmanager get-secret-value --region ${region} --secret-id ${secret} --query SecretString --output text | jq -r .${field})`;
  return `export CONSUL_HTTP_ADDR=https://localhost:${API_PORTS.consul} CONSUL_CACERT=${caFile}

The root credentials. For daily use, give people logins of their own (drover docs logins):

export NOMAD_TOKEN=${read(secrets.nomadManagementToken, "token")}
export CONSUL_HTTP_TOKEN=${read(secrets.consulManagementToken, "token")}
export VAULT_TOKEN=${read(secrets.vaultKeys, "rootToken")}`;
}

/** The instance id of a healthy server, if possible another one than `avoid`. */
export async function findServer(
  deployment: string,
  region: string,
  avoid?: string,
): Promise<string | undefined> {
  const client = openClient(AutoScalingClient, { region });
  const [group] = await listGroups(client, [groupName(deployment, "servers")]);
  const healthy = group?.Instances?.filter(
    ({ LifecycleState, HealthStatus }) =>
      lifecycleOf(LifecycleState).stage === "in-service" && HealthStatus === "Healthy",
  );
  return (healthy?.find(({ InstanceId }) => InstanceId !== avoid) ?? healthy?.[0])?.InstanceId;
}

/** Forwards one port in a Session Manager session. Ctrl-C ends all sessions, and each also times out after 20 idle minutes. */
async function forward(product: string, args: readonly string[]): Promise<void> {
  const session = spawn("aws", args, { stdio: ["pipe", "inherit", "inherit"] });
  const [code] = await once(session, "exit").catch((cause: unknown) => {
    throw new UserError(NO_AWS_CLI, { cause });
  });
  print(`the connection to ${product} has ended`);
  if (code !== 0) process.exitCode = 1;
}

export const NO_AWS_CLI = "can't run aws: install the AWS CLI and its Session Manager plugin";

/** The arguments with which the AWS CLI forwards a local port to a port of a server. */
export function sessionArguments(
  server: string,
  region: string,
  port: number,
  localPort: number,
): string[] {
  return [
    ...startSession(server, region, "AWS-StartPortForwardingSession"),
    ...["--parameters", `portNumber=${port},localPortNumber=${localPort}`],
  ];
}

function startSession(server: string, region: string, document: string): string[] {
  return [
    "ssm",
    "start-session",
    "--region",
    region,
    "--target",
    server,
    "--document-name",
    document,
  ];
}
