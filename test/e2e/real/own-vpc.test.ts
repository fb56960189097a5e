import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { EC2 } from "@aws-sdk/client-ec2";
import { afterAll, expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { run } from "../install/tarball.ts";
import { openAccount } from "../install/trial.ts";
import { inventory } from "../machinery/inventory.ts";
import { REGION, REPOSITORY } from "../machinery/processes.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-own-vpc-"));
afterAll(() => rmSync(folder, { recursive: true }));

/** @returns the section `vpc` for a new VPC whose subnets route to an internet gateway. */
async function createPublicVpc() {
  const ec2 = new EC2({});
  const cidr = "10.20.0.0/16";
  const { VpcId } = (await ec2.createVpc({ CidrBlock: cidr })).Vpc;
  const { InternetGatewayId } = (await ec2.createInternetGateway({})).InternetGateway;
  await ec2.attachInternetGateway({ VpcId, InternetGatewayId });
  const { RouteTableId } = (await ec2.createRouteTable({ VpcId })).RouteTable;
  await ec2.createRoute({
    RouteTableId,
    DestinationCidrBlock: "0.0.0.0/0",
    GatewayId: InternetGatewayId,
  });
  const availabilityZones = ["a", "b", "c"].map((letter) => `${REGION}${letter}`);
  const privateSubnetIds = await Array.fromAsync(availabilityZones, async (AvailabilityZone, n) => {
    const subnet = { VpcId, AvailabilityZone, CidrBlock: `10.20.${n}.0/24` };
    const { SubnetId } = (await ec2.createSubnet(subnet)).Subnet;
    await ec2.associateRouteTable({ RouteTableId, SubnetId });
    return SubnetId;
  });
  return { id: VpcId, cidr, availabilityZones, privateSubnetIds };
}

it("a first deployment into public subnets is refused with the cause, and creates nothing", async (test) => {
  const env = await openAccount(test, join(folder, "account"), process.env.PATH);
  const drover = (...args: string[]) =>
    run(folder, env, process.execPath, join(REPOSITORY, "bin/drover.ts"), ...args);
  await drover("init", "--new", "--name", "shop");
  const file = join(folder, "drover.yaml");
  const written = parse(readFileSync(file, "utf8"));
  const { network: _new, ...cluster } = written.cluster;
  const vpc = await createPublicVpc();
  writeFileSync(file, stringify({ ...written, cluster, vpc }));
  const before = await inventory();

  await expect(drover("deploy", "--yes")).rejects.toThrow(
    `${vpc.privateSubnetIds[0]} is a public subnet`,
  );
  expect(await inventory()).toEqual(before);
});
