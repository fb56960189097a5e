import {
  type _InstanceType,
  DescribeAvailabilityZonesCommand,
  DescribeImagesCommand,
  DescribeInstanceTypeOfferingsCommand,
  DescribeInstanceTypesCommand,
  EC2Client,
} from "@aws-sdk/client-ec2";
import type { ClusterDeployment } from "../../core/contracts/config/cluster.ts";
import { architectureOf, type Pool } from "../../core/contracts/config/pools.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { archivesOf } from "../../infra/machines/software.ts";
import { openClient } from "../../views/sources/aws.ts";
import { isOnFreePlan } from "../caller.ts";
import { checkPinned, type ReleaseKey, releaseKey, UnsignedChecksum } from "../download.ts";
import { attempt, type Obstacle } from "./attempt.ts";

/** The servers or a pool. */
interface Machines
  extends Pick<Pool, "attributes" | "instanceTypes" | "imageId" | "minSize" | "zone"> {
  readonly path: string;
}

/** Finds what would keep the machines of a new cluster from starting. A check whose request fails is skipped. */
export async function checkMachines(
  config: ClusterDeployment,
  key = releaseKey(),
): Promise<Obstacle[]> {
  const all = machinesOf(config);
  const client = openClient(EC2Client, { region: config.region });
  const found = await Promise.all([
    checkOfferings(client, config, all),
    checkFreePlan(client, all),
    checkImages(client, all),
    checkChecksums(config, key),
  ]);
  return found.flat();
}

/** The fields of the servers or a pool that decide whether EC2 can launch their machines. */
const LAUNCH_FIELDS = ["instanceType", "instanceTypes", "attributes", "imageId", "zone", "minSize"];

/** The same for the groups that an edit adds or changes. @param changed the paths of the plan's changes. */
export async function checkChangedMachines(
  config: ClusterDeployment,
  changed: readonly string[],
): Promise<Obstacle[]> {
  const all = machinesOf(config).filter(({ path }) =>
    [path, "cluster.network.zones", ...LAUNCH_FIELDS.map((field) => `${path}.${field}`)].some(
      (each) => changed.includes(each),
    ),
  );
  if (all.length === 0) return [];
  const client = openClient(EC2Client, { region: config.region });
  return (
    await Promise.all([checkOfferings(client, config, all), checkImages(client, all)])
  ).flat();
}

function machinesOf(config: ClusterDeployment): Machines[] {
  const { servers, pools } = config.cluster;
  return [
    {
      path: "cluster.servers",
      instanceTypes: [servers.instanceType],
      imageId: servers.imageId,
      minSize: servers.count,
    },
    ...pools.map((pool) => ({ ...pool, path: `cluster.pools.${pool.name}` })),
  ];
}

const fatal = (text: string): Obstacle => ({ text, isFatal: true });

function typesOf(all: readonly Machines[]): string[] {
  return [...new Set(all.flatMap(({ instanceTypes = [] }) => instanceTypes))];
}

