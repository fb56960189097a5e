import * as z from "zod";
import { GroupName } from "../ids.ts";
import { caParameter } from "../stored/certificates.ts";
import { Backup } from "../stored/snapshots.ts";
import { LogDays, oneOf } from "./fields.ts";
import { Group } from "./groups.ts";
import { Logins } from "./logins.ts";
import {
  type Architecture,
  checkKeptNames,
  checkOneImage,
  Datacenter,
  Gigabytes,
  Image,
  ImageId,
  InstanceType,
  nodePoolOf,
  Pool,
  ZoneLetter,
} from "./pools.ts";
import { Setup } from "./setup.ts";
import { Software } from "./software.ts";
import { keptMountsOf } from "./volumes.ts";

const Network = z.strictObject({
  cidr: z
    .cidrv4()
    .refine((cidr) => Number(cidr.split("/")[1]) >= 16 && Number(cidr.split("/")[1]) <= 22, {
      error: "must be a network of /16 to /22, such as 10.64.0.0/16",
    })
    .default("10.64.0.0/16")
    .describe("The addresses of the VPC, a network of /16 to /22."),
  zones: z
    .array(ZoneLetter)
    .min(1)
    .max(3)
    .refine((zones) => new Set(zones).size === zones.length, { error: "names a zone twice" })
    .default(["a", "b", "c"])
    .describe(
      "The letters of its availability zones. Each gets a public and a private subnet. Add others at the end.",
    ),
  nat: z
    .enum(["none", "one", "each-zone"])
    .default("one")
    .describe(
      "The NAT gateways by which machines reach the internet. Without one, images and packages have to come from inside AWS.",
    ),
  endpoints: z
    .array(z.string().regex(/^[a-z][a-z0-9.-]*$/, "must be the name of a service, such as sns"))
    .default([])
    .describe(
      "Interface endpoints for the AWS APIs that your jobs call, such as `[sns, ecr.dkr]`. With `nat: none`, Drover adds those that it needs itself.",
    ),
});

/** The machines that run a Nomad server, a Consul server and Vault together. */
const Servers = z.strictObject({
  count: oneOf([1, 3, 5], "must be 1, 3 or 5: an even number tolerates no more failures")
    .default(3)
    .describe(
      "[One server](../tasks/servers.md#one-server) tolerates no failure, three tolerate one, and five two.",
    ),
  instanceType: InstanceType.default("t4g.medium").describe("Their instance type."),
  volumeGigabytes: Gigabytes.default(40).describe("The size of their disk."),
  imageId: ImageId,
  image: Image,
  setup: Setup,
  patching: Group.shape.patching,
});

const Images = z.strictObject({
  schedule: z
    .string()
    .regex(/^cron\(.+\)$/, "must be a cron expression such as cron(0 3 ? * MON *)")
    .default("cron(0 3 ? * MON *)")
    .describe("When a new image is built, in UTC."),
  use: z
    .boolean()
    .default(false)
    .describe(
      "Whether machines start from these images. Set it when the first build has finished.",
    ),
  keepDays: z
    .number()
    .int()
    .min(30)
    .max(365)
    .optional()
    .describe(
      "An image [is deleted](../tasks/cluster.md#machine-images) when it is this old, and no machine has started from it for as long. Without it, all are kept.",
    ),
});

