// Eight public Terraform set-ups of Nomad on AWS, in their shape: `drover init`, and then a scale-in with its file.
// The models have ACLs and no TLS throughout, and no request leaves this machine.
import { readFileSync } from "node:fs";
import { expect, it, onTestFinished } from "vitest";
import { type Transport, TransportError } from "../../core/clients/http/transport.ts";
import { portOf } from "../../core/contracts/config/addresses.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { OutcomeEvent } from "../../core/contracts/events/outcomes.ts";
import type { Ec2Model } from "../../local/aws/ec2/model.ts";
import { MemoryTable } from "../../local/aws/table.ts";
import { VirtualClock } from "../../local/clock.ts";
import type { ClientGroup } from "../../local/cluster.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { startServerFunctions } from "../../local/servers/deployment.ts";
import { egressOf } from "../helpers/egress.ts";
import { countIn } from "../helpers/model-ports.ts";
import { existingClusterOn, resolveNames, SERVER_HOSTS } from "./existing-cluster.ts";

interface Shape {
  /** The clients' groups, with their node pools. */
  readonly groups: Readonly<Record<string, string>>;
  readonly nodeNames: Config["nodeNames"];
  /** The servers' group, if they have one. */
  readonly servers?: string;
  /** The URL and the IP addresses of a load balancer. Without one, the team calls a server. */
  readonly loadBalancer?: readonly [url: string, ...addresses: string[]];
  readonly mainRoute?: Ec2Model["mainRoute"];
  /** What its group has instead of subnets. */
  readonly zones?: readonly string[];
}

const generated = (prefix: string, n: number) => `${prefix}2026010112000012340000000${n}`;
const [INTERNAL, PUBLIC] = [
  ["10.0.200.1", "10.0.201.1"],
  ["203.0.113.1", "203.0.113.2"],
];
const inDefaultPool = (...names: string[]) =>
  Object.fromEntries(names.map((name) => [name, "default"]));
const NO_SUBNET = "has no private subnet with a route to the internet";

/** Each with what the file has beyond names and an address, or why there is none. */
const SET_UPS: readonly (readonly [string, Shape, object | typeof NO_SUBNET])[] = [
  [
    "hashicorp/terraform-aws-nomad-enterprise-hvd",
    {
      ...{ groups: inDefaultPool("prod-nomad-client"), servers: "prod-nomad-server" },
      loadBalancer: ["https://nomad-01ab.elb.eu-central-1.amazonaws.com:4646", ...INTERNAL],
      nodeNames: "host-name",
    },
    {},
  ],
  [
    "CircleCI-Public/server-terraform",
    {
      ...{ groups: inDefaultPool("ci_circleci_nomad_clients_asg"), servers: "ci_nomad_server_asg" },
      loadBalancer: ["https://ci-01ab.elb.eu-central-1.amazonaws.com:4646", ...INTERNAL],
      nodeNames: "host-name",
    },
    {},
  ],
  [
    "e2b-dev/infra",
    {
      groups: { client: "default", api: "api", build: "build", clickhouse: "clickhouse" },
      loadBalancer: ["https://nomad.sandboxes.test", ...PUBLIC],
      ...{ servers: "control-server", nodeNames: "instance-id" },
    },
    {},
  ],
  [
    "zerodha/nomad-cluster-setup",
    {
      ...{ groups: inDefaultPool("demo-web", "demo-batch"), servers: "demo-server" },
      loadBalancer: ["http://internal-demo-123.eu-central-1.elb.amazonaws.com", ...INTERNAL],
      nodeNames: "host-name",
    },
    {},
  ],
  [
    "hashicorp/terraform-aws-nomad-starter, in a VPC with a private subnet",
    {
      groups: inDefaultPool("demo-4f2a-nomad-clients-0.0.1"),
      ...{ servers: "demo-4f2a-nomad-servers-0.0.1", nodeNames: "host-name" },
    },
    { prefixes: ["demo-4f2a-nomad-clients-"], servers: { prefix: "demo-4f2a-nomad-servers-" } },
  ],
  [
    "MatthiasScholz/cos, with routes to AWS's APIs",
    {
      groups: inDefaultPool(...[1, 2, 3, 4].map((n) => generated("terraform-", n))),
      loadBalancer: ["http://nomad-ui-123.eu-central-1.elb.amazonaws.com", ...PUBLIC],
      servers: generated("terraform-", 5),
      ...{ nodeNames: "instance-id", mainRoute: "nat-for-some-ranges" },
    },
    { servers: { group: generated("terraform-", 5) } },
  ],
  [
    "hashicorp/terraform-aws-nomad",
    {
      ...{ groups: inDefaultPool(generated("tf-asg-", 1)), servers: generated("tf-asg-", 2) },
      ...{ nodeNames: "instance-id", mainRoute: "internet" },
    },
    NO_SUBNET,
  ],
  [
    "hashicorp/nomad-autoscaler-demos",
    {
      groups: inDefaultPool("hashistack-nomad_client"),
      loadBalancer: ["http://server-123.eu-central-1.elb.amazonaws.com:4646", ...PUBLIC],
      ...{ nodeNames: "host-name", mainRoute: "internet", zones: ["eu-central-1d"] },
    },
    NO_SUBNET,
  ],
];

