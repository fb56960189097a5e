import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import { functionsOf } from "../../core/contracts/config/index.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { FailedLaunch } from "../../core/contracts/stored/failed-launches.ts";
import type { Gap } from "../../core/contracts/stored/table.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { Faults } from "./faults.ts";
import type { SweepPorts } from "./ports.ts";
import { GRACE_SECONDS } from "./setups.ts";
import { isConfigured, isReady, type Survey } from "./survey.ts";
import type { TryCall } from "./sweeper.ts";

/**
 * Raises the alarm for the groups that still launch the machines that have failed in a roll.
 * @returns undefined if the failures can't be read.
 */
export async function checkFailedLaunches(
  survey: Survey,
  faults: Faults,
  ports: SweepPorts,
  tryCall: TryCall,
): Promise<Gap[] | undefined> {
  if (!functionsOf(survey.config).includes("run-runbook")) return [];
  const failures = await tryCall("the failed launches", () => ports.failedLaunches.all());
  const gaps = failures?.map(async (failure): Promise<Gap[]> => {
    const { group, run, at } = failure;
    if (await tryCall(`the launches of ${group}`, () => isResolved(failure, survey, ports))) {
      await tryCall("the failed launches", () => ports.failedLaunches.remove(failure));
      return [];
    }
    const isReported = faults.isReported("launches-failing", group);
    if (!isReported && secondsBetween(at, survey.at) < GRACE_SECONDS) return [];
    const why = `Run ${run} has ended, since ${failure.why}. ${group} still launches such machines, so a repair may fail too. Correct its launch template.`;
    const command = "drover docs alarms launches-failing";
    ports.metrics.count(METRICS.launchesFailing);
    faults.add({ finding: "launches-failing", group, subject: group, why, command });
    return [{ title: `The new machines of ${group} fail`, why, command }];
  });
  return gaps && (await Promise.all(gaps)).flat();
}

/** Whether the group launches something else, or a further machine has joined. */
async function isResolved(
  { group, digest, serving }: FailedLaunch,
  { config, nodes }: Survey,
  ports: SweepPorts,
): Promise<boolean> {
  const isServers = isServersGroup(config, group);
  const launches =
    isServers || isConfigured(config, group) ? await ports.launches(group) : undefined;
  if (launches?.digest !== digest) return true;
  // Unlike a server, a client can enter service without having joined.
  return launches.serving
    .filter((id) => !serving.includes(id))
    .some((id) => isServers || nodes?.get(id)?.some((node) => isReady(node) && node.eligible));
}
