import type { Config } from "../../core/contracts/config/index.ts";
import { groupOfRun } from "../../core/contracts/stored/run-item.ts";
import { isRaisedBy, lowerMaximumTo } from "../../core/rolls/maximum.ts";
import type { RunRecord } from "../../core/rolls/view.ts";
import type { RunPorts } from "./run.ts";

/**
 * Restores the maxima that finished rolls have left raised, because jobs had filled the extra instance. A maximum is lowered
 * once its group has shrunk. A tag records the MaxSize that was deployed. Without that tag Drover can't tell its own increase
 * from a deployment's, so it skips the group.
 */
export async function restoreRaisedMaximums(
  runs: readonly RunRecord[],
  ports: RunPorts,
  config: Config,
): Promise<void> {
  for (const run of runs) {
    const { id, finished, surge } = run;
    const name = groupOfRun(run);
    if (!finished || !name || surge?.maximum?.deployed === undefined) continue;
    // Without `capacity`, Drover may not change the group's maximum.
    if (!config.groups.some((each) => each.name === name && each.capacity)) continue;
    const [group] = await ports.sizes.read([name]);
    const to = group && lowerMaximumTo(surge.maximum, group);
    if (to) {
      await ports.sizes.setMaximum(name, to);
      const text = `lowered the group's maximum size from ${group.maxSize} to ${to} again`;
      await ports.runs.write([
        { run: id, at: ports.clock.now(), step: run.runbook, kind: "did", text },
      ]);
    } else if (!group || !isRaisedBy(surge.maximum, group)) {
      await ports.runs.put({ ...run, surge: { ...surge, maximum: undefined } });
    }
  }
}