/** A cluster that Drover creates. `expandCluster` derives the sections for its servers and groups from this section. */
export const Cluster = z.strictObject({
  network: Network.optional().describe(
    "A new network. Without it, the cluster is in the one that `vpc` describes.",
  ),
  nomadRegion: z
    .string()
    .regex(
      /^[a-z0-9][a-z0-9-]{0,62}$/,
      "must be lower case letters, digits and hyphens, at most 63",
    )
    .optional()
    .describe(
      "The [region](../tasks/bring-your-jobs.md#the-region) that jobs name in `region`. Without it, `global`. It can't be changed after the first deployment.",
    ),
  nomadDatacenter: Datacenter.optional().describe(
    "The [datacenter](../tasks/bring-your-jobs.md#datacenters) that jobs name in `datacenters`. Without it, the Region. Consul's is always the Region.",
  ),
  servers: Servers.superRefine(checkOneImage)
    .prefault({})
    .describe("The servers of Nomad, Consul and Vault."),
  backup: Backup.prefault({}).describe(
    "The [snapshots](../tasks/backup.md) of the servers' data, and the vault of the kept volumes.",
  ),
  multiRegionSealKey: z
    .boolean()
    .optional()
    .describe(
      "Whether [the seal key](../tasks/cluster.md#the-seal-key) can be replicated to another Region. It can't be changed after the first deployment.",
    ),
  sealKeyArn: z
    .string()
    .max(2_048)
    .regex(
      /^arn:aws[a-z-]*:kms:[a-z0-9-]+:\d{12}:key\/[a-z0-9-]+$/,
      "must be the ARN of a KMS key, not its id or an alias",
    )
    .optional()
    .describe(
      "[Rebuilds](../tasks/backup.md#after-the-stacks-were-deleted) a destroyed cluster from its snapshots, with the seal key that it has left. It can't be changed or removed afterwards.",
    ),
  pools: z
    .array(Pool)
    .min(1)
    .max(
      100,
      "too many pools: a deployment can have 100, since a stack of CloudFormation has at most 500 resources",
    )
    .refine((pools) => new Set(pools.map(({ name }) => name)).size === pools.length, {
      error: "two pools have the same name",
    })
    .superRefine(checkKeptNames)
    .describe(
      "The Auto Scaling groups of Nomad clients: at most 100, and fewer with `scaling` or `warmPool`.",
    ),
  software: Software.optional().describe(
    "The [versions](../tasks/cluster.md#software) that new machines install. A program that is left out follows Drover's default, which an upgrade can change.",
  ),
  images: Images.optional().describe(
    "Pipelines that build [machine images](../tasks/cluster.md#machine-images). Without them, each machine installs its programs at its first boot.",
  ),
  logins: Logins.optional().describe(
    "[Who may log in](../tasks/logins.md) to Nomad and Vault. Without it, there are only the root credentials.",
  ),
  logRetentionDays: LogDays.default(90).describe(
    "How long [the machines' logs](machines.md#logs) and Vault's audit log are kept.",
  ),
  terminationProtection: z
    .boolean()
    .default(true)
    .describe(
      "Whether CloudFormation refuses to delete the stacks. [`drover destroy`](../tasks/remove.md) lifts it.",
    ),
});
export type ClusterConfig = z.infer<typeof Cluster>;

/** Whether a group launches a built AMI that can expire, and has no patching to give it a newer AMI. */
export function couldLoseImage({ images, servers, pools }: ClusterConfig): boolean {
  if (!images?.use || !images.keepDays) return false;
  return [servers, ...pools].some(
    ({ patching, imageId, image }) => !patching && !imageId && !image,
  );
}

/** The private zone of a cluster in Route 53. */
export function zoneName(deployment: string): string {
  return `${deployment}.internal`;
}

/** The DNS name that resolves to every healthy server. Every server's certificate includes it. */
export function serversName(deployment: string): string {
  return `servers.${zoneName(deployment)}`;
}

/** Nomad's region in a cluster that Drover creates. */
export function nomadRegion({ cluster }: { readonly cluster?: ClusterConfig | undefined }): string {
  return cluster?.nomadRegion ?? "global";
}

/** The names in a machine's certificate, besides its IP address. Nomad and Consul agents verify their peers by these names. */
export function certificateNames(
  deployment: Omit<ClusterDeployment, "cluster"> & Parameters<typeof nomadRegion>[0],
  role: "server" | "client",
): readonly string[] {
  return [
    ...(role === "server" ? [serversName(deployment.name)] : []),
    `${role}.${nomadRegion(deployment)}.nomad`,
    `${role}.${deployment.region}.consul`,
    "localhost",
  ];
}

/** The ports of the servers' APIs, all with TLS. */
export const API_PORTS = { nomad: 4646, consul: 8501, vault: 8200 } as const;

/** The Auto Scaling group of a pool, or of the `servers`. */
export function groupName(deployment: string, pool: string): string {
  return `${deployment}-${pool}`;
}