it.each(SET_UPS)("%s", async (_, shape, expected) => {
  const clock = new VirtualClock();
  const world = await existingClusterOn(clock, ...groupsOf(shape));
  const { aws, nomad } = world.cluster;
  aws.ec2.mainRoute = shape.mainRoute ?? "nat";
  world.addServers(shape.servers);
  const [address = `http://${SERVER_HOSTS[0]}:4646`, ...hosts] = shape.loadBalancer ?? [];
  resolveNames({ [new URL(address).hostname]: hosts });
  // The shell has a tunnel to Nomad.
  const token = world.file("token.txt", nomad.createToken(DROVER_NOMAD_TOKEN));
  const flags = ["--yes", "--nomad", address, "--token-file", token];

  if (expected === NO_SUBNET) {
    const { code, stderr } = await world.run({}, ...flags);
    expect([code, stderr]).toEqual([1, expect.stringContaining(NO_SUBNET)]);
    expect(() => readFileSync(world.output)).toThrow("ENOENT");
    return;
  }
  const { config, stderr } = await world.init({}, ...flags);
  expect(stderr).not.toContain("nomad.address");
  expect(config.nodeNames).toBe(shape.nodeNames);
  expect(config.groups.map(({ join }) => join.nodePool)).toEqual(Object.values(shape.groups));
  const prefixes = readFileSync(world.output, "utf8").match(/(?<=- prefix: ).+/g) ?? undefined;
  expect({ prefixes, servers: config.nomad.servers }).toEqual(expected);

  const models = modelSurroundings(world.cluster, new MemoryTable());
  const isAllowed = egressOf(config);
  /** Only the load balancer and the servers listen, and only what the functions' security group allows gets there. */
  function transportTo(server: "nomad", to: string): Transport {
    const url = new URL(to);
    const isServer = SERVER_HOSTS.includes(url.hostname) && url.port === "4646";
    const [host] = isServer ? [url.hostname] : to === address ? hosts : [];
    const model = models.transportTo(server, to);
    if (host && isAllowed(host, portOf(url))) return model;
    return { ...model, send: () => Promise.reject(new TransportError(`${to}: timed out`)) };
  }
  const stop = startServerFunctions(
    aws,
    { ...config, mode: "act" },
    {
      surroundings: { ...models, transportTo },
      metrics: countIn(new Map()),
      functions: () => ["drain-client", "join-client", "heal-node", "sweep"],
    },
  );
  onTestFinished(async () => void (await stop()));
  const told: unknown[] = [];
  aws.eventBridge.onEvent((event) => {
    if (event.source === OutcomeEvent.shape.source.value) told.push(event.detail);
  });
  for (const nodePool of new Set(Object.values(shape.groups)))
    nomad.registerJob({ id: `web-${nodePool}`, nodePool, count: 2 });
  await clock.advance(900);

  const leaving = world.instances.find((id) => world.cluster.running(id).length > 0);
  aws.autoScaling.terminateInstance(leaving, true);
  await clock.advance(900);
  expect(told).toMatchObject([{ nodeId: leaving, outcome: "drained" }]);
  expect(world.cluster.killed).toEqual([]);
  expect(aws.ec2.get(leaving).state).toBe("terminated");
});

function groupsOf({ groups, nodeNames, zones }: Shape): ClientGroup[] {
  return Object.entries(groups).map(([name, nodePool]) => ({
    ...{ name, instances: 3, hooks: [], zones },
    client: ({ id, privateIpAddress: address }) => ({
      ...{ instanceId: id, address, nodePool },
      name: nodeNames === "host-name" ? `ip-${address.replaceAll(".", "-")}` : id,
    }),
  }));
}
