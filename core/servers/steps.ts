import type { RaftPeer } from "../cluster/ports/servers.ts";
import { serversGroup, serversName } from "../contracts/config/cluster.ts";
import { isTerminating, lifecycleOf } from "../contracts/lifecycle.ts";
import { METRICS } from "../contracts/names.ts";
import { type Product, TITLES } from "../contracts/stored/snapshots.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { again, finish, next } from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import { heartbeatHooks } from "../nodes/node.ts";
import type { StepResult } from "../nodes/pass.ts";
import type { Outcome } from "../nodes/record.ts";
import { noteLifecycle } from "../nodes/state.ts";
import {
  blockingVaultPeers,
  isGone,
  nameChanges,
  peerOf,
  type Quorum,
  readQuorum,
  whyNeeded,
} from "./quorum.ts";
import type { ServerPass, ServerStep } from "./state.ts";
import { noteRetirement } from "./state.ts";

/** Looks at the servers again: after 5 s at first, and after 30 s when the step has waited for five minutes. */
export function wait({ waitingSince, now }: ServerPass, why: string, detail?: string): StepResult {
  const waited = secondsBetween(waitingSince ?? now, now);
  return again(Math.min(30, Math.max(5, waited / 10)), why, detail);
}

/** The first step of join-server and drain-server. In every mode but `act` they only hold the server at its hook. */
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
    // Auto Scaling does not say later whether a terminating server has been in service.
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

/** Removing the peers of an instance that is gone is always safe: the server never votes again. A failure in one product does not hold up the others. */
export async function removeDeadPeer(pass: ServerPass): Promise<StepResult> {
  if (!pass.instanceEnds) return next;
  const removals = quorumOf(pass).rafts.map(async (raft) => {
    const peer = peerOf(raft, pass.instanceId);
    if (!peer) return;
    const deed = `removed its raft peer from ${TITLES[raft.product]}`;
    await tryTo(pass, deed, () => raft.agent.removePeer(peer));
  });
  await Promise.all(removals);
  return next;
}

/** Like `pass.act`, but a failure only goes into the journal: the next pass sees that the result is missing. */
export function tryTo<Answer>(
  pass: ServerPass,
  text: string,
  deed: () => Promise<"done" | Answer>,
) {
  return pass.act(text, deed).catch((error: unknown) => {
    if (!(error instanceof PortError)) throw error;
    pass.saw(error.message);
    return "failed" as const;
  });
}

/** A failure does not hold the flow up: drain-server updates the name every minute, too. */
export const keepName: ServerStep = {
  name: "update the servers' name",
  isOptional: true,
  async run(pass) {
    const host = serversName(pass.config.name);
    for (const { id, isAdded, make } of await nameChanges(
      quorumOf(pass),
      pass.ports.servers.name,
    )) {
      // Others are added first, so that the name is never empty.
      if (id !== pass.instanceId && isAdded && pass.mode === "act") await make();
      if (id !== pass.instanceId) continue;
      const deed = isAdded ? `added it to ${host}` : `removed it from ${host}`;
      await pass.act(deed, () => make().then(() => "done"));
    }
    return next;
  },
};

/** An event can arrive before AWS shows what it announces. */
const CONFIRM_SECONDS = 60;

/** Ends work whose reason AWS does not confirm. A later wait at the same hook starts new work. */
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
/** An election that has not ended after this time needs the agents that have stopped. */
const CALL_BACK_SECONDS = 20;
/** The agents that leave by themselves, in this order. */
const LEAVING = ["nomad", "consul"] as const;

/**
 * Takes a running server out of raft, and continues only when its end can't cost a quorum. Consul and Nomad would add
 * a removed peer again, so their agents have to leave by themselves. If they do not, the server may still end as long
 * as the others are a majority. Of two voters, neither may.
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
    if (retiredAt && secondsBetween(retiredAt, now) >= CALL_BACK_SECONDS)
      await callBack(pass, stopped);
    const [peer] = blockingVaultPeers(quorum, instanceId);
    if (peer) await removeBlockingPeer(pass, peer);
    return {
      ...wait(pass, `the server has to stay: ${needed}`),
      ...(peer && { code: FAILED_PEER }),
    };
  }
  const rafts = quorum.rafts.filter((raft) => peerOf(raft, instanceId));
  if (rafts.length === 0 && retiredAt && stopped.length === LEAVING.length) return next;
  await removeFromVault(pass);
  if (isLate && !whyNeeded(quorum, instanceId, "dies")) {
    pass.saw("its agents have not left, but the other servers are a majority without it");
    return next;
  }
  if (!retiredAt || isLate)
    await command(pass, "stop", LEAVING, "told its agents to leave and stop");
  return wait(pass, "its agents have not left raft yet");
}

/** Vault never adds a removed peer again. */
async function removeFromVault(pass: ServerPass): Promise<void> {
  const vault = quorumOf(pass).rafts.find(({ product }) => product === "vault");
  const peer = vault && peerOf(vault, pass.instanceId);
  if (peer) await pass.act("removed its raft peer from Vault", () => vault.agent.removePeer(peer));
}

/** A failed Vault gets a restart within this time, which may bring its vote back. */
const RECOVERY_SECONDS = 300;
const FAILED_PEER = "failed-vault-peer";

/** Ends a deadlock: a failed server waits for a replacement, and a broken replacement can't leave while that server counts. */
async function removeBlockingPeer(pass: ServerPass, peer: RaftPeer): Promise<void> {
  const vault = quorumOf(pass).rafts.find(({ product }) => product === "vault");
  if (!vault || pass.secondsWaitedFor(FAILED_PEER) < RECOVERY_SECONDS) return;
  const text = `removed the failed raft peer of terminating server ${peer.name} from Vault`;
  await tryTo(pass, text, () => vault.agent.removePeer(peer));
}

/** An agent that stopped during an election could not leave, and the others may need its vote. */
async function callBack(pass: ServerPass, stopped: readonly Product[]): Promise<void> {
  const { servers } = quorumOf(pass);
  const missed = stopped.filter((each) => servers.every(({ agents }) => agents[each] !== "works"));
  if (missed.length === 0) return;
  await command(pass, "start", missed, `told ${missed.join(" and ")} to start again`);
}

async function command(
  pass: ServerPass,
  action: "stop" | "start",
  agents: readonly Product[],
  deed: string,
): Promise<void> {
  noteRetirement(pass);
  const sent = await pass.act(deed, () =>
    pass.ports.servers.command(pass.instanceId, action, agents),
  );
  if (sent === "unreachable") pass.saw("Systems Manager can't reach the instance");
}

/** No server needs so long to join or to leave. */
const HELD_UP_SECONDS = 1_800;

/** Holds the server at its hook, and raises an alarm when that lasts. Unlike a client, it is not released at a deadline. */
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
