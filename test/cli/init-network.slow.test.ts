// The section `vpc` that `drover init` writes in a company's network.
import { describe, expect, it } from "vitest";
import { checkNetwork } from "../../cli/doctor/network.ts";
import { BASIC_ENDPOINTS } from "../../core/contracts/config/index.ts";
import { VPC } from "../../local/aws/ec2/network.ts";
import { VirtualClock } from "../../local/clock.ts";
import { egressOf } from "../helpers/egress.ts";
import { existingClusterOn, resolveNames, SERVER_HOSTS } from "./existing-cluster.ts";

const SUBNETS = ["subnet-00000000", "subnet-00000001", "subnet-00000002"];
const FLAGS = ["--yes", "--nomad", "http://nomad.shop.test:4646"];

/** @param hosts what the laptop resolves Nomad's name to. */
async function inVpc({ routes = "nat", hosts = ["10.0.200.1", "10.0.201.1"], ...settings }) {
  const world = await existingClusterOn(new VirtualClock(), { name: "clients", instances: 2 });
  world.addServers("servers");
  resolveNames({ "nomad.shop.test": hosts });
  const { ec2 } = world.cluster.aws;
  Object.assign(ec2.vpc, settings);
  ec2.mainRoute = routes;
  return world;
}

describe("vpc.cidr", () => {
  const primaryRange = "10.99.0.0/24";

  it.each([
    ["the only range", undefined],
    ["the second range", primaryRange],
  ])("lets the functions reach servers in %s", async (_, primaryRange) => {
    const { init } = await inVpc({ primaryRange });
    const { config, stdout } = await init({}, "--yes", "--nomad", `http://${SERVER_HOSTS[0]}:4646`);
    expect(SERVER_HOSTS.filter((host) => egressOf(config)(host, 4646))).toEqual(SERVER_HOSTS);
    expect(stdout.includes(`Nomad is in ${VPC.cidr}`)).toBe(primaryRange !== undefined);
  });

  it.each([
    ["a load balancer in the primary range", ["10.99.0.10", "10.99.0.11"], primaryRange],
    ["a load balancer outside the VPC", ["203.0.113.1", "203.0.113.2"], VPC.cidr],
    ["a name that the laptop can't resolve", [], VPC.cidr],
  ])("with servers in the second range and %s (%j) is %s", async (_, hosts, cidr) => {
    const { init } = await inVpc({ primaryRange, hosts });
    expect((await init({}, ...FLAGS)).config.vpc.cidr).toBe(cidr);
  });

  it("is the primary range if Nomad is on port 443, which the functions reach everywhere", async () => {
    const { init } = await inVpc({ primaryRange });
    const { config } = await init({}, "--yes", "--nomad", "https://nomad.shop.test");
    expect(config.vpc.cidr).toBe(primaryRange);
  });

  it("is the primary range if Nomad does not tell where its servers are", async () => {
    const { init } = await inVpc({ primaryRange, hosts: [] });
    const { config } = await init({ NOMAD_TOKEN: "00000000-0000-4000-8000-00000000dead" }, "--yes");
    expect(config.vpc.cidr).toBe(primaryRange);
  });
});

describe("a VPC without a default route", () => {
  const TRANSIT = [{ DestinationCidrBlock: "10.0.0.0/8", TransitGatewayId: "tgw-00000001" }];

  it.each([
    ["no route", []],
    ["a route to a transit gateway", TRANSIT],
  ])("that has the manual's endpoints and %s gets a file without a note", async (_, routes) => {
    const { init } = await inVpc({ routes, endpoints: BASIC_ENDPOINTS });
    const { config, stdout } = await init({}, ...FLAGS);
    expect(config.vpc.privateSubnetIds).toEqual(SUBNETS);
    expect(stdout).not.toContain("only some ranges");
    expect((await checkNetwork(config)).filter(({ fix }) => fix)).toEqual([]);
  });

  it("that may have central endpoints gets a note, also if its own endpoints can't be read", async () => {
    const { init, cluster } = await inVpc({ routes: TRANSIT });
    cluster.aws.faults.deny("ec2:DescribeVpcEndpoints");
    const { config, stdout } = await init({}, ...FLAGS);
    expect(config.vpc.privateSubnetIds).toEqual(SUBNETS);
    expect(stdout).toContain("Those have to include AWS's APIs");
  });

  it("is refused with a word about its endpoints if they can't be read", async () => {
    const { run, cluster } = await inVpc({ routes: [], endpoints: BASIC_ENDPOINTS });
    cluster.aws.faults.deny("ec2:DescribeVpcEndpoints");
    expect((await run({}, ...FLAGS)).stderr).toMatch(/endpoints\s+could\s+not\s+be\s+read/);
  });

  it("that routes some ranges to a NAT gateway gets those subnets, even beside endpoints", async () => {
    const routes = [{ DestinationCidrBlock: "52.0.0.0/8", NatGatewayId: "nat-00000001" }];
    const { init } = await inVpc({ routes, endpoints: BASIC_ENDPOINTS });
    const { config, stdout } = await init({}, ...FLAGS);
    expect(config.vpc.privateSubnetIds).toEqual(SUBNETS);
    expect(stdout).toContain("Those have to include AWS's APIs");
  });

  it("is refused with the endpoints that it lacks", async () => {
    const endpoints = BASIC_ENDPOINTS.filter((service) => service !== "sqs");
    const { run } = await inVpc({ routes: [], endpoints });
    expect(await run({}, ...FLAGS)).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/no\s+endpoint\s+for\s+sqs:/),
    });
  });
});

it("the functions get no subnet in a Local Zone", async () => {
  const { init } = await inVpc({ localZone: "eu-central-1-ham-1a" });
  expect((await init({}, ...FLAGS)).config.vpc.privateSubnetIds).toEqual(SUBNETS);
});
