import { serversGroup } from "../../core/contracts/config/cluster.ts";
import { isLaunching } from "../../core/contracts/lifecycle.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { addSeconds, formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import { again, finish } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { recentRecoveries, recoversTooOften } from "../../core/health/readers.ts";
import { PERSIST_BEFORE_ACTING, type StepResult } from "../../core/nodes/pass.ts";
import { type Server, whyNeeded } from "../../core/servers/quorum.ts";
import type { ServerPass } from "../../core/servers/state.ts";
import {
  forgetReplacementOrder,
  noteReplacementOrder,
  noteServerFaults,
  noteServerRecovery,
} from "../../core/servers/state.ts";
import { quorumOf } from "../../core/servers/steps.ts";
import { checkVersionsMayJoin } from "../../core/servers/versions.ts";
import { diagnose, type Fault } from "./diagnose.ts";
import { isProtectedByOwner } from "./protection.ts";
import {
  awaitReplacement,
  cancelReplacement,
  isMarkedUnhealthy,
  requestReplacement,
} from "./replace.ts";
import { CONFIRM_SECONDS } from "./restart.ts";

const POLL_SECONDS = 10;
/** How long a fault has to last before the server is replaced. */
const TOLERANCE_SECONDS: Readonly<Record<Fault["verdict"], number>> = {
  "disk-full": CONFIRM_SECONDS,
  retirement: CONFIRM_SECONDS,
  impaired: 300,
  "agent-failed": 300,
  unstable: CONFIRM_SECONDS,
};
/** The breaker's window, and also the pause after a replacement was requested and did not arrive. */
const BREAKER_SECONDS = 6 * 3_600;

/** Has an in-service server replaced if its fault outlasts the tolerance. */
export async function heal(pass: ServerPass, server: Server): Promise<StepResult> {
  const { now } = pass;
  const { unread, ...found } = await diagnose(server, quorumOf(pass), pass.ports);
  const fault = found.fault ?? (unread ? undefined : instabilityOf(pass));
  if (!fault && !unread) return finishAsRecovered(pass);
  const since = noteFault(pass, fault);
  if (isMarkedUnhealthy(pass)) {
    // If an operator or Auto Scaling's own health check marked the instance unhealthy, Drover must not revert that.
    const wasMarkedByDrover = pass.record.progress.replacedAt;
    return wasMarkedByDrover
      ? awaitReplacement(pass)
      : waitOrReport(pass, "Auto Scaling is replacing the server");
  }
  if (!fault) return waitOrReport(pass, `Drover can't diagnose the server: ${unread}`);
  if (secondsBetween(since, now) < TOLERANCE_SECONDS[fault.verdict])
    return again(POLL_SECONDS, `${fault.why}; Drover waits for the server to recover`);
  return replace(pass, server, fault);
}

/**
 * Returns a fault for a flapping server that looks healthy right now. Each replacement request launches an instance. So
 * the first recovery cancels the request, but after a second the server is replaced anyway.
 */
function instabilityOf(pass: ServerPass): Fault | undefined {
  const isRelapse =
    pass.record.progress.replacedAt && recentRecoveries(pass.healing, pass.now).length > 0;
  if (!isRelapse && !recoversTooOften(pass.healing, pass.now)) return undefined;
  return {
    verdict: "unstable",
    why: "the server has failed and recovered repeatedly within a day",
  };
}

async function finishAsRecovered(pass: ServerPass): Promise<StepResult> {
  const { replacedAt } = pass.record.progress;
  if (replacedAt) await cancelReplacement(pass);
  if (replacedAt || pass.healing.condition) noteServerRecovery(pass);
  return finish("recovered", "the server is a healthy voter in Consul, Nomad and Vault");
}

/** @returns the start of the server's current unbroken period of faults. An outage of all servers resets it. */
function noteFault(pass: ServerPass, fault: Fault | undefined): Date {
  const { now } = pass;
  const { since = now, verdict } = pass.healing.condition ?? {};
  if (fault?.verdict === verdict) return since;
  if (fault) pass.saw(`${fault.verdict}: ${fault.why}`);
  noteServerFaults(pass, { condition: fault && { verdict: fault.verdict, since, seenAt: now } });
  return since;
}

