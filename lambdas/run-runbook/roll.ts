import type { GroupMember } from "../../core/cluster/ports/aws.ts";
import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import type { AskedBy } from "../../core/contracts/events/runbooks.ts";
import { isInService, isTerminating } from "../../core/contracts/lifecycle.ts";
import { isReplaced, type RunNode } from "../../core/contracts/stored/run-item.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { addSeconds, formatTime, secondsOf } from "../../core/contracts/util/time.ts";
import { again, type Finish, finish, waitFor } from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { WRITTEN_DOWN_FIRST } from "../../core/nodes/pass.ts";
import { choose } from "./choose.ts";
import { CORDON_POLL_SECONDS, liftCordon, planCordon } from "./cordon.ts";
import { type Asks, askFlow, describe } from "./nodes.ts";
import { effectsOf, named, withFewRestarts } from "./outcome.ts";
import {
  awaitReplacements,
  awaitSettling,
  proven,
  replacementsOf,
  restartWaits,
} from "./replacements.ts";
import type { GroupToRoll, RunOutcome, RunPass, RunResult } from "./run.ts";
import { evacuateAtEnd, raiseSize, surgeForCapacity, toDecrement, trackSurge } from "./surge.ts";
import { type NewTasks, readNewTasks } from "./tasks.ts";
import { refuseVersions } from "./versions.ts";
import { isKept, isTriedAgain, windowOf, withdrawBlocked } from "./window.ts";

/**
 * Replaces the outdated instances of a group: first one, as a trial, and then as many at a time as the disruption
 * budget allows. What is left to do is read from the group in each pass.
 * @param read says which instances are outdated. @default those that the request names
 */
export async function rollGroup(
  pass: RunPass,
  ofClients: Asks,
  read: ReadGroup = () => readAsAsked(pass),
): Promise<RunResult> {
  const { group } = pass.asked as AskedBy<"Roll Group">;
  const isServers = isServersGroup(pass.config, group);
  pass.record = { nodes: [], ...pass.record };
  await trackSurge(pass);
  const asks: Asks = isServers ? { ...ofClients, flow: "drain-server" } : ofClients;
  const result = await roll(pass, asks, read);
  if (result.kind === "finish") {
    await liftCordon(pass, "the run ends");
    return result.outcome === "stopped" ? withStayed(pass, result, read) : result;
  }
  const maxSeconds = pass.record.cordon ? CORDON_POLL_SECONDS : POLL_SECONDS;
  return { ...result, afterSeconds: Math.min(result.afterSeconds, maxSeconds) };
}

const POLL_SECONDS = 60;

/** A run can be stopped while Auto Scaling does not answer. */
async function withStayed(
  pass: RunPass,
  { why }: Finish<RunOutcome>,
  read: ReadGroup,
): Promise<RunResult> {
  const group = await read().catch((error: unknown) => {
    if (!(error instanceof PortError)) throw error;
  });
  const stayed = group ? outdatedIn(group).map(({ instanceId }) => instanceId) : undefined;
  pass.record = { ...pass.record, stayed };
  return finish("stopped", stayed?.length ? `${why}; still outdated: ${named(stayed)}` : why);
}

type ReadGroup = () => Promise<GroupToRoll | undefined>;

function readAsAsked({ asked, ports, record }: RunPass): ReturnType<ReadGroup> {
  const { group, instances } = asked as AskedBy<"Roll Group">;
  return ports.groups.toRoll(group, instances === "all" ? record.askedAt : undefined);
}

