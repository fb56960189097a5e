import { asPortError } from "../../core/cluster/failed-calls.ts";
import { countsTowardsSize, lowerSize } from "../../core/cluster/group-size.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { ActionDenied } from "../../core/engine/ports/index.ts";
import type { ScaleUp } from "./grow.ts";
import type { NodeGroup } from "./node-group.ts";
import type { ScalePass } from "./pass.ts";

/**
 * Adds the nodes of a scale-up. If Auto Scaling can't launch instances and no job needs them, lowers the size again: the
 * disruption budget counts missing instances as unavailable.
 * @param isComplete whether Drover has seen all waiting jobs.
 */
export async function resize(
  pass: ScalePass,
  scaleUp: ScaleUp,
  isComplete: boolean,
): Promise<void> {
  const { nodeGroup, added } = scaleUp;
  nodeGroup.memory.deniedAction = undefined;
  try {
    if (added > 0) await raise(pass, scaleUp);
    else await lower(pass, nodeGroup, isComplete && (await hasUnneededLaunches(pass, scaleUp)));
  } catch (error) {
    const failure = asPortError(error);
    pass.countRefusal(failure);
    if (failure instanceof ActionDenied) nodeGroup.memory.deniedAction = failure.action;
    const text = `the size of group ${nodeGroup.name} could not be set: ${failure.message}`;
    pass.logOnce(nodeGroup, "saw", text);
  }
}

async function raise(pass: ScalePass, { nodeGroup, added, reasons }: ScaleUp): Promise<void> {
  const { name, desiredCapacity: from, mode } = nodeGroup;
  const to = from + added;
  const text = `raised the size of group ${name} from ${from} to ${to} for ${listed([...reasons], ", ")}`;
  if (mode !== "act") return pass.logOnce(nodeGroup, "would", `would have ${text}`);
  // Auto Scaling has no conditional write, and drains and rolls change the size, too.
  const [fresh] = await pass.ports.groups.read([name]);
  if (fresh?.desiredCapacity !== from) return;
  await pass.ports.groups.setSize(name, to);
  pass.did(text);
}

async function hasUnneededLaunches(
  { ports }: ScalePass,
  { nodeGroup, isNeeded }: ScaleUp,
): Promise<boolean> {
  const { name, unlaunched, config, desiredCapacity, minSize } = nodeGroup;
  const mayShrink = config.capacity?.shrink !== "never" && desiredCapacity > minSize;
  if (unlaunched === 0 || isNeeded || !mayShrink) return false;
  // Not during a roll: it would conclude from the lower size that its missing replacement is not needed, and terminate
  // the next node.
  return !(await ports.rolling()).has(name);
}

/**
 * Lowers the size by the instances that could not be launched. `lowerSize` protects the running instances from scale-in
 * meanwhile. That protection is removed again in every mode, even if `isWanted` is false.
 */
async function lower(pass: ScalePass, nodeGroup: NodeGroup, isWanted: boolean): Promise<void> {
  const { name, desiredCapacity: from, minSize, unlaunched, mode, memory } = nodeGroup;
  const to = Math.max(minSize, from - unlaunched);
  const text = `lowered the size of group ${name} from ${from} to ${to}: ${nodeGroup.stalled}, and no job needs the missing instances`;
  if (isWanted && mode === "observe") pass.logOnce(nodeGroup, "would", `would have ${text}`);
  const isDue = isWanted && mode === "act";
  if (!isDue && !memory.protection) return;
  const { groups } = pass.ports;
  const [fresh] = await groups.read([name]);
  if (!fresh) return;
  const isUnchanged =
    fresh.desiredCapacity === from && fresh.members.filter(countsTowardsSize).length <= to;
  const wanted = isDue && isUnchanged ? to : undefined;
  const step = await lowerSize(groups, fresh, wanted, memory.protection, pass.now);
  memory.protection = step.protection;
  if (step.isLowered) pass.did(text);
}
