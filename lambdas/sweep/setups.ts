import { METRICS } from "../../core/contracts/names.ts";
import type { SetupFailure } from "../../core/contracts/stored/table.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { SweepPorts } from "./ports.ts";
import type { TryCall } from "./sweeper.ts";

/** Within this time, a roll takes back a new image whose machines fail. */
export const GRACE_SECONDS = 120;

/**
 * Raises the alarm for the groups whose setup script fails. The alarm outlasts the failed instance, since the next one, which
 * may be a repair, would fail too.
 * @returns undefined if the failures can't be read.
 */
export async function findFailingSetups(
  { setups, metrics, clock }: SweepPorts,
  tryCall: TryCall,
): Promise<SetupFailure[] | undefined> {
  const failures = await tryCall("the failures of setup scripts", () => setups.current());
  return failures
    ?.filter(({ since }) => secondsBetween(since, clock.now()) >= GRACE_SECONDS)
    .map((failure) => {
      const { group, instanceId } = failure;
      const why = `On ${instanceId}, ${failure.why}. No machine of ${group} can be added or replaced. Revert the change of its setup script, and deploy.`;
      metrics.count(METRICS.setupFailing);
      return { ...failure, why };
    });
}
