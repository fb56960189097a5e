import type { Policies } from "../contracts/config/groups.ts";
import type { Config } from "../contracts/config/index.ts";
import type { GroupName, InstanceId, NodeId } from "../contracts/ids.ts";
import type { Nomad, NomadNode } from "./ports/cluster.ts";
import type { Ports } from "./ports/index.ts";

/** The node that a rule evaluates, and the ports for reading the cluster. A rule neither sees nor changes the flow's record. */
export interface Subject {
  readonly nodeId: NodeId;
  /** @throws for a node that is no instance. */
  readonly instanceId: InstanceId;
  /** Undefined while the node's group is not known. */
  readonly group: GroupName | undefined;
  /** The Nomad node, if the caller has read one. */
  readonly node: NomadNode | undefined;
  /** The policies of the node's group. */
  readonly policies: Policies;
  readonly config: Config;
  readonly ports: Ports;
  readonly now: Date;
}

/** The node's pool: according to Nomad, or else to the configuration. */
export function poolOf({ node, policies }: Subject): string {
  return node?.nodePool ?? policies.join.nodePool;
}

/** The subject for one decision that looks at the same nodes several times. Each pool, node and list of allocations is read once. */
export function withCachedNodes(subject: Subject): Subject {
  const { nodeId, instanceId, group, node, policies, config, ports, now } = subject;
  const nomad: Nomad = {
    ...ports.nomad,
    pool: cached((name, zone) => ports.nomad.pool(name, zone)),
    hosts: cached((ids) => ports.nomad.hosts(ids)),
    allocations: cached((id) => ports.nomad.allocations(id)),
  };
  return { nodeId, instanceId, group, node, policies, config, now, ports: { ...ports, nomad } };
}

/** An empty list is not cached, since callers ask again to confirm it. */
function cached<Args extends readonly unknown[], Item>(
  read: (...args: Args) => Promise<Item[]>,
): (...args: Args) => Promise<Item[]> {
  const lists = new Map<string, Item[]>();
  return async (...args) => {
    const key = args.filter(Boolean).join(" ");
    const list = lists.get(key) ?? (await read(...args));
    if (list.length > 0) lists.set(key, list);
    return list;
  };
}
