import { isLive } from "../../core/cluster/services.ts";
import { hasData } from "../../core/data/task-group.ts";
import { type Move, type Snapshot, servesOn } from "../../core/disruption/moves.ts";
import { shortId } from "../../core/nodes/harm.ts";
import type { DrainPass } from "./state.ts";

/**
 * Stops the allocations of stateless services that are down on a node with a rejected image, so that Nomad places them
 * elsewhere. Otherwise these services would stay down for as long as other jobs block the node's drain.
 */
export async function rescheduleDownServices(
  pass: DrainPass,
  moves: readonly Move[],
  { nodeId, services }: Snapshot,
): Promise<void> {
  // Without the roll's cordon, Nomad could place the replacements on this node again.
  if (pass.node?.eligible !== false) return;
  const down = services
    .filter(
      (service) => !servesOn(nodeId, service) && !hasData(service.group, pass.policies.disruption),
    )
    .filter(({ group }) => moves.some((move) => move.group === group && move.how === "migrate"))
    .flatMap(({ own }) =>
      own.filter((each) => each.jobType === "service" && isLive(each) && !each.isCanary),
    );
  for (const each of down) {
    const text = `stopped ${each.name} (${shortId(each)}), which is down here, so that Nomad places it on another node`;
    await pass.act(text, () => pass.ports.nomad.stopAllocation(each, each.id));
  }
}
