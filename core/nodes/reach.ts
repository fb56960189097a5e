import type { NomadNode } from "../cluster/ports/cluster.ts";
import { isHybrid } from "../contracts/ids.ts";
import { addressAt } from "../health/reach.ts";
import type { Pass } from "./pass.ts";

/** Where to probe a machine outside AWS. Undefined for an instance, and while the machine tells no address of its site. */
export async function addressToProbe(pass: Pass, node?: NomadNode): Promise<string | undefined> {
  const { config, ports, record, instanceId } = pass;
  if (!isHybrid(instanceId)) return undefined;
  const group = config.groups.find(({ name }) => name === record.group);
  const machine = await ports.compute.instance(instanceId);
  return addressAt(group, [...(node?.hosts ?? []), machine?.privateIpAddress]);
}
