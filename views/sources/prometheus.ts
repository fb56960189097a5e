import { signQuery } from "../../core/clients/aws/signed-query.ts";
import { createNodeTransport } from "../../core/clients/http/transport.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import { createRangeQuery, type RangeQuery, type Signer } from "../../core/clients/prometheus.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { PROMETHEUS_PORT } from "../../core/contracts/config/ingress-and-metrics.ts";
import { UserError } from "../errors.ts";
import { type Answer, ask } from "./answer.ts";
import { openClient } from "./aws.ts";
import { readProxy } from "./proxy.ts";

interface Server {
  readonly address: string;
  readonly sign?: Signer;
  readonly proxyEnv?: ReturnType<typeof readProxy>;
}

/** Asks the Prometheus at `PROMETHEUS_ADDR`, or else the deployment's managed workspace. */
export async function askPrometheus<Value>(
  config: Config | undefined,
  { PROMETHEUS_ADDR: address }: Variables,
  read: (query: RangeQuery) => Promise<Value>,
): Promise<Answer<Value>> {
  const managed = config?.platform?.metrics?.storage === "managed" ? config : undefined;
  if (!address && !managed) return { kind: "not-asked", because: describePrometheusSetup(config) };
  return ask(async () => {
    const server = managed && !address ? await findWorkspace(managed) : parseAddress(address);
    const options = { address: server.address, requestTimeoutSeconds: 20, maxSockets: 5 };
    const transport = createNodeTransport({
      ...options,
      proxyEnv: server.proxyEnv,
      isIdleTimeout: true,
    });
    return read(createRangeQuery(transport, server.sign)).finally(() => transport.close());
  });
}

function describePrometheusSetup(config: Config | undefined): string {
  if (config && !config.platform?.metrics)
    return "the cluster has no Prometheus: add platform.metrics and deploy, or set PROMETHEUS_ADDR to your own";
  return config?.cluster
    ? "PROMETHEUS_ADDR is not set: drover connect forwards Prometheus, and prints the variable"
    : `PROMETHEUS_ADDR is not set: set it to http://HOST:${PROMETHEUS_PORT}, where HOST is the node that runs the job prometheus`;
}

function parseAddress(address = ""): Server {
  if (/^https?:\/\//i.test(address) && URL.canParse(address)) return { address };
  throw new UserError(`PROMETHEUS_ADDR must be a URL such as http://localhost:${PROMETHEUS_PORT}`);
}

/** Picks the newest workspace with the deployment's name, since a deleted stack leaves its workspace behind. */
async function findWorkspace({ name, region }: Config): Promise<Server> {
  // Imported here, since most deployments have no workspace.
  const { AmpClient, DescribeWorkspaceCommand, paginateListWorkspaces } = await import(
    "@aws-sdk/client-amp"
  );
  const client = openClient(AmpClient, { region });
  const pages = await Array.fromAsync(paginateListWorkspaces({ client }, { alias: name }));
  const [{ workspaceId } = { workspaceId: undefined }] = pages
    .flatMap(({ workspaces = [] }) => workspaces)
    .filter(({ alias }) => alias === name)
    .sort((a, b) => Number(b.createdAt) - Number(a.createdAt));
  const found = workspaceId && (await client.send(new DescribeWorkspaceCommand({ workspaceId })));
  const url = found && URL.parse(found.workspace?.prometheusEndpoint ?? "");
  if (!url)
    throw new UserError(
      `there is no Prometheus workspace ${name}: check the account, and run drover deploy`,
    );
  const address = url.href.replace(/\/$/, "");
  const [credentials, clock] = [await client.config.credentials(), { now: () => new Date() }];
  const sign: Signer = async (path, body) => {
    const where = { hostname: url.host, path: new URL(address + path).pathname };
    return (await signQuery({ service: "aps", region, ...where, body, credentials, clock }))
      .headers;
  };
  return { address, sign, proxyEnv: readProxy() };
}
