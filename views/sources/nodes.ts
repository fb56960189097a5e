import { isIPv4 } from "node:net";
import {
  AutoScalingClient,
  paginateDescribeAutoScalingInstances,
} from "@aws-sdk/client-auto-scaling";
import { EC2Client } from "@aws-sdk/client-ec2";
import * as z from "zod";
import { listInstances, readInstance } from "../../core/clients/aws/ec2.ts";
import { assertNoneHidden, listCatalogNodes } from "../../core/clients/consul/catalog.ts";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import { allNodes, readPlace } from "../../core/clients/nomad/nodes.ts";
import {
  type HostIndex,
  identityOf,
  indexHosts,
  instanceNamed,
  instanceOf,
} from "../../core/cluster/identity.ts";
import type { NodePlace } from "../../core/cluster/ports/cluster.ts";
import { NomadNodeId } from "../../core/contracts/ids.ts";
import type { NodeItem } from "../../core/contracts/stored/node-item.ts";
import { type Answer, answered, ask } from "./answer.ts";
import { openClient } from "./aws.ts";

/** The answers of all sources. */
export interface Sources {
  readonly autoScaling: Answer<readonly GroupInstance[]>;
  readonly nomad: Answer<readonly NomadView[]>;
  readonly consul: Answer<readonly ConsulView[]>;
  readonly records: Answer<readonly NodeItem[]>;
}

/** An instance in Auto Scaling. */
export interface GroupInstance {
  readonly instanceId: string;
  readonly group: string;
  /** As Auto Scaling spells it: `InService`, `Terminating:Wait`, … */
  readonly lifecycleState: string;
  readonly isHealthy: boolean;
}

/** A node in Nomad. */
export interface NomadView {
  readonly id: string;
  readonly name: string;
  /** `initializing`, `ready`, `down`, `disconnected`, or one of a newer Nomad. */
  readonly status: string;
  readonly isEligible: boolean;
  readonly isDraining: boolean;
  readonly nodePool: string;
  readonly datacenter?: string | undefined;
  /** The Raft index of its registration, higher for newer nodes. */
  readonly createIndex: number;
  /** The node's instance, if the node is not named after it. */
  instanceId?: string;
  /** Set if a run or a rebalancing move keeps the node cordoned for some minutes, or if that could not be read. */
  cordon?: { readonly by: "run" | "rebalancing" | "unknown"; readonly run?: string };
}

/** A node in Consul. */
export interface ConsulView {
  readonly name: string;
  readonly meta: Readonly<Record<string, string>>;
  /** The worst status of the node's own checks, without its services' checks. */
  readonly health: "passing" | "warning" | "critical" | "unchecked";
  /** The node has no Consul agent. */
  readonly isExternal: boolean;
}

/** The maximum page size of DescribeAutoScalingInstances. */
const PAGE_SIZE = 50;

/** The instances of every group, including warm pools, which the description of a group leaves out. */
export async function readInstances(): Promise<GroupInstance[]> {
  const client = openClient(AutoScalingClient);
  const pages = paginateDescribeAutoScalingInstances({ client, pageSize: PAGE_SIZE }, {});
  const instances = (await Array.fromAsync(pages)).flatMap(
    (page) => page.AutoScalingInstances ?? [],
  );
  return instances.map((instance) => ({
    instanceId: instance.InstanceId ?? "",
    group: instance.AutoScalingGroupName ?? "",
    lifecycleState: instance.LifecycleState ?? "",
    // This call answers `HEALTHY`, others `Healthy`.
    isHealthy: instance.HealthStatus?.toLowerCase() === "healthy",
  }));
}

const PER_PAGE = 500;

/** Parallel requests. Nomad accepts 100 connections from one address. */
const CONCURRENCY = 8;

/** A node as `GET /v1/nodes` lists it, which leaves out its attributes and so its instance id. */
const Stub = z
  .object({
    ID: NomadNodeId,
    Name: z.string(),
    Status: z.string(),
    SchedulingEligibility: z.string(),
    Drain: z.boolean(),
    NodePool: z.string().default("default"),
    Datacenter: z.string().optional(),
    CreateIndex: z.number(),
  })
  .transform((stub) => ({
    id: stub.ID,
    name: stub.Name,
    status: stub.Status,
    isEligible: stub.SchedulingEligibility === "eligible",
    isDraining: stub.Drain,
    nodePool: stub.NodePool,
    datacenter: stub.Datacenter,
    createIndex: stub.CreateIndex,
  }));

/**
 * Lists the Nomad nodes. A node that is neither named after its instance nor in `known` is read individually to find its instance,
 * and if it claims none, EC2 is asked about its host.
 * @param known the Nomad nodes that Drover's records name.
 */
export async function readNomad(
  http: ApiHttp,
  known: ReadonlySet<string>,
  isWanted: (node: NomadView) => boolean = () => true,
): Promise<NomadView[]> {
  const nodes: NomadView[] = (await allNodes(http, Stub, { perPage: PER_PAGE })).filter(isWanted);
  const unidentified = nodes.filter(({ id, name }) => !instanceNamed(name) && !known.has(id));
  const anonymous = new Map<NomadView, NodePlace>();
  while (unidentified.length > 0) {
    const reads = unidentified.splice(0, CONCURRENCY).map(async (node) => {
      const place = await readPlace(http, NomadNodeId.parse(node.id));
      if (place?.instanceId) node.instanceId = place.instanceId;
      else if (place) anonymous.set(node, place);
    });
    await Promise.all(reads);
  }
  const index = await readHosts([...anonymous.values()].flatMap(({ hosts }) => hosts));
  for (const [node, place] of anonymous) {
    const id = instanceOf(identityOf(node, place), index);
    if (id) node.instanceId = id;
  }
  return nodes;
}

/** Indexes the members of Auto Scaling groups that have one of these addresses. Without access to EC2, the index is empty. */
async function readHosts(hosts: readonly string[]): Promise<HostIndex> {
  const addresses = [...new Set(hosts.filter((host) => isIPv4(host) && !host.startsWith("127.")))];
  const list = () =>
    listInstances(openClient(EC2Client), "private-ip-address", addresses, [], readInstance);
  const found = addresses.length > 0 ? answered(await ask(list)) : [];
  return indexHosts(found?.filter(({ group }) => group) ?? []);
}

const Checks = z.array(z.object({ Node: z.string(), Status: z.string() }));

const WORST_FIRST = ["critical", "warning", "passing"] as const;

/**
 * Every node of the catalog.
 * @throws {PortError} `denied` also if Consul hides nodes from the token.
 */
export async function readConsul(http: ApiHttp): Promise<ConsulView[]> {
  const nodes = await listCatalogNodes(http);
  // Only the checks of nodes, for which the token needs no service:read.
  const query = { filter: 'ServiceID == ""' };
  const call = { method: "GET", path: "/v1/health/state/any", query } as const;
  const checks = await http.read(call, Checks);
  await assertNoneHidden(http, call, checks?.answer);
  const statuses = new Map<string, Set<string>>();
  for (const { Node, Status } of checks?.value ?? []) {
    statuses.set(Node, (statuses.get(Node) ?? new Set()).add(Status));
  }
  return nodes.map(({ name, meta }) => ({
    name,
    meta,
    health: WORST_FIRST.find((status) => statuses.get(name)?.has(status)) ?? "unchecked",
    isExternal: meta["external-node"] === "true",
  }));
}