async function roll(pass: RunPass, asks: Asks, read: ReadGroup): Promise<RunResult> {
  const { group: name, dryRun } = pass.asked as AskedBy<"Roll Group">;
  const { config, ports } = pass;
  const { stopped } = pass.record;
  const isServers = isServersGroup(config, name);
  if (stopped || (dryRun && pass.nodes.length > 0)) return askFlow(pass, asks);
  if (!isServers && !config.groups.some((group) => group.name === name)) {
    return finish("refused", `group ${name} is not in the configuration`);
  }
  const late = isOnTrial(pass) ? undefined : stopIfLate(pass);
  if (late) return late;
  const followed = await askFlow(pass, asks);
  const busy = followed.kind === "again" ? followed : undefined;
  const group = await read();
  if (!group) return finish("refused", `Auto Scaling has no group ${name}`);
  const tasks = await readNewTasks(pass, group, replacementsOf(pass));
  const failing = stopIfFailing(pass, tasks, isServers);
  if (failing) return failing;
  if (busy && isServers) return busy;
  const mode = (await ports.control.modes())(name);
  if (mode !== "act" && !dryRun) {
    restartWaits(pass);
    return again(POLL_SECONDS, `the mode of the group is ${mode}`);
  }
  countInstances(pass, group);
  const left = leftIn(group, pass);
  if (withdrawBlocked(pass, left.length > 0)) return again(1, WRITTEN_DOWN_FIRST);
  const { wait: joining, isFailing } = await awaitReplacements(pass, group);
  const wait = (isFailing ? joining : undefined) ?? awaitTrial(pass, group, tasks);
  if (wait) return wait;
  const tried = left.map(({ instanceId }) => pass.node(instanceId));
  const { free, surge } = windowOf(pass, group, tried);
  const needed = joining ? 0 : await surgeForCapacity(pass, surge);
  if (free <= 0 && needed === 0) return joining ?? busy ?? conclude(pass, group);
  return (
    stopIfLate(pass) ??
    (await refuseVersions(pass, group)) ??
    (await raiseSize(pass, group, tried.every((each) => isKept(each, pass)) ? 0 : surge, needed)) ??
    (free > 0 ? await beginNodes(pass, group, left, free) : undefined) ??
    busy ??
    again(1, WRITTEN_DOWN_FIRST)
  );
}

/** A drain gives a replica up shortly before Nomad's verdict, which tells whether the image is the cause. */
const VERDICT_SECONDS = 90;

/** Stops a roll whose new nodes fail tasks, or whose drains have harmed a job. */
function stopIfFailing(pass: RunPass, tasks: NewTasks, isServers: boolean): RunResult | undefined {
  if (tasks.failure) {
    evacuateAtEnd(pass, tasks.failure);
    return pass.stop(tasks.failure.why, tasks.failure.instance);
  }
  // What has kept one server from being replaced would keep the next one, too.
  const failed = pass.nodes.find(
    ({ hasHarmed, hasFailed }) => hasHarmed || (isServers && hasFailed),
  );
  if (!failed) return undefined;
  return tasks.awaitsVerdict && pass.secondsWaitedFor(CODES.verdict) < VERDICT_SECONDS
    ? waitFor(CODES.verdict, 5, "Nomad has to judge the replicas on the new nodes")
    : pass.stop(`${failed.nodeId} ${failed.state}`);
}

/** An instance counts from when it is outdated, unless it leaves before the roll has come to it. */
function countInstances(pass: RunPass, group: GroupToRoll): void {
  const untried = outdatedIn(group).filter(({ instanceId }) => !pass.node(instanceId));
  pass.record = { ...pass.record, total: pass.nodes.length + untried.length };
}

/** The first node drains as soon as it can, or a short window would replace none. The others wait for the trial. */
function awaitTrial(pass: RunPass, group: GroupToRoll, tasks: NewTasks): RunResult | undefined {
  if (!pass.nodes.some(isReplaced) && pass.now < endOf(pass)) return undefined;
  const wait = awaitSettling(pass, group, tasks);
  const [proof] = proven(replacementsOf(pass), group);
  if (!wait && proof && isOnTrial(pass)) {
    pass.patch({ verdict: "passed" });
    pass.saw(`image ${pass.record.patch?.image} has passed its trial on ${proof.id}`);
  }
  return wait;
}

/** Stops a roll whose time is over. */
export function stopIfLate(pass: RunPass): RunResult | undefined {
  const end = endOf(pass);
  return pass.now >= end ? pass.stop(`it was to end by ${formatTime(end)}`) : undefined;
}

function endOf({ record: { askedAt, continuedAt = askedAt }, asked }: RunPass): Date {
  return addSeconds(continuedAt, secondsOf((asked as AskedBy<"Roll Group">).within));
}

