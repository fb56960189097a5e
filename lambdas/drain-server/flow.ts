import type { RaftPeer } from "../../core/cluster/ports/servers.ts";
import { eventsOf } from "../../core/contracts/events/events.ts";
import { isInService, isTerminating } from "../../core/contracts/lifecycle.ts";
import { TITLES } from "../../core/contracts/stored/snapshots.ts";
import { addSeconds, secondsBetween } from "../../core/contracts/util/time.ts";
import { again, type Finish, finish, next } from "../../core/engine/engine.ts";
import { cleanUp, waitUntilTerminated } from "../../core/nodes/clean-up.ts";
import { reportEndedInstance } from "../../core/nodes/ended-instance.ts";
import { completeHooks } from "../../core/nodes/hooks.ts";
import type { Flow, Pass, StepResult } from "../../core/nodes/pass.ts";
import type { Outcome } from "../../core/nodes/record.ts";
import { noteSlot } from "../../core/nodes/state.ts";
import {
  healthyServers,
  isAbandoned,
  peerOf,
  type Quorum,
  type Raft,
  type Server,
} from "../../core/servers/quorum.ts";
import type { ServerStep } from "../../core/servers/state.ts";
import { noteTransfer, ServerPass } from "../../core/servers/state.ts";
import {
  actOrJournalFailure,
  leaveRaft,
  quorumOf,
  readServers,
  removeDeadPeer,
  unconfirmed,
  updateDnsRecords,
  wait,
  whileServerWaits,
} from "../../core/servers/steps.ts";
import { checkVaultFailoverVersion, olderVoters } from "../../core/servers/versions.ts";
import { checkServers } from "./check.ts";
import { replaceFailedHost } from "./failed-host.ts";
import { endRepair, heal } from "./heal.ts";
import { replaceOnRequest } from "./replace.ts";
import { restartFailingAgents } from "./restart.ts";

const releaseSlotStep: ServerStep = { name: "let the next one go", run: releaseSlot };

/** Repairs a server, or lets it terminate once the quorum no longer needs it, and then cleans up after it. */
export const drainServer: Flow<ServerPass> = {
  name: "drain-server",
  startedBy: eventsOf("drain-server"),
  passClass: ServerPass,
  steps: () => [
    readServers,
    { name: "remove the dead peer", run: removeDeadPeer },
    updateDnsRecords,
    reportEndedInstance,
    whileHeld("restart failing agents", restartFailingAgents),
    whileHeld("replace a failed host", replaceFailedHost),
    { name: "is it leaving", run: checkInstance },
    whileHeld("wait for its turn", waitForTurn),
    whileHeld("transfer leadership", transferLeadership),
    whileHeld("leave raft", leaveRaft),
    completeHooks,
    { name: "wait until it is out of raft", run: waitUntilRemoved },
    releaseSlotStep,
    cleanUp(waitUntilTerminated, endingOf),
  ],
  whileWaiting: whileServerWaits,
  atEnd: [releaseSlotStep, { ...releaseSlotStep, run: (pass) => endRepair(pass).then(() => next) }],
  onSchedule: checkServers,
};

function endingOf({ record }: Pass): Finish<Outcome> {
  const savedAs = record.progress.heal?.hostFailure?.savedAs?.join(", ");
  if (savedAs) {
    const why = `the only server's host has failed, and the cluster returns to its last snapshots; later changes are only in EBS snapshot ${savedAs}`;
    return finish("instance-gone", why);
  }
  return record.progress.retiredAt
    ? finish("drained", "the server has left Consul, Nomad and Vault")
    : finish("instance-gone", "the server was terminated without a graceful leave");
}

/** Skips the step if the server is gone, released from its hook or abandoned, or if the group is scaled to zero. */
function whileHeld(name: string, run: ServerStep["run"]): ServerStep {
  return {
    name,
    async run(pass) {
      const isSkipped = pass.instanceEnds || pass.hookCompleted || isAbandoned(pass.record);
      return isSkipped || quorumOf(pass).wanted === 0 ? next : run(pass);
    },
  };
}

/** An in-service server passes this step only once Auto Scaling terminates it, for a roll or a repair. */
async function checkInstance(pass: ServerPass): Promise<StepResult> {
  const isRepair = pass.record.intents.some(({ reason }) =>
    ["unhealthy", "health"].includes(reason),
  );
  if (pass.instanceEnds || pass.lifecycle?.stage === "terminating") {
    if (isRepair) await endRepair(pass);
    return next;
  }
  if (pass.request) return replaceOnRequest(pass);
  const server = quorumOf(pass).servers.find(({ instanceId }) => instanceId === pass.instanceId);
  const isRunning = server?.address && isInService(server) && pass.openHooks.length === 0;
  return isRepair && isRunning ? heal(pass, server) : unconfirmed(pass, "cancelled");
}

