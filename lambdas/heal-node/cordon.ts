import { orUnread } from "../../core/cluster/failed-calls.ts";
import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import type { TaskOutcome } from "../../core/cluster/ports/tasks.ts";
import { locationIn, readRoster } from "../../core/cluster/read-roster.ts";
import type { NomadNodeId } from "../../core/contracts/ids.ts";
import { again, next } from "../../core/engine/engine.ts";
import { outage } from "../../core/health/outage.ts";
import { isNotStarted } from "../../core/health/probe.ts";
import {
  claimCordon,
  claimOf,
  confirmClaim,
  cordonNode,
  dropClaim,
  ownsCordon,
  uncordon,
} from "../../core/nodes/cordons.ts";
import { readCurrentNode } from "../../core/nodes/node.ts";
import { PERSIST_BEFORE_ACTING } from "../../core/nodes/pass.ts";
import { cordonBeforePurge } from "../../core/nodes/purge.ts";
import { awaitsPurge } from "./fail-over.ts";
import type { HealPass, HealStep } from "./state.ts";
import { dropTaskVerdict } from "./state.ts";

/**
 * Cordons a node that Nomad considers healthy although its tasks fail. Nomad then places the tasks elsewhere, or the pool
 * grows for them. If an operator makes the node eligible again, Drover does not cordon it again.
 * Also cordons a dead node whose purge is planned.
 */
export const cordon: HealStep = {
  name: "cordon",
  async run(pass) {
    const { node, policies } = pass;
    if (!node || !policies.heal.enabled) return next;
    const claim = claimOf(pass);
    if (!node.eligible) {
      if (claim === "open") confirmClaim(pass, node);
      return next;
    }
    if (claim === "confirmed") return next;
    const isDue = awaitsPurge(pass) || (pass.verdict.cordons && (await mayCordon(pass, node)));
    if (!isDue) {
      // An open claim records that Drover is about to cordon the node. If it stayed, an operator's later cordon would
      // count as Drover's.
      if (claim === "open") dropClaim(pass);
      return next;
    }
    if (pass.mode === "act" && claim === "none") {
      claimCordon(pass);
      return again(0, PERSIST_BEFORE_ACTING);
    }
    // A failed fail-over must not hold up the node's replacement.
    if (awaitsPurge(pass)) return (await orUnread(pass, cordonBeforePurge(pass, node))) ?? next;
    const done = await cordonNode(
      pass,
      node.id,
      "cordoned the node, so that no more tasks fail on it",
      pass.asRepair(`cordoned the node (${pass.verdict.name})`),
    );
    return done === "done" ? again(1, "Nomad does not show the cordon yet") : next;
  },
};

/** For how long Nomad's node list may lack a cordon that another pass is setting. */
const UNLISTED_SECONDS = 30;

/**
 * Allows cordons on at most half of the nodes. If tasks seem to fail on most nodes, the nodes are not the cause, and
 * the pool needs their capacity. A node that runs nothing and can start nothing has no capacity to lose.
 */
async function mayCordon(pass: HealPass, { id, nodePool }: NomadNode): Promise<boolean> {
  if (pass.verdict.cordons === "all") return true;
  const [obstacle, whole] = await Promise.all([outage(pass), readRoster(pass, nodePool, false)]);
  const { nodes, isInTransition } = locationIn(whole, nodePool, pass).roster;
  const staying = nodes.filter((each) => !isInTransition(each));
  const maxCordons =
    Math.ceil(staying.length / 2) - staying.filter(({ eligible }) => !eligible).length;
  const { group, nodeId } = pass.record;
  if (obstacle || !group) return false;
  if (maxCordons <= 0) return startsNothing(pass, id);
  if (pass.mode !== "act") return true;
  const limit = { most: maxCordons, windowSeconds: UNLISTED_SECONDS };
  return (await pass.ports.breaker.ask("cordon", group, nodeId, limit)) !== "open";
}

/** Each further failed start on such a node doubles Nomad's delay before the next attempt, up to an hour. */
async function startsNothing({ healing, ports }: HealPass, id: NomadNodeId): Promise<boolean> {
  if (!healing.tasks?.isProbed) return false;
  const placed = (await ports.nomad.outcomesOn([id])).filter(({ jobType }) => jobType !== "system");
  const isRunning = ({ state, startedAt }: TaskOutcome): boolean =>
    state === "live" && startedAt !== undefined;
  return placed.some(isNotStarted) && !placed.some(isRunning);
}

/** Wraps a step so that healing's cordon is lifted when the operation ends, unless a replacing drain takes the cordon over. */
export function liftingCordon(step: HealStep): HealStep {
  return {
    ...step,
    async run(pass) {
      const result = await step.run(pass);
      if (result.kind !== "finish" || result.outcome === "to-be-replaced") return result;
      const mayBeCordoned = claimOf(pass) !== "none" && !pass.instanceEnds;
      await liftCordon(pass, mayBeCordoned ? await readCurrentNode(pass) : undefined);
      // An eligible node gets new tasks, which show whether it works.
      dropTaskVerdict(pass);
      return result;
    },
  };
}

/** Lifts healing's own cordon, if the node has one, and drops the claim. */
export async function liftCordon(pass: HealPass, node: NomadNode | undefined): Promise<void> {
  if (node && ownsCordon(pass, node)) await uncordon(pass, node, "choice");
  dropClaim(pass);
}
