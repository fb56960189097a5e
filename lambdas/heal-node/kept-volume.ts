import type { BreakerLimit } from "../../core/cluster/ports/index.ts";
import { finish, next } from "../../core/engine/engine.ts";
import { findings } from "./diagnose.ts";
import type { HealPass, HealStep } from "./state.ts";

const ONCE_A_DAY: BreakerLimit = { most: 1, windowSeconds: 86_400 };

/** Keeps a node whose kept volume has also failed on its predecessor. Damage follows the disk, so a third machine would not help. */
export const limitMountRepairs: HealStep = {
  name: "check the volume's earlier failures",
  async run(pass) {
    const { verdict, group, ports, nodeId } = pass;
    if (verdict.name !== "volume-failed" || !group) return next;
    const replaced = await ports.breaker.counted("mount", group, ONCE_A_DAY.windowSeconds);
    const other = replaced.find((each) => each.nodeId !== nodeId);
    if (!other) return next;
    const why = `${other.nodeId} was replaced for that within a day, so the disk is the likely cause, and the node stays`;
    return finish("reported", `${findings(pass)}; ${why}`);
  },
};

/** Counts the node's replacement, if a failed mount is its reason. */
export async function countMountRepair({ verdict, group, ports, nodeId }: HealPass): Promise<void> {
  if (verdict.name === "volume-failed" && group)
    await ports.breaker.ask("mount", group, nodeId, ONCE_A_DAY);
}
