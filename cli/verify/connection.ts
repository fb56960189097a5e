import { spawn } from "node:child_process";
import { dirname } from "node:path";
import { SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import * as z from "zod";
import { fetchText, jsonIn, tokenIn } from "../../core/clients/aws/secrets-manager.ts";
import { CONSUL } from "../../core/clients/consul/api.ts";
import { ApiHttp, openApi } from "../../core/clients/http/api.ts";
import {
  readServer,
  type ServerConnection,
  type ServerKind,
  VARIABLES,
  type Variables,
} from "../../core/clients/http/variables.ts";
import { NOMAD } from "../../core/clients/nomad/index.ts";
import { VAULT } from "../../core/clients/vault/session.ts";
import { API_PORTS } from "../../core/contracts/config/cluster.ts";
import { inlineCaFile } from "../../core/contracts/config/named-files.ts";
import { PLATFORM_NAMESPACE } from "../../core/contracts/config/platform.ts";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { explain, UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { requireSameCluster } from "../../views/sources/same-cluster.ts";
import { findServer, NO_AWS_CLI, sessionArguments } from "../commands/connect.ts";
import { readParameter } from "../commands/software.ts";
import { checkAccount, withConfig } from "../deployment.ts";
import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";
import { listNodes } from "./nomad.ts";
import type { Verification } from "./verification.ts";

const APIS = { nomad: NOMAD, consul: CONSUL, vault: VAULT };

/**
 * Connects to Nomad and `others`. An address from the environment gets only the token from the environment. The cluster's
 * management tokens are used only through a Session Manager tunnel to one of its servers.
 */
export async function checkConnection(
  run: Verification,
  variables: Variables,
  others: readonly ServerKind[] = ["vault"],
): Promise<Result> {
  const { config } = run;
  try {
    const nomad =
      readServer("nomad", variables) ?? (config.cluster ? undefined : configuredNomad(run));
    if (nomad) open(run, "nomad", nomad);
    for (const product of others) {
      const server = nomad && readServer(product, variables);
      if (server) open(run, product, server);
    }
    if (variables.NOMAD_ADDR) await requireSameCluster(variables, run.nomad);
    const where = nomad?.address ?? (await openThroughServer(run, others));
    const { length } = await listNodes(run);
    return ok(`Nomad answers at ${where}; eligible nodes in pool ${run.pool}: ${length}`);
  } catch (error) {
    run.signal.throwIfAborted();
    return wrong(explain(error as Error), withConfig("drover doctor", run.options.config));
  }
}

/** Nomad at the address that Drover's functions use, with the user's own token. */
function configuredNomad({ config, options }: Verification): ServerConnection | undefined {
  const server = readServer("nomad", { ...process.env, NOMAD_ADDR: config.nomad.address });
  if (!server || server.tls) return server;
  const { tls } = inlineCaFile(config.nomad, "nomad", dirname(options.config));
  return { ...server, tls: tls && { ca: tls.ca, serverName: tls.serverName } };
}

function open(
  run: Verification,
  product: ServerKind,
  { address, token, tls }: ServerConnection,
): void {
  const { namespace } = run.options;
  const { region } = run.config.nomad;
  const vaultNamespace = run.config.vault?.namespace;
  const datacenter = run.config.consul?.datacenter;
  const api = {
    ...APIS[product],
    addressSetting: VARIABLES[product].address,
    fixForDenied: () =>
      `Set ${VARIABLES[product].token} to a token with the rights it needs (drover docs verify what-it-needs)`,
  };
  const inRegion = { ...(region && { region }) };
  const everywhere = {
    nomad: { query: { namespace, ...inRegion } },
    consul: { query: { ...(datacenter && { dc: datacenter }) } },
    vault: { headers: { ...(vaultNamespace && { "X-Vault-Namespace": vaultNamespace }) } },
  }[product];
  const options = { address, tls, token: async () => token, requestTimeoutSeconds: 20 };
  const connection = openApi(api, options, everywhere);
  run.connections.push(connection);
  run.servers[product] = connection.http;
  if (product !== "nomad") return;
  const inPlatformNamespace = { query: { ...inRegion, namespace: PLATFORM_NAMESPACE } };
  run.servers.platform = new ApiHttp(api, connection.transport, options, inPlatformNamespace);
  run.servers.anyNamespace = new ApiHttp(api, connection.transport, options, { query: inRegion });
}

/**
 * Connects to Nomad and `others` through Session Manager tunnels to a server. A further call moves to another server, if there is one.
 * @returns the instance id of that server.
 */
export async function openThroughServer(
  run: Verification,
  others: readonly ServerKind[],
): Promise<string> {
  const { name, region } = run.config;
  // Another account can have a cluster of the same name.
  await checkAccount(run.config, run.options.config);
  const server = await findServer(name, region, run.tunnelServer);
  const ca = await readParameter(caParameter(name), region);
  if (!server || !ca) throw new UserError(`${name} has no server in service`);
  const client = openClient(SecretsManagerClient, { region });
  const secrets = clusterSecrets(name);
  const Keys = z.object({ rootToken: z.string() });
  // Set first, so that a server that can't be reached is not tried twice in a row.
  run.tunnelServer = server;
  for (const product of ["nomad", ...others] as const) {
    const secret =
      secrets[product === "vault" ? "vaultKeys" : (`${product}ManagementToken` as const)];
    const text = await fetchText(client, secret);
    const token =
      product === "vault"
        ? jsonIn(Keys, text, secret, "rootToken").rootToken
        : tokenIn(text, secret);
    const address = `https://localhost:${await forward(run, server, API_PORTS[product])}`;
    open(run, product, { address, token, tls: { ca } });
  }
  return server;
}

/** Forwards a free local port to an instance. @returns that port, once Session Manager's plugin listens on it. */
export async function forward(run: Verification, server: string, port: number): Promise<number> {
  const { reservePorts } = await import("../../local/stack/ports.ts");
  const [local = 0] = await reservePorts(1);
  // Detached into its own process group, which Ctrl-C does not reach, since the clean-up still needs the session.
  const args = sessionArguments(server, run.config.region, port, local);
  const session = spawn("aws", args, { detached: true });
  let output = "";
  let endReason: string | undefined;
  for (const stream of [session.stdout, session.stderr])
    stream.on("data", (text) => {
      output += text;
    });
  session.on("error", () => {
    endReason = NO_AWS_CLI;
  });
  session.on("close", () => {
    endReason ??= `the Session Manager tunnel to ${server} has ended: ${oneLine(output, 300)}`;
  });
  run.connections.push({
    close(): void {
      if (endReason || !session.pid) return;
      if (process.platform === "win32") session.kill();
      else process.kill(-session.pid);
    },
  });
  const { state, text } = await run.until(async () => {
    if (endReason) throw new UserError(endReason);
    const isOpen = output.includes(`Port ${local} opened`);
    return isOpen ? ok("") : unsure(`Session Manager has not connected to ${server}`);
  });
  if (state !== "ok") throw new UserError(text);
  return local;
}
