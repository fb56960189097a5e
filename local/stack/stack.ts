import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import type { ServerKind } from "../../core/clients/http/variables.ts";
import { lifecycleOf } from "../../core/contracts/lifecycle.ts";
import { LOCAL_STACK } from "../../core/contracts/local-stack.ts";
import { ENVIRONMENT } from "../../core/contracts/names.ts";
import type { Metrics } from "../../core/engine/ports/index.ts";
import { createNodeTable } from "../aws/dynamodb.ts";
import { startAwsFace } from "../aws/http.ts";
import type { AwsModelSettings } from "../aws/model.ts";
import { RealClock } from "../clock.ts";
import { ModelCluster } from "../cluster.ts";
import type { ConsulModelOptions } from "../consul/model.ts";
import type { MachineImage } from "../machines/world.ts";
import type { NomadModelOptions } from "../nomad/model.ts";
import { startPrometheusFace } from "../prometheus.ts";
import { SlackModel } from "../slack.ts";
import {
  functionConfig,
  groupOfSite,
  LOCAL_ACCOUNT,
  type LocalConfig,
  SITE_PREFIX,
  SLACK_SECRET,
} from "./config.ts";
import { type Functions, startFunctions } from "./functions.ts";
import type { OwnSecrets, RealServers } from "./real-servers.ts";
import { deployRecycleBinRule } from "./recycle-bin.ts";
import { assertRotatable, connectRealSide, startServers } from "./servers.ts";
import { simulateTestRequests } from "./test-requests.ts";

export interface LocalStackOptions {
  readonly config: LocalConfig;
  /** Servers to use instead of the models. @default none */
  readonly real?: RealServers;
  /** Of the AWS endpoint. @default a free one */
  readonly port?: number;
  /** From one sweep to the next. @default 60, as deployed */
  readonly sweepSeconds?: number;
  /** Gets the metrics of the functions. @default they are dropped */
  readonly metrics?: Metrics | undefined;
  /** The groups' instances boot, and join through Drover. That takes some seconds. @default they are in service at once */
  readonly joinsInstances?: boolean;
  /** How many servers the model of Nomad has. @default 1 */
  readonly nomadServers?: number;
  readonly timings?: Pick<AwsModelSettings, "ec2" | "autoScaling"> &
    Pick<NomadModelOptions, "downAfter"> &
    Pick<ConsulModelOptions, "serfFailedSeconds">;
}

/** AWS, Nomad, Consul, Vault (unless they are real ones) and Drover's functions, in this process. */
export interface LocalStack {
  readonly cluster: ModelCluster;
  /** Where Drover's notifications arrive. */
  readonly slack: SlackModel;
  readonly queues: Functions["queues"];
  readonly secrets: OwnSecrets;
  /** What the CLI and the AWS SDKs need to be set to talk to it. */
  readonly environment: Readonly<Record<string, string>>;
  readonly awsEndpoint: string;
  readonly addresses: Readonly<Record<ServerKind, string>>;
  stop(): Promise<void>;
}

/**
 * Starts the local stack: the real flows and the real SDK clients work on the model's HTTP faces.
 * When it returns, the models of Nomad and Consul have all nodes, and they are healthy.
 * The process's environment is changed, since that is where SDK clients look.
 * @throws {ConfigError} for what can't be rotated on real servers.
 * @throws {OperatorError} when a real Vault refuses to be set up.
 */
export async function startLocalStack(options: LocalStackOptions): Promise<LocalStack> {
  const { config, timings, real = {}, sweepSeconds = 60 } = options;
  if (config.rotate) assertRotatable(config.rotate, real);
  const clock = new RealClock();
  const realSide = await connectRealSide(real, config, clock);
  const cluster = new ModelCluster(clock, {
    ...timings,
    nomadServers: options.nomadServers,
    ...realSide.cluster,
    account: LOCAL_ACCOUNT,
    clientIntroduction: { enforcement: "strict" },
    seed: "unpredictable",
  });
  const accessKeyId = randomBytes(16).toString("hex");
  const aws = await startAwsFace(cluster.aws, { port: options.port ?? 0, accessKeyId });
  const servers = await startServers(cluster, real, realSide, config);
  const prometheus = real.nomad ? undefined : await startPrometheusFace(cluster.nomad);
  const slack = new SlackModel(clock);
  cluster.aws.secrets.create(SLACK_SECRET, slack.token);
  const folder = mkdtempSync(join(tmpdir(), "drover-"));
  const configFile = join(folder, "drover.json");
  // Their values stay in this process; `drover doctor` sees that the secrets are there.
  for (const name of servers.secrets.keys()) cluster.aws.secrets.create(name, "not kept here");
  const ofFunctions = functionConfig(config, servers.sections);
  writeFileSync(configFile, JSON.stringify(ofFunctions));
  const environment = awsEnvironment(aws.endpoint, cluster.aws.region, accessKeyId);
  Object.assign(process.env, environment, {
    POWERTOOLS_SERVICE_NAME: "drover-local",
    POWERTOOLS_METRICS_DISABLED: "true",
    POWERTOOLS_LOG_LEVEL: process.env.POWERTOOLS_LOG_LEVEL ?? "ERROR",
  });
  // The SDK prefers a profile to the keys above, and sends the token with them.
  delete process.env.AWS_PROFILE;
  delete process.env.AWS_SESSION_TOKEN;
  const { table, bus } = ENVIRONMENT;
  await createNodeTable(new DynamoDBClient({}), environment[table]);
  const functions = startFunctions(
    cluster.aws,
    aws.endpoint,
    {
      [ENVIRONMENT.configFile]: configFile,
      [table]: environment[table],
      [bus]: environment[bus],
    },
    ofFunctions,
    servers.secrets,
    { sweep: sweepSeconds, rotations: config.rotate?.lookSeconds ?? 300 },
    { slack, metrics: options.metrics },
  );
  addGroups(cluster, config, options.joinsInstances);
  deployRecycleBinRule(cluster.aws, ofFunctions);
  addSite(cluster, config);
  simulateTestRequests(cluster.nomad);
  // Timers fire in order, and each machine has set one to start its Consul agent.
  await pause(1);
  if (options.joinsInstances) await awaitJoins(cluster, config);
  for (const group of config.groups) cluster.machines.setImage(group.name, imageOf(group));
  cluster.consul.members.joinAll();
  return {
    cluster,
    slack,
    queues: functions.queues,
    secrets: servers.secrets,
    environment: {
      ...environment,
      [ENVIRONMENT.configFile]: configFile,
      ...serverEnvironment(cluster, servers.addresses, real),
      ...(prometheus && { PROMETHEUS_ADDR: prometheus.address }),
    },
    awsEndpoint: aws.endpoint,
    addresses: servers.addresses,
    async stop() {
      await functions.stop();
      await aws.close();
      await servers.close();
      await prometheus?.close();
      await realSide.close();
      rmSync(folder, { recursive: true, force: true });
    },
  };
}

