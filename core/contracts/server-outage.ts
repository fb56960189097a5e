import type { ServerHealth } from "./stored/server-health.ts";
import { formatTime, secondsBetween } from "./util/time.ts";

/** Why a product's servers can't be used, as the words that follow its name. The most specific reason comes first. */
export const OUTAGES = {
  sealed: "is sealed",
  "no-leader": "has no leader",
  "no-answer": "does not answer",
} as const;
export type Outage = keyof typeof OUTAGES;

/** The errors of servers that are reachable, but have no leader. */
export const NO_LEADER = /no cluster leader|active cluster node not found/i;

/** Classifies the error of unavailable servers. Their status codes do not tell these cases apart. */
export function outageIn(error: string): Outage {
  if (NO_LEADER.test(error)) return "no-leader";
  return error.includes("is sealed") ? "sealed" : "no-answer";
}

/** If the stored health is older than this, three checks were missed. */
const STALE_SECONDS = 210;

/** A message if the last check is too old to describe the servers now; otherwise undefined. */
export function describeStaleHealth({ at }: ServerHealth, now: Date): string | undefined {
  if (secondsBetween(at, now) <= STALE_SECONDS) return undefined;
  return `drain-server has not checked the servers since ${formatTime(at)}`;
}

/** A message if so few servers with data are left that they can never elect a leader; otherwise undefined. */
export function describeLostQuorum({
  servers,
  products,
  wanted,
}: ServerHealth): string | undefined {
  const { length } = servers.filter(({ hasData }) => hasData);
  if (length === 0 || length > wanted / 2 || !products.some(({ why }) => why)) return undefined;
  return `${wanted - length} of ${wanted} servers are terminated, so the quorum is lost for good`;
}
