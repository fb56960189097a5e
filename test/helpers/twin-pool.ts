import { type Config, functionsOf, parseWritten } from "../../core/contracts/config/index.ts";
import { createNotificationTopic } from "../../local/aws/sns.ts";
import { MemoryTable } from "../../local/aws/table.ts";
import { VirtualClock } from "../../local/clock.ts";
import { ModelCluster } from "../../local/cluster.ts";
import { Delays } from "../../local/delays.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { LambdaModel } from "../../local/lambda.ts";
import type { NetworkModel } from "../../local/network.ts";
import type { JobInput } from "../../local/nomad/state.ts";
import { startServerFunctions } from "../../local/servers/deployment.ts";
import { SlackModel } from "../../local/slack.ts";
import { AS_FOUND } from "./attached.ts";
import { countIn, putCredentials } from "./model-ports.ts";

export const CLIENTS = "clients";

export interface PoolOptions {
  /** What runs on the first of three nodes, which have 4,000 MB each. */
  readonly jobs: (nodeId: string) => JobInput[];
  /** Whether the other nodes lack the capacity for those jobs. */
  readonly isFull?: boolean;
  /** Changes to the Auto Scaling group, and to its entry in Drover's configuration. */
  readonly group?: object;
  readonly policies?: object;
}

export type Pool = Awaited<ReturnType<typeof twinPool>>;

/** An attached pool with the settings of `drover init` and healing, or the same pool without Drover. */
export async function twinPool(options: PoolOptions, hasDrover = true) {
  const clock = new VirtualClock();
  const cluster = new ModelCluster(clock, { ...AS_FOUND.aws, hasProbes: false });
  const { aws, nomad } = cluster;
  const resources = { cpu: 4_000, memoryMb: 4_000, diskMb: 40_000 };
  const [id] = cluster.addGroup({
    ...{ name: CLIENTS, instances: 1, maxSize: 6, ...options.group },
    image: { ...AS_FOUND.image, bootSeconds: 90, resources },
    ...(!hasDrover && { hooks: [] }),
  });
  const nodeId = cluster.nodeId(id);
  for (const each of options.jobs(nodeId))
    nomad.registerJob({ memoryMb: 1_000, check: true, warmUpSeconds: 20, ...each });
  aws.autoScaling.setDesiredCapacity(CLIENTS, 3);
  if (options.isFull) nomad.registerJob({ id: "others", count: 2, memoryMb: 3_500 });
  const groups = [
    {
      name: CLIENTS,
      ...AS_FOUND.policies,
      heal: { reboot: true, units: ["nomad"] },
      ...options.policies,
    },
  ];
  const runbooks = { principals: [`arn:aws:iam::${aws.account}:role/operator`] };
  const table = hasDrover
    ? attach(cluster, configure(cluster, { groups, runbooks }))
    : new MemoryTable();
  await clock.advance(600);
  return {
    ...{ cluster, clock, aws, nomad, table, id, nodeId },
    others: aws.ec2.list().flatMap((each) => (each.id === id ? [] : each.id)),
    isUp: (instanceId = id): boolean => aws.ec2.find(instanceId)?.state === "running",
    history: (): string =>
      table
        .items()
        .flatMap((item) => (item.nodeId === id && item.text) || [])
        .join("\n"),
    async secondsDown(job: string, minutes: number): Promise<number> {
      let seconds = 0;
      for (let n = 0; n < 30 * minutes; n++) {
        await clock.advance(2);
        if (nomad.serving(job).every(({ clientStatus }) => clientStatus === "lost")) seconds += 2;
      }
      return seconds;
    },
  };
}

/** How many seconds longer a job is down with Drover than without. */
export async function extraDowntime(
  job: string,
  story: PoolOptions & { readonly incident: (pool: Pool) => unknown; readonly minutes: number },
): Promise<number> {
  const downtime = async (hasDrover: boolean): Promise<number> => {
    const pool = await twinPool(story, hasDrover);
    await story.incident(pool);
    return pool.secondsDown(job, story.minutes);
  };
  return (await downtime(true)) - (await downtime(false));
}

/** A configuration with these settings and a mail address. Creates its Nomad token. */
export function configure(cluster: ModelCluster, settings: object): Config {
  const { account, region } = cluster.aws;
  const subnets = { availabilityZones: [`${region}a`], privateSubnetIds: ["subnet-00000000"] };
  const written = {
    ...{ name: "drover", account, region, alarms: { emails: ["operations@shop.test"] } },
    vpc: { id: "vpc-00000000", cidr: "10.0.0.0/16", ...subnets },
    nomad: { address: "http://127.0.0.1:4646", tokenSecret: "drover/nomad-token" },
  };
  const config = parseWritten({ ...written, ...settings }, "the file");
  putCredentials(cluster, config);
  return config;
}

/**
 * Starts all of Drover's functions beside the cluster.
 * @param network makes their calls take time. They then run as in Lambda, with its timeouts.
 * @returns their table.
 */
export function attach(
  cluster: ModelCluster,
  config: Config,
  onError?: (error: unknown) => void,
  network?: NetworkModel,
): MemoryTable {
  const { aws } = cluster;
  createNotificationTopic(aws, config);
  const table = new MemoryTable();
  const receivers = { slack: new SlackModel(aws.clock) };
  const models = modelSurroundings(cluster, table);
  startServerFunctions(aws, config, {
    surroundings: { ...(network?.before(models) ?? models), ...receivers },
    ...(network && { lambda: new LambdaModel(aws.clock, new Delays(aws.clock)) }),
    ...{ metrics: countIn(new Map()), functions: functionsOf, onError },
  });
  return table;
}

/** The model's Docker neither takes its containers with it, nor starts with its unit. @returns the repair. */
export function stopDocker(cluster: ModelCluster, id: string): () => void {
  const { nomad, aws } = cluster;
  const set = (runs: boolean): void => {
    nomad.setDocker(cluster.nodeId(id), runs);
    nomad.setFault(cluster.nodeId(id), runs ? undefined : { how: "driver" });
  };
  set(false);
  for (const each of cluster.running(id)) nomad.failAllocation(each);
  const { execute } = aws.runCommand;
  aws.runCommand.execute = (command) => {
    if (command.instanceId === id && /docker/.test(`${command.parameters.Units}`)) set(true);
    return execute(command);
  };
  return () => set(true);
}
