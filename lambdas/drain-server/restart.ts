import { METRICS } from "../../core/contracts/names.ts";
import type { Product } from "../../core/contracts/stored/snapshots.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { next } from "../../core/engine/engine.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import type { ServerPass } from "../../core/servers/state.ts";
import { noteServerFaults } from "../../core/servers/state.ts";
import { actOrJournalFailure, quorumOf } from "../../core/servers/steps.ts";
import { restartableAgents } from "./diagnose.ts";

/** How long a fault has to last before anything is done. An election or a restart by systemd takes less. */
export const CONFIRM_SECONDS = 60;
/** The backoff doubles, so that an agent with a long raft log gets the time to replay it. */
const BACKOFF_SECONDS = 420;
const MAX_BACKOFF_SECONDS = 3_600;
/** A restart that is overdue by more than this belongs to an earlier fault, and is dropped. */
const STALE_SECONDS = 120;

/**
 * Restarts a server's failing agents, even while the server waits for a roll, a repair or its turn to leave, because all
 * three need a working Vault to finish. Only agents that no quorum depends on are restarted, so a restart takes no slot
 * and can be repeated.
 */
export async function restartFailingAgents(pass: ServerPass): Promise<StepResult> {
  const { now, ports, instanceId } = pass;
  const quorum = quorumOf(pass);
  const server = quorum.servers.find((each) => each.instanceId === instanceId);
  if (!server?.address || !server.hasData || pass.record.progress.retiredAt) return next;
  const known = (pass.healing.failingAgents ?? []).filter(
    ({ dueAt }) => addSeconds(dueAt, STALE_SECONDS) > now,
  );
  const failing = (await restartableAgents(server, quorum, ports)).map(
    (product) =>
      known.find((each) => each.product === product) ?? {
        product,
        restarts: 0,
        dueAt: addSeconds(now, CONFIRM_SECONDS),
      },
  );
  if (known.length + failing.length === 0) return next;
  const due = failing.filter(({ dueAt }) => dueAt <= now).map(({ product }) => product);
  const restarted = due.length > 0 && (await restart(pass, due)) ? due : [];
  // An agent that fails again soon after a restart keeps its backoff.
  const backingOff = known.filter(
    (each) => !failing.includes(each) && each.restarts > 0 && each.dueAt > now,
  );
  noteServerFaults(pass, {
    failingAgents: [...failing, ...backingOff].map((agent) => {
      if (!restarted.includes(agent.product)) return agent;
      const backoff = Math.min(BACKOFF_SECONDS * 2 ** agent.restarts, MAX_BACKOFF_SECONDS);
      return { ...agent, restarts: agent.restarts + 1, dueAt: addSeconds(now, backoff) };
    }),
  });
  return next;
}

/** @returns false if the call to Systems Manager has failed. */
async function restart(pass: ServerPass, agents: readonly Product[]): Promise<boolean> {
  const { ports, instanceId } = pass;
  const text = `ordered a restart of ${agents.join(", ")} through Systems Manager`;
  const result = await actOrJournalFailure(pass, text, () =>
    ports.servers.command(instanceId, "restart", agents),
  );
  if (result === "failed") return false;
  if (result === "done") ports.metrics.count(METRICS.restarted);
  if (result === "unreachable") pass.saw("Systems Manager can't reach the instance");
  return true;
}
