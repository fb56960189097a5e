import type { RaftPeer } from "../cluster/ports/servers.ts";
import { serversGroup, serversName } from "../contracts/config/cluster.ts";
import { isTerminating, lifecycleOf } from "../contracts/lifecycle.ts";
import { METRICS } from "../contracts/names.ts";
import { type Product, TITLES } from "../contracts/stored/snapshots.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { again, finish, next } from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import { heartbeatHooks } from "../nodes/hooks.ts";
import type { StepResult } from "../nodes/pass.ts";
import type { Outcome } from "../nodes/record.ts";
import { noteLifecycle } from "../nodes/state.ts";
import {
  blockingVaultPeers,
  dnsRecordChanges,
  isGone,
  peerOf,
  type Quorum,
  readQuorum,
  whyNeeded,
} from "./quorum.ts";
import type { ServerPass, ServerStep } from "./state.ts";
import { noteRetirement } from "./state.ts";

/** Requeues the step with a backoff: 5 s at first, growing to 30 s after five minutes of waiting. */
export function wait({ waitingSince, now }: ServerPass, why: string, detail?: string): StepResult {
  const waited = secondsBetween(waitingSince ?? now, now);
  return again(Math.min(30, Math.max(5, waited / 10)), why, detail);
}

/** The first step of join-server and drain-server. In every mode but `act`, the flows only hold the server at its hook. */
export const readServers: ServerStep = {
  name: "read the servers",
  async run(pass) {
    const { ports, config, instanceId } = pass;
    const [quorum, instance] = await Promise.all([
      readQuorum(ports, config),
      ports.compute.instance(instanceId),
    ]);
    const member = quorum.members.find((each) => each.instanceId === instanceId);
    const group = serversGroup(config);
    if (!member && instance?.group && instance.group !== group) {
      return finish("not-ours", `the instance is not in group ${group}`);
    }
    pass.quorum = quorum;
    pass.lifecycle = lifecycleOf(member?.lifecycleState);
    // Recorded now, because Auto Scaling does not say whether a terminating server was ever in service.
    if (member && !isTerminating(member)) {
      noteLifecycle(pass, member.lifecycleState);
    }
    pass.instanceEnds = isGone(instance, member);
    if (pass.mode === "act" || pass.isDryRun) return next;
    return again(30, `the mode of group ${group} is ${pass.mode}`);
  },
};

/** What `readServers` has read in this pass. */
export function quorumOf({ quorum }: ServerPass): Quorum {
  if (!quorum) throw new Error("the servers have not been read in this pass");
  return quorum;
}

/**
 * Removes the raft peers of a terminated instance. That is always safe, because the server never votes again. A failure in
 * one product does not block the others.
 */
export async function removeDeadPeer(pass: ServerPass): Promise<StepResult> {
  if (!pass.instanceEnds) return next;
  const removals = quorumOf(pass).rafts.map(async (raft) => {
    const peer = peerOf(raft, pass.instanceId);
    if (!peer) return;
    const description = `removed its raft peer from ${TITLES[raft.product]}`;
    await actOrJournalFailure(pass, description, () => raft.agent.removePeer(peer));
  });
  await Promise.all(removals);
  return next;
}

/** Like `pass.act`, but only journals a `PortError`: the next pass sees that the action had no effect. */
export function actOrJournalFailure<Answer>(
  pass: ServerPass,
  text: string,
  action: () => Promise<"done" | Answer>,
) {
  return pass.act(text, action).catch((error: unknown) => {
    if (!(error instanceof PortError)) throw error;
    pass.saw(error.message);
    return "failed" as const;
  });
}

/** Updates the servers' DNS records. A failure does not block the flow, because `checkServers` also updates them every minute. */
export const updateDnsRecords: ServerStep = {
  name: "update the servers' name",
  isOptional: true,
  async run(pass) {
    const host = serversName(pass.config.name);
    for (const { id, isAdded, make } of await dnsRecordChanges(
      quorumOf(pass),
      pass.ports.servers.name,
    )) {
      // Other servers' records are added first, so that the name always resolves.
      if (id !== pass.instanceId && isAdded && pass.mode === "act") await make();
      if (id !== pass.instanceId) continue;
      const description = isAdded
        ? `added the server to DNS name ${host}`
        : `removed the server from DNS name ${host}`;
      await pass.act(description, () => make().then(() => "done"));
    }
    return next;
  },
};

/** An event can arrive before AWS shows what it announces. */
const CONFIRM_SECONDS = 60;

/** Ends a flow whose event AWS does not confirm. If the instance later waits at the same hook, a new flow starts. */
export function unconfirmed(pass: ServerPass, outcome: Outcome): StepResult {
  const why = `the instance is ${pass.lifecycle?.name}`;
  if (pass.secondsSinceMessage < CONFIRM_SECONDS) {
    return again(2, `AWS does not confirm the event yet: ${why}`);
  }
  for (const hook of pass.openHooks) {
    pass.hook(hook, { over: { at: pass.now, by: "somebody-else" } });
  }
  return finish(outcome, why);
}

