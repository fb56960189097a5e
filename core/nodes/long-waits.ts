import { jobName } from "../cluster/job-names.ts";
import type { Service } from "../cluster/services.ts";
import { listed } from "../contracts/util/text.ts";
import { formatTime, secondsBetween } from "../contracts/util/time.ts";
import type { Pass } from "./pass.ts";
import { noteCheckFindings } from "./state.ts";

// The blockers of a drain that nothing else reports. The owner is told once if they last.

const REPORT_AFTER_SECONDS = { vaultWait: 900, checksWait: 600 } as const;

/** Nothing else watches a team's own Vault, which may only have moved to another address. */
export function trackVaultWait(pass: Pass, isWaiting: boolean): Promise<void> {
  const describe = (since: string): string =>
    `its drain has waited for Vault since ${since}, because moved tasks could not start. Unseal or repair Vault. If it has moved, correct vault.address`;
  return track(pass, "vaultWait", isWaiting ? describe : undefined);
}

/**
 * The list of services reports unreadable checks only if no replica of a service can be read.
 * @param unread the services that block the drain because their checks can't be read.
 */
export function trackChecksWait(pass: Pass, unread: readonly Service[]): Promise<void> {
  const jobs = listed([...new Set(unread.map(({ group }) => jobName(group)))]);
  const describe = (since: string): string =>
    `its drain has been blocked since ${since}, because the health checks of ${jobs} can't be read (${unread[0]?.checksError})`;
  return track(pass, "checksWait", unread.length > 0 ? describe : undefined);
}

/** @param describe undefined if the drain does not wait for this. */
async function track(
  pass: Pass,
  wait: keyof typeof REPORT_AFTER_SECONDS,
  describe: ((since: string) => string) | undefined,
): Promise<void> {
  const { nodeId, group, flow, progress } = pass.record;
  if (!describe || pass.mode !== "act") return noteCheckFindings(pass, { [wait]: undefined });
  const { since = pass.now, isReported } = progress[wait] ?? {};
  const isDue = secondsBetween(since, pass.now) >= REPORT_AFTER_SECONDS[wait];
  if (isDue && !isReported) {
    const why = describe(formatTime(since));
    await pass.ports.outcomes.tell({
      ...{ nodeId, group, flow, why },
      outcome: "reported",
      seen: [],
      at: pass.now,
    });
  }
  noteCheckFindings(pass, { [wait]: { since, isReported: isDue } });
}
