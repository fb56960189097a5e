import { isInService, isTerminating } from "../../core/contracts/lifecycle.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { finish } from "../../core/engine/engine.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import { checkHealthyVoter, healthyServers, type Quorum } from "../../core/servers/quorum.ts";
import type { ServerPass } from "../../core/servers/state.ts";
import { noteReplacementFailed, noteReplacementOrder } from "../../core/servers/state.ts";
import { quorumOf, wait } from "../../core/servers/steps.ts";
import { checkVaultFailoverVersion, checkVersionsMayJoin } from "../../core/servers/versions.ts";
import { protectServers } from "./protection.ts";

/*
 * Drover replaces a server by marking it unhealthy. The group launches the replacement first, and terminates the old server
 * only once the replacement is in service. If no replacement arrives, Drover can therefore remove the mark.
 */

/** How long a roll waits for healthy servers, and how long a roll or a repair waits for the replacement. */
const REPLACEMENT_TIMEOUT_SECONDS = 1_500;

/** Replaces a server for Roll Group, once every other server is healthy or is waiting for this replacement. */
export async function replaceOnRequest(pass: ServerPass): Promise<StepResult> {
  const { instanceId, record, now } = pass;
  if (pass.request?.until !== undefined) {
    await cancelReplacement(pass);
    return finish("cancelled", "the run was stopped");
  }
  if (isMarkedUnhealthy(pass)) return awaitReplacement(pass);
  const quorum = quorumOf(pass);
  const refusal = !quorum.unread && (await checkVersionsMayJoin(quorum, quorum.launches));
  if (refusal) return holdOff(pass, refusal);
  const why = checkOtherServersReady(quorum, instanceId);
  const askedAt = record.intents.find(({ asked }) => asked)?.receivedAt ?? now;
  if (secondsBetween(record.progress.replacedAt ?? askedAt, now) > REPLACEMENT_TIMEOUT_SECONDS)
    return why
      ? holdOff(pass, why)
      : failReplacement(pass, "Auto Scaling has not replaced the server");
  return why ? wait(pass, why) : requestReplacement(pass);
}

function checkOtherServersReady(quorum: Quorum, id: string): string | undefined {
  const { servers, rafts, unread } = quorum;
  const isFaulty = !healthyServers(quorum).some(({ instanceId }) => instanceId === id);
  for (const other of servers.filter(({ instanceId }) => instanceId !== id)) {
    // A terminating server may itself wait for this replacement: for a healthy voter, or for a newer Vault.
    const awaitsRoll = isFaulty || checkVaultFailoverVersion(quorum, other.instanceId);
    if (isTerminating(other) && awaitsRoll) continue;
    const isServing = isInService(other) && other.healthy;
    const why = isServing ? checkHealthyVoter(other, rafts) : "it is joining or leaving";
    if (why) return `server ${other.instanceId} is not ready: ${why}`;
  }
  return unread ?? checkVaultFailoverVersion(quorum, id);
}

/** Whether the instance is marked unhealthy in Auto Scaling, by Drover or anyone else. */
export function isMarkedUnhealthy(pass: ServerPass): boolean {
  return quorumOf(pass).members.some(
    ({ instanceId, healthy }) => instanceId === pass.instanceId && !healthy,
  );
}

const NO_REPLACEMENT = "the replacement server is not in service";

export async function requestReplacement(pass: ServerPass): Promise<StepResult> {
  const { instanceId, ports, now } = pass;
  await pass.act("told Auto Scaling to replace the server", () =>
    ports.autoScaling.setUnhealthy(instanceId, { respectGracePeriod: false }),
  );
  noteReplacementOrder(pass, now);
  return wait(pass, NO_REPLACEMENT);
}

/** Waits for the replacement. If none arrives in time, keeps the server and ends the flow as `held-off`. */
export async function awaitReplacement(pass: ServerPass): Promise<StepResult> {
  const { replacedAt = pass.now } = pass.record.progress;
  noteReplacementOrder(pass, replacedAt);
  if (secondsBetween(replacedAt, pass.now) <= REPLACEMENT_TIMEOUT_SECONDS)
    return wait(pass, NO_REPLACEMENT);
  await cancelReplacement(pass);
  return failReplacement(pass, NO_REPLACEMENT);
}

/** Takes the mark back, unless the replacement is in service: the marked server is then the right instance to terminate. */
export async function cancelReplacement(pass: ServerPass): Promise<void> {
  const { members, wanted } = quorumOf(pass);
  const serving = members.filter(isInService);
  const isReplaced = serving.filter(({ healthy }) => healthy).length >= wanted;
  if (!isMarkedUnhealthy(pass) || isReplaced) return;
  await protectServers(pass, serving);
  await pass.act("told Auto Scaling to keep the server", () =>
    pass.ports.autoScaling.setHealthy(pass.instanceId),
  );
}

/** Ends the flow as `held-off`. If a replacement was requested and did not arrive, also pauses the server's repairs. */
function failReplacement(pass: ServerPass, why: string): StepResult {
  if (pass.record.progress.replacedAt) noteReplacementFailed(pass);
  return holdOff(pass, why);
}

function holdOff(pass: ServerPass, why: string): StepResult {
  pass.ports.metrics.count(METRICS.heldOff);
  return finish("held-off", why);
}