/** Systems Manager has a minute to deliver the command, and the agents need some seconds. */
const RETIRE_SECONDS = 90;
/** If there is still no quorum after this time, the election needs the stopped agents, so Drover starts them again. */
const START_AGAIN_SECONDS = 20;
/** The agents that have to leave raft themselves, in the order in which they are stopped. */
const LEAVING = ["nomad", "consul"] as const;

/**
 * Takes a running server out of raft, and continues only once its termination can't break a quorum. Consul and Nomad re-add a
 * removed peer, so their agents have to leave by themselves. If the agents do not leave, the server may still terminate,
 * provided that the other servers are a majority. With two voters, that is never the case.
 */
export async function leaveRaft(pass: ServerPass): Promise<StepResult> {
  const { instanceId, now } = pass;
  const quorum = quorumOf(pass);
  const { retiredAt } = pass.record.progress;
  const isLate = retiredAt && secondsBetween(retiredAt, now) >= RETIRE_SECONDS;
  const server = quorum.servers.find((each) => each.instanceId === instanceId);
  const stopped = LEAVING.filter((product) => server?.agents[product] === "silent");
  const needed = whyNeeded(quorum, instanceId, "leaves");
  if (needed) {
    if (retiredAt && secondsBetween(retiredAt, now) >= START_AGAIN_SECONDS)
      await startStoppedAgents(pass, stopped);
    const [peer] = blockingVaultPeers(quorum, instanceId);
    if (peer) await removeBlockingPeer(pass, peer);
    return {
      ...wait(pass, `the server can't leave yet: ${needed}`),
      ...(peer && { code: FAILED_PEER }),
    };
  }
  const rafts = quorum.rafts.filter((raft) => peerOf(raft, instanceId));
  if (rafts.length === 0 && retiredAt && stopped.length === LEAVING.length) return next;
  await removeFromVault(pass);
  if (isLate && !whyNeeded(quorum, instanceId, "dies")) {
    pass.saw(
      "the server's agents have not left raft, but the other servers keep the quorum without them",
    );
    return next;
  }
  if (!retiredAt || isLate)
    await sendAgentCommand(
      pass,
      "stop",
      LEAVING,
      "told the server's agents to leave raft and stop",
    );
  return wait(pass, "the server's agents have not left raft yet");
}

/** Vault never adds a removed peer again. */
async function removeFromVault(pass: ServerPass): Promise<void> {
  const vault = quorumOf(pass).rafts.find(({ product }) => product === "vault");
  const peer = vault && peerOf(vault, pass.instanceId);
  if (peer) await pass.act("removed its raft peer from Vault", () => vault.agent.removePeer(peer));
}

/** Within this time a failed Vault is restarted, which may restore its vote. */
const RECOVERY_SECONDS = 300;
const FAILED_PEER = "failed-vault-peer";

/**
 * Breaks a deadlock: a failed server waits for its replacement, and a broken replacement can't leave while the failed server
 * counts as a voter.
 */
async function removeBlockingPeer(pass: ServerPass, peer: RaftPeer): Promise<void> {
  const vault = quorumOf(pass).rafts.find(({ product }) => product === "vault");
  if (!vault || pass.secondsWaitedFor(FAILED_PEER) < RECOVERY_SECONDS) return;
  const text = `removed the failed raft peer of terminating server ${peer.name} from Vault`;
  await actOrJournalFailure(pass, text, () => vault.agent.removePeer(peer));
}

/** Starts stopped agents again. An agent that stopped during an election could not leave raft, and its vote may be needed. */
async function startStoppedAgents(pass: ServerPass, stopped: readonly Product[]): Promise<void> {
  const { servers } = quorumOf(pass);
  const missed = stopped.filter((each) => servers.every(({ agents }) => agents[each] !== "works"));
  if (missed.length === 0) return;
  await sendAgentCommand(pass, "start", missed, `told ${missed.join(" and ")} to start again`);
}

async function sendAgentCommand(
  pass: ServerPass,
  action: "stop" | "start",
  agents: readonly Product[],
  description: string,
): Promise<void> {
  noteRetirement(pass);
  const sent = await pass.act(description, () =>
    pass.ports.servers.command(pass.instanceId, action, agents),
  );
  if (sent === "unreachable") pass.saw("Systems Manager can't reach the instance");
}

/** Alarm threshold, well above the time that a server normally needs to join or to leave. */
const HELD_UP_SECONDS = 1_800;

/** Holds the server at its hook, and raises an alarm if the wait is long. Unlike a client, a server has no release deadline. */
export const whileServerWaits: readonly ServerStep[] = [
  heartbeatHooks,
  {
    name: "report a long wait",
    async run({ openHooks, ports, now }) {
      const isLong = openHooks.some(({ since }) => secondsBetween(since, now) > HELD_UP_SECONDS);
      if (isLong) ports.metrics.count(METRICS.serverHeldUp);
      return again(30, "the alarm needs a value every minute");
    },
  },
];