/** Key of the one-slot disruption budget for leaving servers. No node pool can have this name. */
const BUDGET_KEY = "servers";
/** The maximum time for which a lifecycle hook can hold an instance. */
const SLOT_SECONDS = 48 * 3_600;
/** Time for cached DNS records of the servers to expire, and for Nomad clients to learn of the replacement. */
const SETTLE_SECONDS = 30;

/** Waits until enough other servers are healthy, and no other server is leaving. */
async function waitForTurn(pass: ServerPass): Promise<StepResult> {
  const { instanceId: nodeId, now } = pass;
  const { slot, retiredAt } = pass.record.progress;
  if (retiredAt) return next;
  const quorum = quorumOf(pass);
  const { wanted, unread } = quorum;
  if (unread) return wait(pass, `the server can't leave yet: ${unread}`);
  const { length } = healthyServers(quorum).filter(({ instanceId }) => instanceId !== nodeId);
  const why =
    length < wanted
      ? `the server can't leave until ${wanted} other servers are healthy (now ${length})`
      : checkVaultFailoverVersion(quorum, nodeId);
  if (why) {
    // An unhealthy server, or a server with an older version, may be waiting for the slot.
    await releaseSlot(pass);
    return wait(pass, why);
  }
  const until = addSeconds(now, SLOT_SECONDS);
  const other = await pass.ports.budget.take(
    BUDGET_KEY,
    { nodeId },
    until,
    async ([first]) => first,
  );
  if (other) return wait(pass, `server ${other.nodeId} leaves first`);
  const takenAt = slot?.takenAt ?? now;
  noteSlot(pass, BUDGET_KEY, takenAt);
  const left = SETTLE_SECONDS - secondsBetween(takenAt, now);
  return left > 0 ? again(left, "clients get time to switch to the other servers") : next;
}

/** Releases the slot even if the record shows none: a pass may have crashed right after taking the slot. */
async function releaseSlot(pass: ServerPass): Promise<StepResult> {
  await pass.ports.budget.release(BUDGET_KEY, pass.instanceId);
  return next;
}

/** After this time a leader leaves anyway, and the others hold an election. */
const TRANSFER_SECONDS = 20;

async function transferLeadership(pass: ServerPass): Promise<StepResult> {
  const { instanceId, now } = pass;
  const { retiredAt, transferAt = now } = pass.record.progress;
  const quorum = quorumOf(pass);
  const led = quorum.rafts.filter((raft) => peerOf(raft, instanceId)?.leader);
  const isLate = secondsBetween(transferAt, now) >= TRANSFER_SECONDS;
  if (retiredAt || isLate || led.length === 0) return next;
  noteTransfer(pass, transferAt);
  const transfers = led.map(async (raft) => {
    const peer = nextLeader(quorum, raft);
    const description = `transferred the leadership of ${TITLES[raft.product]}`;
    return (
      peer && actOrJournalFailure(pass, description, () => raft.agent.transferLeadership(peer))
    );
  });
  if ((await Promise.all(transfers)).every((result) => result === "unsupported")) return next;
  return wait(pass, "another server has to become the leader");
}

/**
 * Picks a healthy follower. Prefers, in this order: a version no older than the leader's, a server that is not terminating,
 * and Vault's active server, which a roll replaces last.
 */
function nextLeader(quorum: Quorum, raft: Raft): RaftPeer | undefined {
  const older = olderVoters(raft);
  const vault = quorum.rafts.find(({ product }) => product === "vault");
  const isOlder = ({ instanceId }: Server): number => Number(older.includes(instanceId));
  const isStandby = ({ instanceId }: Server): number =>
    Number(!(vault && peerOf(vault, instanceId)?.leader));
  return healthyServers(quorum)
    .sort(
      (a, b) =>
        isOlder(a) - isOlder(b) ||
        Number(isTerminating(a)) - Number(isTerminating(b)) ||
        isStandby(a) - isStandby(b),
    )
    .flatMap(({ instanceId }) => peerOf(raft, instanceId) ?? [])
    .find(({ leader }) => !leader);
}

/** After this time the flow stops waiting. `checkServers` finds the remaining peer once there is a leader again. */
const REMOVE_SECONDS = 900;

async function waitUntilRemoved(pass: ServerPass): Promise<StepResult> {
  const { instanceId, now, waitingSince = now } = pass;
  if (!pass.instanceEnds) return again(2, "EC2 has not terminated the instance yet");
  const { rafts, unread, wanted } = quorumOf(pass);
  const raft = rafts.find((each) => peerOf(each, instanceId));
  const why = raft ? `${TITLES[raft.product]} still lists the server as a raft peer` : unread;
  const waited = secondsBetween(waitingSince, now);
  if (!why || wanted === 0 || pass.record.progress.goneAt || waited > REMOVE_SECONDS) return next;
  return again(waited < 60 ? 2 : 15, why);
}
