import { jobName } from "../../core/cluster/job-names.ts";
import { rulesFor } from "../../core/cluster/job-rules.ts";
import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import type { JobRef } from "../../core/cluster/ports/workloads.ts";
import { replicaState } from "../../core/cluster/replicas.ts";
import {
  confirmed,
  findScalingHazard,
  type GroupRef,
  isRunning,
  isSameGroup,
  type NeedsChecks,
  readService,
  readServices,
  refOf,
  type Service,
} from "../../core/cluster/services.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { readPlacement } from "../../core/disruption/capacity.ts";
import { demandsOf } from "../../core/disruption/moves.ts";
import { canWait } from "../../core/disruption/plan.ts";
import { singleReplicaStrategy } from "../../core/disruption/strategy.ts";
import { type Again, waitFor } from "../../core/engine/engine.ts";
import { isAccepted } from "../../core/nodes/harm.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import { type Pass, PERSIST_BEFORE_ACTING } from "../../core/nodes/pass.ts";
import type { DrainPass, Surge } from "./state.ts";
import { forgetSurge, noteHarm, planSurge } from "./state.ts";

/** A service that this pass has read. `fits`: a placement has already found the capacity for its surge. */
export type KnownService = Service & { readonly fits?: boolean };

/** This operation's stored surge of a task group, if there is one. */
export function surgeOf({ record }: Pass, ref: GroupRef): Surge | undefined {
  return record.progress.surges?.find((each) => isSameGroup(each, ref));
}

/**
 * Scales each task group that surges from 1 to 2. Nomad itself stops an allocation before it starts the replacement
 * (hashicorp/nomad#5916).
 * @param known the node's services, if this pass has read them with their checks.
 * @returns what to wait for; undefined when the drain may begin.
 */
export async function raiseCounts(
  pass: DrainPass,
  node: NomadNode,
  known?: readonly KnownService[],
): Promise<string | undefined> {
  const single = (await readAllocations(pass, node.id)).filter((each) => {
    const { jobType, outline } = each;
    if (jobType !== "service" || !isRunning(each)) return false;
    if (surgeOf(pass, each)) return true;
    if (pass.record.progress.unsurged?.some((group) => isSameGroup(group, each))) return false;
    // The count in an allocation can lag behind its job's. So a voluntary drain always reads the job. A drain with a
    // deadline trusts the allocation's count, to save a request.
    if (outline.count !== 1 && pass.plan.class !== "voluntary") return false;
    const { singleReplica } = rulesFor(outline, pass.policies.disruption);
    return singleReplica === "surge" || singleReplica === "auto";
  });
  const waits = new Set<string>();
  const needsChecks: NeedsChecks = (_replica, { group }) =>
    surgeOf(pass, refOf(group)) !== undefined ||
    singleReplicaStrategy(group, pass.policies.disruption).how === "surge";
  const services =
    known?.filter(({ own }) => own.some((each) => single.includes(each))) ??
    (await readServices(pass, single, needsChecks));
  for (const service of services) {
    const why = await raise(pass, node, service);
    if (why) waits.add(why);
  }
  return listed([...waits], "; ") || undefined;
}

async function raise(
  pass: DrainPass,
  node: NomadNode,
  service: KnownService,
): Promise<string | undefined> {
  const { job, group, healthy, replicas } = service;
  const name = jobName(group);
  const planned = surgeOf(pass, refOf(group));
  const whyStarting = `the second replica of ${name} is not healthy yet`;
  if (group.count !== 1) {
    if (!planned) return undefined;
    return healthy.length < group.count ? whyStarting : awaitSiblings(pass, node, service);
  }
  if (singleReplicaStrategy(group, pass.policies.disruption).how !== "surge") return undefined;
  if (planned?.index !== job.index) {
    if (service.checksError)
      return `the health checks of ${name} can't be read (${service.checksError})`;
    if (replicas.some((each) => replicaState(each) === "unjudged"))
      return `${name} is not known to be healthy yet`;
    if (healthy.length === 0) return undefined;
    const deploying = findScalingHazard(service);
    // The deployment may finish in time, so a drain with a deadline also waits.
    if (deploying && !isAccepted(pass, group))
      return `${name} gets no second replica yet: ${deploying}`;
    const why = deploying ?? (await findSurgeBlocker(pass, node, service));
    if (why) return withoutSurge(pass, group, `${name} gets no second replica: ${why}`);
    if (pass.mode === "act") {
      planSurge(pass, { ...refOf(group), version: job.version, index: job.index });
      return PERSIST_BEFORE_ACTING;
    }
  }
  const { drainId, nodeId } = pass.record;
  const scaling = { group: group.name, count: 2, index: job.index, drainId, nodeId };
  const done = await pass.act(`scaled group ${group.name} of ${name} from 1 to 2`, () =>
    pass.ports.nomad.scale(group, scaling),
  );
  if (done === "held back") return undefined;
  return done ? whyStarting : `${name} can't be scaled before its deployment has ended`;
}

/**
 * Waits until the job's other task groups on this node are healthy again. Scaling clears the health of all task groups
 * of the job, so the disruption check would report them as degraded.
 */
