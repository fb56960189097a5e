import { isSilent } from "../cluster/identity.ts";
import { heldData } from "../data/inventory.ts";
import { type Stake, stakeOf, type Terms } from "../data/stake.ts";
import { isAccepted } from "./harm.ts";
import { readAllocations } from "./node.ts";
import type { Pass } from "./pass.ts";

/**
 * What would be lost with the node. The inventory can be a minute old, and Nomad collects ended allocations, so both count.
 * @param terms by default, the group's policy and the request give data up. See `heldData` for `withEnded`.
 * @throws {PortError}
 */
export async function readStake(
  pass: Pass,
  terms: Terms & { readonly withEnded?: boolean } = termsOf(pass),
): Promise<Stake> {
  const { node, ports, instanceId, record } = pass;
  const [inventory, allocations, hidden] = await Promise.all([
    ports.inventory.read(),
    node ? readAllocations(pass, node.id) : [],
    record.progress.neverJoined ? undefined : ports.nomad.hiddenNamespaces(),
  ]);
  const isDown = !node || isSilent(node);
  const held = heldData(inventory.get(instanceId) ?? [], allocations, isDown, terms.withEnded);
  return stakeOf(held, terms, hidden);
}

/** The same after a drain, which copies the migrating disks. */
export function readStakeAfterDrain(pass: Pass): Promise<Stake> {
  return readStake(pass, { ...termsOf(pass), isDrained: true });
}

function termsOf(pass: Pass): Terms {
  return { policy: pass.policies.disruption, isAccepted: (job) => isAccepted(pass, job) };
}