async function checkOfferings(
  client: EC2Client,
  { region, cluster }: ClusterDeployment,
  all: readonly Machines[],
): Promise<Obstacle[]> {
  const command = new DescribeInstanceTypeOfferingsCommand({
    LocationType: "availability-zone",
    Filters: [{ Name: "instance-type", Values: typesOf(all) }],
  });
  const response = await attempt((options) => client.send(command, options));
  if (!response?.InstanceTypeOfferings || response.NextToken) return [];
  const offerings = response.InstanceTypeOfferings;
  // The zones of an existing VPC are not checked, since the configuration uses their names only to label that VPC's
  // subnets.
  const zones = cluster.network?.zones.map((letter) => region + letter) ?? [];
  const known = await readZones(client);
  const zonesOf = ({ zone }: Machines): string[] => (zone ? [region + zone] : zones);
  const unknown = [...new Set(all.flatMap(zonesOf))].filter(
    (zone) => known && !known.includes(zone),
  );
  if (unknown.length > 0) {
    const text = `This account has no zone ${listed(unknown)}, only ${listed(known ?? [])}: correct the zones in the file.`;
    return [fatal(text)];
  }
  return all.flatMap((machines) => {
    const { path, instanceTypes, minSize } = machines;
    const lacking = zonesOf(machines).filter(
      (zone) =>
        instanceTypes &&
        !offerings.some(
          ({ Location, InstanceType = "" }) =>
            Location === zone && instanceTypes.includes(InstanceType),
        ),
    );
    if (lacking.length === 0) {
      const unoffered = (instanceTypes ?? []).filter(
        (type) => !offerings.some(({ InstanceType }) => InstanceType === type),
      );
      const text = `${path}: no zone of ${region} offers ${listed(unoffered)}. Check the spelling, or remove it.`;
      return unoffered.length > 0 ? { text, isFatal: false } : [];
    }
    const text = `${path}: EC2 does not offer ${listed(instanceTypes ?? [])} in ${listed(lacking)}. Choose another instance type, or other zones.`;
    // Fatal only if no zone offers the type. Otherwise Auto Scaling launches in the other zones.
    return { text, isFatal: minSize > 0 && lacking.length === zonesOf(machines).length };
  });
}

async function readZones(client: EC2Client): Promise<string[] | undefined> {
  const command = new DescribeAvailabilityZonesCommand({});
  const response = await attempt((options) => client.send(command, options));
  const zones = response?.AvailabilityZones?.flatMap(({ ZoneName }) => ZoneName ?? []);
  return zones?.length ? zones : undefined;
}

async function checkFreePlan(client: EC2Client, all: readonly Machines[]): Promise<Obstacle[]> {
  if (!(await isOnFreePlan())) return [];
  const command = new DescribeInstanceTypesCommand({
    InstanceTypes: typesOf(all) as _InstanceType[],
  });
  const response = await attempt((options) => client.send(command, options));
  const paid = (response?.InstanceTypes ?? []).flatMap(({ InstanceType = "", FreeTierEligible }) =>
    FreeTierEligible === false ? [InstanceType as string] : [],
  );
  return all.flatMap(({ path, instanceTypes, minSize }) => {
    if (!instanceTypes?.every((type) => paid.includes(type))) return [];
    const text = `${path}: this account is on AWS's Free plan, which can't launch ${listed(instanceTypes)}. Upgrade it to the Paid plan in the Billing console.`;
    return { text, isFatal: minSize > 0 };
  });
}

async function checkImages(client: EC2Client, all: readonly Machines[]): Promise<Obstacle[]> {
  const found = all.map(async (machines) => {
    const { path, imageId } = machines;
    if (!imageId?.startsWith("ami-")) return [];
    const command = new DescribeImagesCommand({ ImageIds: [imageId] });
    const response = await attempt((options) => client.send(command, options));
    const actual = response?.Images?.[0]?.Architecture;
    const wanted = architectureOf(machines) === "arm64" ? "arm64" : "x86_64";
    return actual && actual !== wanted
      ? [
          {
            text: `${path}.imageId: ${imageId} is for ${actual}, and the instances are ${wanted}. Choose an ${wanted} AMI.`,
            isFatal: machines.minSize > 0,
          },
        ]
      : [];
  });
  return (await Promise.all(found)).flat();
}

/**
 * Checks only checksums that the user has pinned. A failed download is ignored, since it fails again when the software is copied.
 */
async function checkChecksums(config: ClusterDeployment, key: ReleaseKey): Promise<Obstacle[]> {
  const pinned = Object.keys(config.cluster.software ?? {});
  const found = archivesOf(config)
    .filter(({ file }) => pinned.some((product) => file.startsWith(`${product}_`)))
    .map((archive) =>
      checkPinned(archive, key).then(
        () => [],
        (error: unknown) => (error instanceof UnsignedChecksum ? [fatal(error.message)] : []),
      ),
    );
  return (await Promise.all(found)).flat();
}
