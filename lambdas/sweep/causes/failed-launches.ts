import { isServersGroup } from "../../../core/contracts/config/cluster.ts";
import { functionsOf } from "../../../core/contracts/config/index.ts";
import type { GroupName } from "../../../core/contracts/ids.ts";
import type { FailedLaunch } from "../../../core/contracts/stored/failed-launches.ts";
import { secondsBetween } from "../../../core/contracts/util/time.ts";
import { GRACE_SECONDS } from "../setups.ts";
import { isConfigured, isWorking } from "../survey.ts";
import type { FailingLaunches } from "./cause.ts";
import type { Check } from "./context.ts";

/** How the fault `launches-failing` ends. */
export const ENDS = {
  joined: "A new machine has joined.",
  changed:
    "The group's launch template has changed. Only its next launch will show whether that works.",
} as const;

/** The groups that still launch the machines that have failed in a roll. */
export async function checkFailedLaunches(check: Check): Promise<Map<GroupName, FailingLaunches>> {
  const { survey, faults, ports, tryCall } = check;
  const failing = new Map<GroupName, FailingLaunches>();
  if (!functionsOf(survey.config).includes("run-runbook")) return failing;
  const failures = (await tryCall("the failed launches", () => ports.failedLaunches.all())) ?? [];
  const checks = failures.map(async (failure) => {
    const { group, run, at } = failure;
    const end = await tryCall(`the launches of ${group}`, () => findEnd(failure, check));
    if (end) {
      faults.end({ finding: "launches-failing", subject: group }, end);
      return tryCall("the failed launches", () => ports.failedLaunches.remove(failure));
    }
    const isReported = faults.isReported("launches-failing", group);
    if (!isReported && secondsBetween(at, survey.at) < GRACE_SECONDS) return;
    const why = `Run ${run} has ended, since ${failure.why}. ${group} still launches such machines, so a repair may fail too. Correct its launch template.`;
    failing.set(group, { why });
  });
  await Promise.all(checks);
  return failing;
}

async function findEnd(
  { group, digest, serving, hadJoined }: FailedLaunch,
  { survey, ports }: Check,
): Promise<string | undefined> {
  const { config } = survey;
  const isServers = isServersGroup(config, group);
  const launches =
    isServers || isConfigured(config, group) ? await ports.launches(group) : undefined;
  if (launches?.digest !== digest) return ENDS.changed;
  // Only a roll shows that tasks work on such machines. run-runbook then removes the failure.
  if (hadJoined) return undefined;
  // Unlike a server, a client can enter service without having joined.
  const hasJoined = launches.serving
    .filter((id) => !serving.includes(id))
    .some((id) => isServers || isWorking(survey, id));
  return hasJoined ? ENDS.joined : undefined;
}
