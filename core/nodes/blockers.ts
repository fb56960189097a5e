import { acceptedDowntime, groupName, jobName } from "../cluster/job-names.ts";
import { isLive, isSameGroup, refOf } from "../cluster/services.ts";
import { needsChange } from "../contracts/stored/run-item.ts";
import { CODES } from "../contracts/stored/table.ts";
import { listed } from "../contracts/util/text.ts";
import { type BlockingGroup, downNodeWarning, replacementAdvice } from "../data/advice.ts";
import { localDataOf } from "../data/task-group.ts";
import { KEPT_DOWNTIME } from "../disruption/kept-volumes.ts";
import {
  describeBlocker,
  type NamedMove,
  plannedMove,
  type Snapshot,
} from "../disruption/moves.ts";
import type { Obstacle } from "../disruption/obstacles.ts";
import type { Blocked } from "../disruption/strategy.ts";
import { isAccepted } from "./harm.ts";
import type { Pass } from "./pass.ts";
import { noteCheckFindings } from "./state.ts";

/** Keeps the record small. */
const MAX_BLOCKERS = 50;

type BlockedMove = NamedMove & Blocked;

/** What decides the advice about a node's blockers. */
type Situation = Pick<Snapshot, "isFailing" | "services">;

/** Stores the blockers among the moves in the record. @returns them as one obstacle, with the request that would lift them. */
export function noteBlockers(
  pass: Pass,
  moves: readonly NamedMove[],
  situation: Situation,
): Obstacle | undefined {
  if (pass.isDryRun) noteMoves(pass, moves);
  const blocked = moves.filter((move) => move.how === "blocked");
  // For a failing node, the advice is a request for this once. A rule would give up the data of all nodes.
  const sentences = blocked.map((move) =>
    describeBlocker(
      situation.isFailing && move.blocker === "local-data" ? { ...move, isByPolicy: false } : move,
    ),
  );
  const advice = adviceFor(pass, blocked, situation);
  const stored = sentences.map((text, index) =>
    advice && index === 0 ? `${text} (${advice})` : text,
  );
  const blockers = blocked.slice(0, MAX_BLOCKERS).map((move, index) => ({
    ...refOf(move.group),
    blocker: move.blocker,
    why: stored[index] ?? "",
    ...(needsChange(move) && { isLasting: true }),
    ...(move.blocker === "no-capacity" && { needsZone: move.needsZone ?? false }),
  }));
  noteCheckFindings(pass, { blockers: blockers.length > 0 ? blockers : undefined });
  if (blockers.length === 0) return undefined;
  return { why: listed(sentences, "; ") + (advice ? `. ${advice}` : ""), code: CODES.blockedByJob };
}

/** Stores that these task groups keep a down node, and says how to give them up. */
export function blockDownNode(pass: Pass, groups: readonly BlockingGroup[]): Obstacle {
  noteBlockers(pass, groups.map(blockerOfDownNode), { isFailing: true, services: [] });
  return { why: downNodeWarning(pass.nodeId, groups), code: CODES.blockedByJob };
}

export function blockerOfDownNode(blocking: BlockingGroup): NamedMove {
  const group = { ...blocking, name: blocking.group };
  const cause = listed(blocking.localData);
  return cause
    ? { group, how: "blocked", blocker: "local-data", cause, isByPolicy: true }
    : { group, how: "blocked", blocker: "majority" };
}

/** The request that would lift all lasting blockers. Undefined where their own sentences name the remedy. */
function adviceFor(
  pass: Pass,
  blocked: readonly BlockedMove[],
  { isFailing, services }: Situation,
): string | undefined {
  const namesOf = (moves: readonly Pick<NamedMove, "group">[]): string[] =>
    moves.map(({ group }) => jobName(group));
  // Accepted downtime leaves only the blockers that protect data.
  const isDespiteRequest = ({ group }: NamedMove): boolean => isAccepted(pass, group);
  const withData = blocked.filter(
    (move) => move.blocker === "local-data" || isDespiteRequest(move),
  );
  const hasLostMajority = blocked.some(({ blocker }) => blocker === "majority");
  if (!hasLostMajority && !withData.some((move) => isFailing || isDespiteRequest(move)))
    return undefined;
  // At first, a store that would lose its majority is only `degraded`.
  const stores = blocked.filter(
    (move) =>
      move.blocker === "majority" ||
      services.some((each) => each.losesMajority && each.group === move.group),
  );
  // Healing would give up waiting for the other jobs, but a request does not.
  const isInTheWay = (move: BlockedMove): boolean =>
    needsChange(move) || (isFailing && move.blocker !== "dependency");
  const policy = pass.policies.disruption;
  // A request knows no exception for sticky disks.
  const writers = services.filter(
    ({ group, own }) => own[0]?.jobType === "service" && localDataOf(group, policy).length > 0,
  );
  // The new request takes the place of the earlier ones.
  const { intents } = pass.record;
  const acceptance = {
    acceptDataLoss: [
      ...intents.flatMap((each) => each.acceptDataLoss ?? []),
      ...namesOf([...withData, ...writers]),
    ],
    acceptDowntime: [
      ...intents.flatMap(acceptedDowntime),
      ...namesOf([...stores, ...blocked.filter(isInTheWay)]),
    ],
  };
  return replacementAdvice(
    pass.nodeId,
    acceptance,
    stores.map(({ group }) => group),
  );
}

/** Writes the plan of a dry run into its journal. System jobs stop with the node, and are left out unless they block. */
function noteMoves(pass: Pass, moves: readonly NamedMove[]): void {
  const live = (pass.allocations ?? []).filter((each) => isLive(each) && each.jobType !== "system");
  for (const move of moves) {
    const isBlocked = move.how === "blocked";
    if (!isBlocked && !live.some((each) => isSameGroup(each, refOf(move.group)))) continue;
    const how = move.how === "await-node" ? `be ${KEPT_DOWNTIME}` : move.how;
    const text = isBlocked ? describeBlocker(move) : `${groupName(move.group)} would ${how}`;
    pass.saw(text, CODES.move, { move: plannedMove(move) });
  }
  const unchecked = live.filter((each) => isAccepted(pass, each) || each.jobType !== "service");
  for (const [name, [first]] of Map.groupBy(
    unchecked,
    (each) => `${jobName(each)} (group ${each.group})`,
  )) {
    if (!first) continue;
    const [how, text] = isAccepted(pass, first)
      ? ["accepted", `${name} may go down: its downtime is accepted`]
      : ["finish", `${name} would get time to finish`];
    pass.saw(text, CODES.move, { move: { job: jobName(first), group: first.group, how } });
  }
}
