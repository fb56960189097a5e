import { EC2Client } from "@aws-sdk/client-ec2";
import { createInstanceReader } from "../core/clients/aws/ec2.ts";
import type { ApiHttp } from "../core/clients/http/api.ts";
import { createFindNodes, readNode } from "../core/clients/nomad/nodes.ts";
import { hostNamesOf, isDownOrDisconnected } from "../core/cluster/identity.ts";
import type { GroupMember, Instance } from "../core/cluster/ports/aws.ts";
import type { NomadNode } from "../core/cluster/ports/cluster.ts";
import { openClient } from "../views/sources/aws.ts";

/** The members' instances, with the host names and addresses by which their nodes are recognized. */
export async function readInstancesOf(
  members: readonly GroupMember[],
  client = openClient(EC2Client),
): Promise<Instance[]> {
  const read = createInstanceReader(client);
  const instances = await Promise.all(members.map(({ instanceId }) => read(instanceId)));
  return instances.filter((each) => each !== undefined);
}

/** The node that a drain would take for each instance, by the instance's id. Nodes that are down are left out. */
export async function findLiveNodes(
  nomad: ApiHttp,
  instances: readonly Instance[],
): Promise<Map<string, NomadNode>> {
  const findNodes = createFindNodes(nomad, (id) => readNode(nomad, id));
  const found = await Promise.all(
    instances.map(async (instance) => {
      const [node] = await findNodes(instance.id, hostNamesOf(instance));
      return node && !isDownOrDisconnected(node) ? [[instance.id, node] as const] : [];
    }),
  );
  return new Map(found.flat());
}
