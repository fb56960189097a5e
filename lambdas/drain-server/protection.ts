import {
  countsTowardsSize,
  instanceIdsOf,
  LATE_LAUNCH_SECONDS,
} from "../../core/cluster/group-size.ts";
import type { GroupMember } from "../../core/cluster/ports/aws.ts";
import type { Ports } from "../../core/cluster/ports/index.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { secondsBetween, TIMINGS } from "../../core/contracts/util/time.ts";
import type { ServerPass } from "../../core/servers/state.ts";

/*
 * When Drover takes a server's unhealthy mark back, a replacement that is launching becomes a surplus, and Auto Scaling
 * terminates an instance of its own choice. So the serving servers are protected from scale-in until the surplus is gone.
 * That can take longer than the flow, so the protection is stored for the group, and the check of the servers ends it.
 */

/** Protects the servers that have no protection yet. An owner's protection never enters Drover's list. */
export async function protectServers(
  pass: ServerPass,
  serving: readonly GroupMember[],
): Promise<void> {
  const { servers } = pass.ports;
  const unprotected = instanceIdsOf(serving.filter((each) => !each.protectedFromScaleIn));
  await pass.act("protected the serving servers from scale-in", async () => {
    await servers.protectedByDrover.update(async (stored) => ({
      ids: [...new Set([...(stored?.ids ?? []), ...unprotected])],
      at: pass.now,
    }));
    // A listed server may have been released since the group was read.
    const listed = await servers.protectedByDrover.read();
    await servers.protect(
      instanceIdsOf(serving).filter((id) => listed.includes(id)),
      true,
    );
    return "done";
  });
}

/** By then the pass that has stored the protection has ended, and the group shows a launch that had begun. */
const MIN_SECONDS = TIMINGS.functionTimeoutSeconds + LATE_LAUNCH_SECONDS;

/** Ends Drover's protection once the group has no surplus instance left to terminate. */
export function releaseServers({ servers, clock }: Ports): Promise<void> {
  return servers.protectedByDrover.update(async (stored) => {
    const now = clock.now();
    if (!stored?.ids.length || secondsBetween(stored.at, now) < MIN_SECONDS) return undefined;
    if (stored.isReleased) return { ids: [], at: now };
    const { members = [], desiredCapacity = 0 } = (await servers.group()) ?? {};
    const present = members.filter(countsTowardsSize);
    // A surplus of protected servers means that a deployment has lowered their number.
    const hasVictim = present.some((each) => !each.protectedFromScaleIn);
    if (present.length > desiredCapacity && hasVictim) return undefined;
    const serving = instanceIdsOf(members.filter(isInService));
    await servers.protect(
      serving.filter((id) => stored.ids.includes(id)),
      false,
    );
    return { ids: stored.ids, at: now, isReleased: true };
  });
}

/** Only an owner's protection keeps a server from being repaired. */
export async function isProtectedByOwner(
  { ports }: ServerPass,
  { instanceId, protectedFromScaleIn }: GroupMember,
): Promise<boolean> {
  return (
    protectedFromScaleIn && !(await ports.servers.protectedByDrover.read()).includes(instanceId)
  );
}
