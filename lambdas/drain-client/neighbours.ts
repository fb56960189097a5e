import { isIngress, jobName } from "../../core/cluster/job-names.ts";
import type { Allocation, NomadNode } from "../../core/cluster/ports/cluster.ts";
import {
  isLive,
  isRunning,
  isStoppedLast,
  readServices,
  type Service,
} from "../../core/cluster/services.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { survivesStop, unfinishedDeployment } from "../../core/disruption/moves.ts";
import { canWait } from "../../core/disruption/plan.ts";
import { again, next } from "../../core/engine/engine.ts";
import { isAccepted } from "../../core/nodes/harm.ts";
import { readKeptReplicas, readServingKeptGroups } from "../../core/nodes/kept-slot.ts";
import { PERSIST_BEFORE_ACTING, type StepResult } from "../../core/nodes/pass.ts";
import { readmit } from "./admit.ts";
import { drainEndsAt } from "./drain.ts";
import { skipHung } from "./empty.ts";
import { checkReplacements, endSurges, namesOf } from "./evacuate.ts";
import { follow, isFetching, noteLostData, readCurrent } from "./replacements.ts";
import { abort } from "./rollback.ts";
import { type DrainPass, type DrainStep, isIn, noteMovingSince } from "./state.ts";

/**
 * Moves the other allocations off a node with kept data before its drain. Nomad's drain would stop the replicas with kept data
 * first, and they would be down until all neighbours have left. A drain with a deadline gives the neighbours the time that they
 * would have had in Nomad's drain.
 */
export const moveNeighbours: DrainStep = {
  name: "move the other jobs",
  id: "neighbours",
  needsNomad: true,
  isForKeptVolumes: true,
  async run(pass) {
    const { node, plan } = pass;
    if (!node || node.drain || !isIn(pass, "cordoned") || pass.mode !== "act") return next;
    const isVoluntary = plan.class === "voluntary";
    if (!isVoluntary && !hasTimeLeft(pass)) return next;
    // If the instance ends anyway, a job that is down already waits for nobody.
    const kept = await (canWait(plan) ? readKeptReplicas : readServingKeptGroups)(pass);
    if (kept.length === 0 || (!isVoluntary && !hasTimeLeft(pass))) return next;

    const allocations = await readCurrent(pass, node);
    const others = allocations.filter(
      (each) => each.jobType !== "service" || !pass.hasKeptData(each),
    );
    const moving = await followMoves(pass, node, others);
    if (!Array.isArray(moving)) return moving;
    const left = nextToLeave(pass, others, moving);
    // A surge of a kept job's other task group ends only after the drain.
    const surges = pass.record.progress.surges?.filter(
      (each) => !kept.some((own) => jobName(own) === jobName(each)),
    );
    const awaited = [...left, ...moving, ...(surges ?? [])];
    if (awaited.length === 0) return next;
    const why = `other jobs have to leave before the services with kept volumes stop: ${namesOf(awaited)}`;
    if (isVoluntary && pass.pastDeadline) return abort(pass, `timed out: ${why}`);
    return (await stopNext(pass, node, left)) ?? again(pass.policy.pollSeconds, why);
  },
};

/** For the passes between the last wait and the drain. */
const MARGIN_SECONDS = 30;

/** Until the pass has read the allocations, this assumes that their tasks stop at once. */
function hasTimeLeft(pass: DrainPass): boolean {
  const { plan, record, policy, now, allocations = [] } = pass;
  if (plan.class === "forced" && (!pass.isHeldByHooks || pass.instanceEnds)) return false;
  const endsAt = drainEndsAt(record.deadlineAt, record.createdAt, policy, allocations);
  return addSeconds(now, MARGIN_SECONDS) < endsAt;
}

/** @returns the allocations whose replacements are on their way, or the step's result if a voluntary move has failed. */
async function followMoves(
  pass: DrainPass,
  node: NomadNode,
  others: readonly Allocation[],
): Promise<Allocation[] | StepResult> {
  if (!pass.record.progress.movingSince) return [];
  await noteLostData(pass, node, others);
  const open =
    pass.plan.class === "voluntary"
      ? await checkReplacements(pass, node, others)
      : (await follow(pass, node, others, "all")).filter(
          (each) => each.state === "starting" || isFetching(each),
        );
  if (!Array.isArray(open)) return open;
  await endSurges(pass, pass.allocations ?? others);
  return open.map(({ from }) => from);
}

/** The ingress leaves last, as in a drain. It is the one system job that takes long to stop, and that no task needs. */
function nextToLeave(
  pass: DrainPass,
  others: readonly Allocation[],
  moving: readonly Allocation[],
): Allocation[] {
  const running = skipHung(pass, others).filter(isRunning);
  const first = running.filter(
    (each) => !isStoppedLast(each) && (each.jobType === "service" || !isAccepted(pass, each)),
  );
  if (first.length + moving.length > 0 || pass.policy.ignoreSystemJobs) return first;
  return running.filter(
    (each) => each.jobType === "system" && isIngress(each, each.outline.staticPorts),
  );
}

async function stopNext(
  pass: DrainPass,
  node: NomadNode,
  left: readonly Allocation[],
): Promise<StepResult | undefined> {
  const live = left.filter((each) => isLive(each) && !each.jobType.endsWith("batch"));
  const due = (await readServices(pass, live)).flatMap((each) => dueOf(pass, node, each));
  if (due.length === 0) return undefined;
  if (!pass.record.progress.movingSince) {
    // After a batch job, the admission may be hours old.
    const obstacle = canWait(pass.plan) && (await readmit(pass));
    if (obstacle) return obstacle;
    // The moves are recognized by Nomad's clock: they follow every change so far.
    const changes = (pass.allocations ?? left).map(({ changedAt }) => changedAt.getTime());
    noteMovingSince(pass, new Date(Math.max(...changes) + 1));
    return again(0, PERSIST_BEFORE_ACTING);
  }
  for (const each of due) {
    await pass.act(`stopped ${each.name} ahead of the drain`, () =>
      pass.ports.nomad.stopAllocation(each, each.id),
    );
  }
  return undefined;
}

/** The replicas that may stop now. As in Nomad's drainer, at most `max_parallel` of a task group are unavailable. */
function dueOf(pass: DrainPass, node: NomadNode, service: Service): readonly Allocation[] {
  const { group, own, healthy, responding, checks } = service;
  // Nomad has yet to act on the previous request.
  if (own.some(({ isMigrating }) => isMigrating)) return [];
  if (isAccepted(pass, group) || own.every(isStoppedLast)) return own;
  if (checks === "failed" || unfinishedDeployment(node.id, service)) return [];
  const isBroken = pass.record.progress.brokenJobs?.includes(jobName(group));
  if (isBroken && survivesStop(node.id, service, pass.policies.disruption)) return own.slice(0, 1);
  const idle = own.filter(({ id }) => !responding.some((each) => each.id === id));
  const spare = healthy.length - (group.count - group.maxParallel);
  return idle.length > 0 ? idle : own.slice(0, Math.max(0, spare));
}