/**
 * The Auto Scaling group of the servers. The configuration's `groups` lists only client groups, so it does not include this
 * group.
 */
export function serversGroup({ name }: { readonly name: string }): GroupName {
  return GroupName.parse(groupName(name, "servers"));
}

/** Whether `group` is the servers' group of a cluster that Drover has created. */
export function isServersGroup(
  config: { readonly name: string; readonly cluster?: unknown },
  group: string | undefined,
): boolean {
  return config.cluster !== undefined && group === serversGroup(config);
}

/** The setup scripts, by the Auto Scaling groups that have one. */
export function setupsOf(config: {
  readonly name: string;
  readonly cluster?: ClusterConfig | undefined;
}): ReadonlyMap<string, Setup> {
  const { servers, pools = [] } = config.cluster ?? {};
  return new Map(
    [{ ...servers, name: "servers" }, ...pools].flatMap(({ name, setup }) =>
      setup ? [[groupName(config.name, name), setup] as const] : [],
    ),
  );
}

/** The alias of the KMS key that unseals Vault and encrypts Nomad's keyring. Losing the key loses their data. */
export function sealKeyAlias(deployment: string): string {
  return `alias/${deployment}-seal`;
}

/** A retained seal key has lost its alias, and is recognized by this description. So the text must not change. */
export function sealKeyDescription(deployment: string): string {
  return `Unseals Vault and encrypts Nomad's keyring in ${deployment}: without it their data is lost`;
}

/** The path of the introductions in Parameter Store. */
export function introductionsPath(deployment: string): string {
  return `/drover/${deployment}/nodes`;
}

/** The parameter with the id of the newest machine image. Image Builder's own role may write below this path only. */
export function imageParameter(deployment: string, architecture: Architecture): string {
  return `/imagebuilder/${deployment}/${architecture}`;
}

/** The parts of the configuration that define a cluster. */
export interface ClusterDeployment {
  readonly name: string;
  readonly region: string;
  readonly cluster: ClusterConfig;
}

/** The Nomad datacenter of a pool's clients. Without `pool`, the datacenter of the servers. */
export function nomadDatacenter(
  { region, cluster }: ClusterDeployment,
  pool?: Pick<Pool, "nomadDatacenter">,
): string {
  return pool?.nomadDatacenter ?? cluster.nomadDatacenter ?? region;
}

/** The TTL of Nomad's introduction tokens: the longest join timeout of any pool, and at least half an hour. */
export function introductionSeconds({ pools }: ClusterConfig): number {
  return Math.max(1_800, ...pools.map(({ join }) => join.timeoutSeconds));
}

/** Derives from `cluster` the configuration sections that a user would write by hand for an existing cluster. */
export function expandCluster({ name, region, cluster }: ClusterDeployment) {
  const ttlSeconds = introductionSeconds(cluster);
  const server = (port: number) => ({
    address: `https://${serversName(name)}:${port}`,
    tls: { caParameter: caParameter(name) },
  });
  return {
    nomad: {
      ...server(API_PORTS.nomad),
      ...(cluster.nomadRegion && { region: cluster.nomadRegion }),
      tokenSecret: `${name}/nomad-token`,
    },
    consul: {
      ...server(API_PORTS.consul),
      datacenter: region,
      tokenSecret: `${name}/consul-token`,
    },
    vault: { ...server(API_PORTS.vault), login: { method: "aws", role: "drover" } },
    nodeNames: "instance-id",
    introduction: {
      path: introductionsPath(name),
      nomad: { ttlSeconds },
      expiresAfterSeconds: Math.max(3_600, ttlSeconds),
    },
    groups: cluster.pools.map((pool) => ({
      name: groupName(name, pool.name),
      drain: pool.drain,
      join: {
        ...pool.join,
        nodePool: nodePoolOf(pool),
        datacenter: nomadDatacenter({ name, region, cluster }, pool),
      },
      events: pool.events,
      budget: pool.budget,
      disruption: pool.disruption,
      heal: pool.heal,
      capacity: pool.capacity,
      patching: pool.patching,
      keptMounts: keptMountsOf(pool),
    })),
  } as const;
}