function awaitSiblings(
  pass: DrainPass,
  node: NomadNode,
  { group, siblings }: Service,
): string | undefined {
  const name = jobName(group);
  const isExempt = isAccepted(pass, group) || pass.record.progress.brokenJobs?.includes(name);
  if (!canWait(pass.plan) || isExempt) return undefined;
  const here = siblings.filter(({ nodeId }) => nodeId === node.id).map((each) => each.group);
  const other = siblings.find(
    (each) => here.includes(each.group) && replicaState(each) === "unjudged",
  );
  return other && `group ${other.group} of ${name} is not known to be healthy again yet`;
}

/** Handles a job that can't surge. Only a voluntary drain waits; other drains continue without the second replica. */
function withoutSurge(pass: DrainPass, job: JobRef, why: string): string | undefined {
  if (pass.plan.class === "voluntary" && !isAccepted(pass, job)) return why;
  if (!pass.waitingSince) pass.saw(why);
  return undefined;
}

async function findSurgeBlocker(
  pass: Pass,
  node: NomadNode,
  service: KnownService,
): Promise<string | undefined> {
  const { group } = service;
  if (!(await pass.ports.nomad.mayScale(group.namespace))) {
    return `the Nomad token lacks scale-job in namespace ${group.namespace}`;
  }
  if (service.fits) return undefined;
  const demands = demandsOf(service, pass.policies.disruption);
  return (await readPlacement(pass, node, demands)).unplaced[0]?.why;
}

/** Longer than Nomad's default `progress_deadline`, until which a failing deployment blocks all scaling. */
const RESTORE_SECONDS = 1_800;
/** Nomad's drainer writes its decisions in batches of a second, also after the drain was cancelled. */
const LATE_STOP_SECONDS = 3;
const RESTORING = "restoring-counts";

/** Scales back all task groups that this operation has surged. @returns a wait until that is done or given up. */
export async function restoreCounts(pass: Pass): Promise<Again | undefined> {
  const { surges = [], emptyAt } = pass.record.progress;
  const waited = pass.secondsWaitedFor(RESTORING);
  if (surges.length > 0 && !emptyAt && waited < LATE_STOP_SECONDS) {
    return waitFor(RESTORING, LATE_STOP_SECONDS, "a cancelled drain may still stop a replica");
  }
  let wait: Again | undefined;
  for (const surge of surges) {
    const why = await restoreCount(pass, surge, waited >= RESTORE_SECONDS);
    const seconds = Math.max(pass.policy.pollSeconds, Math.min(30, Math.floor(waited / 4)));
    if (why) wait ??= waitFor(RESTORING, seconds, `${jobName(surge)} ${why}`);
  }
  return wait;
}

/**
 * Takes the next step towards a count of 1, and forgets the surge when nothing is left to do.
 * @returns what the scale-in is waiting for, if anything.
 */
export async function restoreCount(
  pass: Pass,
  surge: Surge,
  isLastTry = false,
): Promise<string | undefined> {
  const service = await readService(pass, surge);
  const why = service && (await scaleBack(pass, surge, service));
  if (why && !isLastTry) return why;
  if (why && service.group.count !== 1) noteHarm(pass, "count-left", surge);
  forgetSurge(pass, surge);
  return undefined;
}

const MAY_REVERT = "may still be reverted to 2 replicas by auto_revert";

async function scaleBack(pass: Pass, surge: Surge, service: Service): Promise<string | undefined> {
  const { nomad } = pass.ports;
  const { drainId } = pass.record;
  const { job, group } = service;
  if (group.count === 1) return group.autoRevert && !job.isStable ? MAY_REVERT : undefined;
  const since = (await confirmed(() => nomad.scalings(surge))).filter(
    ({ index }) => index > surge.index,
  );
  // Each scaling of any task group creates one job version. Any further version means that somebody has submitted the job.
  const isUnchanged = job.version <= surge.version + since.length;
  if (!isUnchanged || since.find((each) => each.group === group.name)?.drainId !== drainId) {
    pass.saw(`somebody else has changed ${jobName(surge)}: its count stays ${group.count}`);
    if (group.count === 2) noteHarm(pass, "count-left", surge);
    return undefined;
  }
  const keeps = "keeps its second replica until";
  if (!survivesScalingIn(service)) return `${keeps} the first one is healthy`;
  if (!(await nomad.mayScale(surge.namespace)))
    return `${keeps} the Nomad token has scale-job again`;
  const scaling = { group: group.name, count: 1, index: job.index, drainId };
  const done = await pass.undo(`scaled group ${group.name} of ${jobName(surge)} back to 1`, () =>
    nomad.scale(surge, scaling),
  );
  if (done !== "done") return `${keeps} its deployment has ended`;
  return group.autoRevert ? MAY_REVERT : undefined;
}

// Nomad removes the replica with the highest index, whether or not the other replica works. While the other replica is
// unplaced, Nomad removes nothing, but the placement may happen at any moment.
function survivesScalingIn({ healthy, checks }: Service): boolean {
  const isFirst = ({ name }: { readonly name: string }): boolean => name.endsWith("[0]");
  return (
    healthy.length > 1 || healthy.some(isFirst) || (healthy.length === 0 && checks !== "failed")
  );
}
