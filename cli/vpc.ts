import {
  DescribeRouteTablesCommand,
  DescribeSubnetsCommand,
  DescribeVpcEndpointsCommand,
  DescribeVpcsCommand,
  type EC2Client,
  type Route,
  type RouteTable,
  type Subnet,
  type Vpc,
} from "@aws-sdk/client-ec2";

/** The options of an SDK call. */
interface CallOptions {
  readonly abortSignal?: AbortSignal;
}

const ofVpc = (id: string) => ({ Filters: [{ Name: "vpc-id", Values: [id] }] });

/** @returns undefined if there is no such VPC. */
export async function readVpc(
  client: EC2Client,
  id: string,
  options?: CallOptions,
): Promise<Vpc | undefined> {
  return (await client.send(new DescribeVpcsCommand(ofVpc(id)), options)).Vpcs?.[0];
}

/** The subnets that match one of EC2's filters. */
export async function readSubnets(
  client: EC2Client,
  filter: { readonly Name: string; readonly Values: string[] },
  options?: CallOptions,
): Promise<Subnet[]> {
  const command = new DescribeSubnetsCommand({ Filters: [filter] });
  return (await client.send(command, options)).Subnets ?? [];
}

export async function readRouteTables(
  client: EC2Client,
  vpc: string,
  options?: CallOptions,
): Promise<RouteTable[]> {
  return (await client.send(new DescribeRouteTablesCommand(ofVpc(vpc)), options)).RouteTables ?? [];
}

/** @param services as in `endpointsOf`. @returns those for which the VPC has no endpoint. */
export async function findMissingEndpoints(
  client: EC2Client,
  vpc: string,
  services: readonly string[],
  options?: CallOptions,
): Promise<string[]> {
  const command = new DescribeVpcEndpointsCommand(ofVpc(vpc));
  const { VpcEndpoints = [] } = await client.send(command, options);
  return [...new Set(services)].filter(
    (service) => !VpcEndpoints.some(({ ServiceName }) => ServiceName?.endsWith(`.${service}`)),
  );
}

/**
 * A subnet with a default route is `public` if that leads to an internet gateway, and otherwise `private`. Without one it is
 * `partial` if other routes may lead to the AWS APIs, and otherwise `none`.
 */
export type RouteKind = "public" | "private" | "partial" | "none";

export function classifySubnetRoute(subnet: Subnet, tables: readonly RouteTable[]): RouteKind {
  const routes = routesOf(subnet, tables);
  const route = routes.find((each) => each.DestinationCidrBlock === "0.0.0.0/0");
  if (!route) return routes.some(mayLeadToApis) ? "partial" : "none";
  return route.GatewayId?.startsWith("igw-") ? "public" : "private";
}

/** The working routes of the subnet's own table, or else of the VPC's main table. */
export function routesOf({ SubnetId }: Subnet, tables: readonly RouteTable[]): Route[] {
  const associated = tables.find((table) =>
    table.Associations?.some((each) => each.SubnetId === SubnetId),
  );
  const table = associated ?? tables.find((each) => each.Associations?.some(({ Main }) => Main));
  return table?.Routes?.filter(({ State }) => State !== "blackhole") ?? [];
}

/** A NAT gateway, an appliance, or the way to another VPC, which may have central endpoints. */
export function mayLeadToApis(route: Route): boolean {
  return Boolean(
    route.NatGatewayId ??
      route.NetworkInterfaceId ??
      route.TransitGatewayId ??
      route.CoreNetworkArn ??
      route.VpcPeeringConnectionId,
  );
}
