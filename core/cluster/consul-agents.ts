import type { InstanceId, NodeId } from "../contracts/ids.ts";
import {
  type HostIndex,
  indexHosts,
  instanceNamed,
  instanceOf,
  withoutDomain,
} from "./identity.ts";
import type { Consul, ConsulEntry, Nomad, ServiceChecks } from "./ports/cluster.ts";
import type { Ports } from "./ports/index.ts";

/*
 * Which Consul agent belongs to a node. Consul's `node_name` and Nomad's `name` are separate settings.
 *
 * An instance's agent is named after the instance or its host, or has the instance's id in its metadata. Healing, the sweep and
 * the breaker all go by that, so the breaker counts every agent for which healing would replace an instance.
 *
 * A replica's agent is the agent that its Nomad client has fingerprinted, whatever its name.
 */

/** The instance of a catalog entry. Drover acts on no instance for an agent that this does not find. */
export function instanceOfAgent(
  { name, meta }: Pick<ConsulEntry, "name" | "meta">,
  hosts?: HostIndex,
): string | undefined {
  return instanceOf(
    { name, instanceId: meta.instance_id && instanceNamed(meta.instance_id) },
    hosts,
  );
}

/**
 * The name of an instance's agent. Undefined if Consul's catalog has none.
 * @param readHostName is called only if no agent is named after the instance.
 */
export async function findAgentName(
  consul: Pick<Consul, "agentsOf" | "node">,
  id: NodeId,
  readHostName: () => Promise<string | null | undefined>,
): Promise<string | undefined> {
  if (await consul.node(id)) return id;
  const host = await readHostName();
  for (const name of new Set(host ? [withoutDomain(host), host] : [])) {
    if (await consul.node(name)) return name;
  }
  return (await consul.agentsOf(id))[0];
}

/**
 * Groups the names of agents by their instances. EC2 and the catalog are read only if some agent is not named after an instance.
 * @param members the instances whose host names count.
 * @throws {PortError} if either can't be read, since the agents would then drop out of the breaker's count.
 */
export async function groupAgentsByInstance(
  { compute, consul }: Pick<Ports, "compute" | "consul">,
  names: readonly string[],
  members: readonly InstanceId[],
): Promise<Map<string | undefined, string[]>> {
  if (!consul || names.every(instanceNamed)) return Map.groupBy(names, instanceNamed);
  const [instances, entries] = await Promise.all([
    Promise.all(members.map((id) => compute.recentInstance(id))),
    consul.entries(),
  ]);
  const hosts = indexHosts(instances.flatMap((each) => each ?? []));
  const metaOf = new Map(entries.map(({ name, meta }) => [name, meta]));
  return Map.groupBy(names, (name) =>
    instanceOfAgent({ name, meta: metaOf.get(name) ?? {} }, hosts),
  );
}

/**
 * Whether the agent of a Nomad node has left Consul, or has never joined. Nomad asks only that agent, and does not notice.
 * False if the node may belong to another Consul than the list.
 */
export async function isAgentMissing(
  nomad: Pick<Nomad, "consulAgentOf">,
  nodeId: string,
  { datacenter, agents }: ServiceChecks,
): Promise<boolean> {
  if (!datacenter) return false;
  const agent = await nomad.consulAgentOf(nodeId);
  return agent?.datacenter === datacenter && !agents.has(agent.name);
}
