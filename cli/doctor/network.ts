import { EC2Client, type Subnet } from "@aws-sdk/client-ec2";
import { once } from "../../core/clients/cache.ts";
import { type Config, endpointsOf } from "../../core/contracts/config/index.ts";
import { openClient } from "../../views/sources/aws.ts";
import {
  classifySubnetRoute,
  findMissingEndpoints,
  type RouteKind,
  readRouteTables,
  readSubnets,
} from "../vpc.ts";
import { ok, type Result, wrong } from "./finding.ts";

type Vpc = NonNullable<Config["vpc"]>;

/** Checks the functions' subnets, and their route to the AWS APIs. */
export async function checkNetwork(config: Config): Promise<Result[]> {
  const { vpc, region } = config;
  if (!vpc) return [ok("Drover's own stack creates the subnets and their routes to the AWS APIs")];
  const client = openClient(EC2Client);
  const subnets = await readSubnets(client, { Name: "subnet-id", Values: vpc.privateSubnetIds });
  const tables = await readRouteTables(client, vpc.id);
  const findMissing = once(() => findMissingEndpoints(client, vpc.id, endpointsOf(config)));
  const checks = vpc.privateSubnetIds.map(async (id) => {
    const subnet = subnets.find(({ SubnetId }) => SubnetId === id);
    if (subnet?.VpcId !== vpc.id) return noSuchSubnet(id, vpc);
    const wrongZone = checkZone(subnet, vpc);
    if (wrongZone) return wrongZone;
    const route = classifySubnetRoute(subnet, tables);
    const missing = route === "private" ? [] : await findMissing();
    return checkRoute(id, route, missing, { vpc, region });
  });
  return Promise.all(checks);
}

export function noSuchSubnet(id: string, vpc: Vpc): Result {
  return wrong(`there is no subnet ${id} in ${vpc.id}`, listSubnets(vpc));
}

/** @returns undefined if the configuration lists the subnet's zone. */
export function checkZone(
  { SubnetId, AvailabilityZone = "" }: Subnet,
  vpc: Vpc,
): Result | undefined {
  if (vpc.availabilityZones.includes(AvailabilityZone)) return undefined;
  const text = `${SubnetId} is in ${AvailabilityZone}, which is not listed in vpc.availabilityZones`;
  return wrong(text, listSubnets(vpc));
}

function listSubnets(vpc: Vpc): string {
  return `aws ec2 describe-subnets --filters Name=vpc-id,Values=${vpc.id}`;
}

/** Judges a subnet's route to the AWS APIs. @param missing the APIs for which the VPC has no endpoint. */
export function checkRoute(
  id: string,
  route: RouteKind,
  missing: readonly string[],
  { vpc, region }: { readonly vpc: Vpc; readonly region: string },
): Result {
  const apis = missing.join(", ");
  if (route === "public") {
    const text = `${id} is a public subnet, from which functions reach AWS only through endpoints`;
    const fix = "name private subnets in the field vpc.privateSubnetIds";
    return apis ? wrong(`${text}, and ${vpc.id} has none for ${apis}`, fix) : ok(text, fix);
  }
  if (route === "private" || !apis) return ok(`${id} has a route to the AWS APIs`);
  if (route === "partial") {
    return ok(
      `${id} routes only some ranges out of the VPC`,
      `they have to include the addresses of ${apis} in ${region}, or of their endpoints: the doctor's check "sweep" shows whether the functions reach AWS`,
    );
  }
  return wrong(
    `${id} has no route to the internet, and ${vpc.id} has no endpoint for ${apis}`,
    `aws ec2 create-vpc-endpoint --vpc-id ${vpc.id} --vpc-endpoint-type Interface --subnet-ids ${id} ` +
      `--service-name com.amazonaws.${region}.${missing[0]}`,
  );
}