export const LOCAL_TABLE = "drover-local";
export const LOCAL_BUS = "drover-local";

/** What leads the AWS SDKs and the CLI to the local stack, with credentials that nobody can guess. */
function awsEnvironment(endpoint: string, region: string, accessKeyId: string) {
  return {
    AWS_ENDPOINT_URL: endpoint,
    AWS_REGION: region,
    // Version 1 of the AWS CLI reads only this one.
    AWS_DEFAULT_REGION: region,
    AWS_ACCESS_KEY_ID: accessKeyId,
    AWS_SECRET_ACCESS_KEY: randomBytes(16).toString("hex"),
    [ENVIRONMENT.table]: LOCAL_TABLE,
    [ENVIRONMENT.bus]: LOCAL_BUS,
  };
}

/**
 * What leads `drover nodes`, and the command lines of Nomad, Consul and Vault, to the models, with tokens
 * that may read, and submit a drill's jobs. Of real servers there is nothing in it: who has their variables has them already.
 */
function serverEnvironment(
  { nomad, consul, vault }: ModelCluster,
  addresses: Readonly<Record<ServerKind, string>>,
  real: RealServers,
): Record<string, string> {
  vault.putPolicy("reader", 'path "sys/storage/raft/autopilot/state" { capabilities = ["read"] }');
  return {
    ...(!real.nomad && {
      [LOCAL_STACK.nomadModelVariable]: addresses.nomad,
      NOMAD_ADDR: addresses.nomad,
      NOMAD_TOKEN: nomad.createToken({
        node: "read",
        operator: "read",
        namespaces: { "*": ["read-job", "read-logs", "submit-job"] },
      }),
    }),
    ...(!real.consul && {
      CONSUL_HTTP_ADDR: addresses.consul,
      CONSUL_HTTP_TOKEN: consul.createToken({ nodePrefix: { "": "read" }, operator: "read" }),
    }),
    ...(!real.vault && {
      VAULT_ADDR: addresses.vault,
      VAULT_TOKEN: vault.createToken({ policies: ["reader"] }),
    }),
  };
}

/** Makes the configured groups, each with a hook for launches and one for the end. Their first instances take no time to boot. */
function addGroups(cluster: ModelCluster, { groups }: LocalConfig, areLaunching = false): void {
  for (const group of groups) {
    const { name, instances, zones, spot, heartbeatTimeoutSeconds } = group;
    cluster.addGroup({
      name,
      instances,
      areLaunching,
      zones,
      template: { spot },
      hooks: [
        { name: "drover-launch", transition: "launching", heartbeatTimeoutSeconds },
        { name: "drover-terminate", transition: "terminating", heartbeatTimeoutSeconds },
      ],
      image: { ...imageOf(group), bootSeconds: 0 },
    });
  }
}

function imageOf({ instances, join, machines }: LocalConfig["groups"][number]): MachineImage {
  const { failure, bootSeconds } = machines;
  return {
    bootSeconds,
    nodePool: join.nodePool,
    ...(join.datacenter && { datacenter: join.datacenter }),
    // The first instances were launched when all was well.
    ...(failure && {
      failure: (_number, id) =>
        instances.some((known) => known === id) ? undefined : { kind: failure },
    }),
  };
}

/** Waits until no instance is launching any more. One whose join fails leaves its group, so the wait ends. */
async function awaitJoins({ aws }: ModelCluster, { groups }: LocalConfig): Promise<void> {
  const isLaunching = (id: string): boolean =>
    lifecycleOf(aws.autoScaling.findMember(id)?.lifecycleState).stage === "launching";
  while (groups.some(({ instances }) => instances.some(isLaunching))) await pause(100);
}

function addSite(cluster: ModelCluster, { site }: LocalConfig): void {
  if (!site) return;
  const { name, join } = groupOfSite(site);
  const image = { nodePool: join.nodePool, datacenter: site.name };
  for (let n = 1; n <= site.machines; n++) cluster.addAtSite(name, `${SITE_PREFIX}${n}`, image);
}