async function replace(pass: ServerPass, server: Server, { why }: Fault): Promise<StepResult> {
  const quorum = quorumOf(pass);
  const obstacle =
    (await checkMayReplace(pass, server)) ??
    (await checkNoServerJoining(pass)) ??
    (await checkVersionsMayJoin(quorum, quorum.launches)) ??
    (await checkCircuitBreaker(pass)) ??
    (await takeRepairSlot(pass));
  if (obstacle) return waitOrReport(pass, `${why}; the server is not replaced while ${obstacle}`);
  if (pass.record.progress.replacedAt) return requestReplacement(pass);
  // Stored first, because only the record distinguishes Drover's unhealthy mark from an operator's.
  noteReplacementOrder(pass, pass.now);
  pass.ports.metrics.count(METRICS.healReplaced);
  return again(1, PERSIST_BEFORE_ACTING);
}

/**
 * Unlike a roll, a repair does not wait until the other servers are healthy: two faulty servers would deadlock. A replacement
 * only adds a voter, and the terminate hook holds the faulty server until enough others are healthy.
 */
async function checkMayReplace(pass: ServerPass, server: Server): Promise<string | undefined> {
  const { replacementFailedAt: failedAt } = pass.healing;
  if (await isProtectedByOwner(pass, server))
    return "it is protected from scale-in (remove the protection to have it replaced)";
  if (failedAt && secondsBetween(failedAt, pass.now) < BREAKER_SECONDS) {
    const until = formatTime(addSeconds(failedAt, BREAKER_SECONDS));
    return `replacements are paused until ${until}, since the last attempt failed`;
  }
  return quorumOf(pass).unread;
}

/**
 * A repair waits for joining servers, except for a server that failed to join and stays only because the quorum needs its
 * vote. That server can't leave until the repair is done.
 */
async function checkNoServerJoining(pass: ServerPass): Promise<string | undefined> {
  const quorum = quorumOf(pass);
  for (const { instanceId } of quorum.servers.filter(isLaunching)) {
    const isStuck =
      whyNeeded(quorum, instanceId, "leaves") &&
      (await pass.ports.nodes.get(instanceId).catch(ifUnreadable(undefined)))?.progress.gaveUp;
    if (!isStuck) return `server ${instanceId} is joining`;
  }
  return undefined;
}

/**
 * Allows as many replacements per window as there are servers. If the replacements fail too, the cause lies elsewhere.
 * @returns the reason to wait if the breaker is open.
 */
export async function checkCircuitBreaker(pass: ServerPass): Promise<string | undefined> {
  const { ports, config, instanceId } = pass;
  const limit = { most: quorumOf(pass).wanted, windowSeconds: BREAKER_SECONDS };
  const answer = await ports.breaker.ask("replace", serversGroup(config), instanceId, limit);
  if (answer !== "open") return undefined;
  ports.metrics.count(METRICS.healBreakerOpen);
  return `the circuit breaker is open (${limit.most} replaced within ${BREAKER_SECONDS / 3_600} hours)`;
}

/**
 * Key of the one-slot budget for repairs. It is separate from the slot for leaving servers, whose holder may be waiting for a
 * repair.
 */
const BUDGET_KEY = "servers/repairs";
const SLOT_SECONDS = 3_600;

/** Takes the repair slot. @returns the reason to wait if another server holds the slot. */
async function takeRepairSlot({
  ports,
  instanceId: nodeId,
  now,
}: ServerPass): Promise<string | undefined> {
  const until = addSeconds(now, SLOT_SECONDS);
  const other = await ports.budget.take(BUDGET_KEY, { nodeId }, until, async ([first]) => first);
  return other && `server ${other.nodeId} is being repaired`;
}

/** Lets the repair of another server begin. */
export function endRepair({ ports, instanceId }: ServerPass): Promise<void> {
  return ports.budget.release(BUDGET_KEY, instanceId);
}

/** Waits until the deadline, then ends the flow as `reported`. The next `checkServers` starts the flow again. */
async function waitOrReport(pass: ServerPass, why: string): Promise<StepResult> {
  await endRepair(pass);
  if (!isMarkedUnhealthy(pass)) forgetReplacementOrder(pass);
  if (!pass.pastDeadline) return again(3 * POLL_SECONDS, why);
  pass.ports.metrics.count(METRICS.heldOff);
  return finish("reported", why);
}
