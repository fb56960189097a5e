import { asPortError } from "../../core/cluster/failed-calls.ts";
import { ZONE_REBALANCING } from "../../core/contracts/config/zone-rebalancing.ts";
import type { NodeGroup } from "./node-group.ts";
import type { ScalePass } from "./pass.ts";

/**
 * Suspends a group's `AZRebalance`, which would terminate busy nodes when a zone returns. CloudFormation can't suspend a
 * process. Drover does it only once, so that an owner can resume the process.
 */
export async function suspendZoneRebalancing(pass: ScalePass, nodeGroup: NodeGroup): Promise<void> {
  const { name, mode, memory, suspendedProcesses } = nodeGroup;
  if (suspendedProcesses.includes(ZONE_REBALANCING)) memory.zoneRebalancingSuspendedAt ??= pass.now;
  if (memory.zoneRebalancingSuspendedAt) return;
  const what = `the process ${ZONE_REBALANCING} of group ${name}`;
  // `logOnce` remembers one line for each group, and a line about the group's size matters more.
  const log = (kind: "saw" | "would", text: string): void => {
    if (!memory.would) pass.logOnce(nodeGroup, kind, text);
  };
  if (mode === "observe") log("would", `would have suspended ${what}`);
  if (mode !== "act") return;
  try {
    await pass.ports.suspendProcess(name, ZONE_REBALANCING);
    memory.zoneRebalancingSuspendedAt = pass.now;
    pass.did(`suspended ${what}, so that Auto Scaling terminates no node to even out the zones`);
  } catch (error) {
    const failure = asPortError(error);
    pass.countRefusal(failure);
    log("saw", `${what} could not be suspended: ${failure.message}`);
  }
}
