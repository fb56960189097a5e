import { isSilent } from "../cluster/identity.ts";
import { heldData } from "../cluster/local-data.ts";
import type { HeldData } from "../contracts/stored/local-data.ts";
import { keptData } from "../disruption/local-data.ts";
import { isAccepted } from "./harm.ts";
import { readAllocations } from "./node.ts";
import type { Pass } from "./pass.ts";

/** The data on the node's instance. The inventory can be a minute old, and Nomad collects ended allocations, so both count. */
export async function readHeldData(pass: Pass): Promise<HeldData[]> {
  const { node, ports, instanceId } = pass;
  const [inventory, allocations] = await Promise.all([
    ports.inventory.read(),
    node ? readAllocations(pass, node.id) : [],
  ]);
  return heldData(inventory.get(instanceId) ?? [], allocations, !node || isSilent(node));
}

/** The part of it that neither a rule nor the request gives up. */
export async function readKeptData(pass: Pass): Promise<HeldData[]> {
  const kept = keptData(await readHeldData(pass), pass.policies.disruption);
  return kept.filter((each) => !isAccepted(pass, each));
}