/** The trial of an image that has begun goes on after the window. In a short one, no image could pass otherwise. */
function isOnTrial(pass: RunPass): boolean {
  const { patch } = pass.record;
  const hasBegun =
    replacementsOf(pass).some(({ state }) => state !== "not-needed") ||
    pass.nodes.some(
      (node) => !isReplaced(node) && (node.phase === "moving" || node.phase === "empty"),
    );
  return patch?.image !== undefined && !patch.verdict && hasBegun;
}

function outdatedIn({ members, outdated }: GroupToRoll): GroupMember[] {
  return members.filter((each) => outdated.has(each.instanceId) && !isTerminating(each));
}

function leftIn(group: GroupToRoll, pass: RunPass): GroupMember[] {
  return outdatedIn(group).filter((member) => !whySkipped(member, pass));
}

function whySkipped(member: GroupMember, pass: RunPass): string | undefined {
  const { instanceId, lifecycleState, protectedFromScaleIn } = member;
  const tried = pass.node(instanceId);
  if (tried && !isTriedAgain(tried, pass)) return describe(tried) ?? "is still there";
  if (protectedFromScaleIn) return "is protected from scale-in";
  return isInService(member) ? undefined : `is ${lifecycleState}`;
}

/** Asks for the next nodes. @returns undefined if they have to wait for those in progress. */
async function beginNodes(
  pass: RunPass,
  group: GroupToRoll,
  left: readonly GroupMember[],
  count: number,
): Promise<RunResult | undefined> {
  const { cordon, dryRun } = pass.asked as AskedBy<"Roll Group">;
  const hasTarget = proven(replacementsOf(pass), group).length > 0;
  const cordons = hasTarget && cordon !== "none" && !isServersGroup(pass.config, group.name);
  const outdated = outdatedIn(group);
  if (cordons && outdated.length > 1 && (await planCordon(pass, outdated)) === "not yet")
    return undefined;
  const chosen = await choose(pass, left, count, group.leftOver);
  const ids = chosen.map(({ instanceId }) => instanceId);
  pass.saw(`${dryRun ? "checking" : "next:"} ${ids.join(", ")}`);
  const later = left.filter(
    (each) => !chosen.includes(each) && !isKept(pass.node(each.instanceId), pass),
  );
  const decrements = toDecrement(pass, group, chosen, later.length);
  const added = ids.map((nodeId) => {
    const { number = 0, firstAt = pass.now } = pass.node(nodeId)?.attempt ?? {};
    const attempt = { number: number + 1, at: pass.now, firstAt };
    return {
      nodeId,
      group: group.name,
      attempt,
      ...(decrements.includes(nodeId) && { decrement: true }),
    };
  });
  const others = pass.nodes.filter(({ nodeId }) => !ids.some((id) => id === nodeId));
  pass.record = {
    ...pass.record,
    nodes: [...withFewRestarts(others.map(shorten)), ...added],
    known: group.members.map(({ instanceId }) => instanceId),
    // Pauses are short again, and the time in which a flow has to take the nodes up begins now.
    waiting: undefined,
  };
  return again(1, WRITTEN_DOWN_FIRST);
}

/** All nodes of a large group have to fit into one item of the table. */
function shorten(node: RunNode): RunNode {
  const { nodeId, group, isOver, hasFailed, harm, successor, restarts, unnamedRestarts } = node;
  if (!isOver || hasFailed || harm || !successor) return node;
  return { nodeId, group, isOver, successor, state: "replaced", restarts, unnamedRestarts };
}

function conclude(pass: RunPass, group: GroupToRoll): RunResult {
  const skipped = outdatedIn(group).map((each) => `${each.instanceId} ${whySkipped(each, pass)}`);
  const count = `${pass.nodes.filter(isReplaced).length} instances were replaced`;
  const unread = pass.record.tasksUnread ? "; the tasks on the new nodes could not be read" : "";
  const harm = `${effectsOf(pass.nodes)}${unread}`;
  pass.record = { ...pass.record, stayed: outdatedIn(group).map(({ instanceId }) => instanceId) };
  if (skipped.length === 0) return finish("done", `${count}, and none is outdated${harm}`);
  return finish("incomplete", `${count}; skipped: ${named(skipped, "; ")}${harm}`);
}
