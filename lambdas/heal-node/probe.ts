import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import type { ProbeResult, ProbeRun } from "../../core/cluster/ports/probes.ts";
import { readRoster } from "../../core/cluster/read-roster.ts";
import { PERSIST_BEFORE_ACTING } from "../../core/contracts/stored/table.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { addSeconds, secondsBetween } from "../../core/contracts/util/time.ts";
import type { Again } from "../../core/engine/engine.ts";
import { again, finish, next } from "../../core/engine/engine.ts";
import { FAILED_PROBES } from "../../core/health/breaker.ts";
import { readOutcomes } from "../../core/health/outcomes.ts";
import {
  isNotStarted,
  isProbeDue,
  jobsThatCannotStart,
  mayProbe,
  PROBE_VALID_SECONDS,
  UNPLACED_SECONDS,
} from "../../core/health/probe.ts";
import { signsOfTasks } from "../../core/health/signs.ts";
import { SYMPTOM_SECONDS } from "../../core/health/symptoms.ts";
import { claimOf, ownsCordon, reopenClaim, uncordon } from "../../core/nodes/cordons.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import type { HealPass, HealStep } from "./state.ts";
import {
  dropTaskVerdict,
  noteProbeLift,
  noteProbeResult,
  noteTaskVerdict,
  planProbe,
} from "./state.ts";
import { isProbeRunning } from "./tasks.ts";

// Failing tasks only make a node suspect. Whether the node is at fault is decided by Drover's own probe task.
// docs/tasks/heal.md#probe-a-node has the rules for users.

export const POLL_SECONDS = 5;
/** Nomad usually places a probe within this time. */
const PLACEMENT_SECONDS = 2;
/** Maximum time for which a failed node is made eligible for its probe, since Nomad also places other tasks there. */
const MAX_UNCORDON_SECONDS = 10;

/** Probes a node on which tasks fail, and again while the node waits for its replacement. */
export const probe: HealStep = {
  name: "probe",
  async run(pass) {
    const { node, verdict } = pass;
    const isSuspect = verdict.name === "tasks-suspect";
    if (!node || !(isSuspect || verdict.name === "tasks-failing")) return next;
    if (!isProbeRunning(pass)) {
      if (!isSuspect && !(await isRepetitionDue(pass, node))) return next;
      planProbe(pass);
      if (mayProbe(pass.policies, node) && pass.mode === "act")
        return again(0, PERSIST_BEFORE_ACTING);
    }
    const result = await runProbe(pass, node);
    if (result.kind === "again") return result;
    if (result.kind !== "running") return applyResult(pass, node, result);
    // If the cordon was lifted for this probe, the step `cordon` sets it again.
    return isSuspect ? again(POLL_SECONDS, "a probe is running on the node") : next;
  },
};

/**
 * Whether to probe a failed node again: when the last result has expired, when the tolerance ends, after an operator has
 * uncordoned the node, and after a restart of its agents.
 */
async function isRepetitionDue(pass: HealPass, node: NomadNode): Promise<boolean> {
  const { healing, now } = pass;
  const { probe, restart, tasks } = healing;
  if (!probe?.result || !tasks) return true;
  if (isProbeDue(probe, [], now) && !(await mayPostpone(pass, node, probe.at))) return true;
  const end = endOfTolerance(pass);
  if (now >= end && probe.at < end) return true;
  const isLiftedByOperator = node.eligible && claimOf(pass) === "confirmed";
  if (isLiftedByOperator && node.eligibilitySince > probe.at) return true;
  if (!restart?.endedAt || restart.endedAt <= probe.at) return false;
  if (now >= end) return true;
  // A service that waits for capacity would be placed on the node together with the probe.
  return !(await pass.ports.nomad.hasBlockedService(node.nodePool, tasks.since));
}

/**
 * Whether a periodic probe waits for an instance that is on its way. A service that lacks a node would fail here together with the probe,
 * and Nomad's doubled delay would keep it from the new node. The wait lasts another period at most.
 */
async function mayPostpone(pass: HealPass, node: NomadNode, lastAt: Date): Promise<boolean> {
  const { ports, healing, now } = pass;
  if (node.eligible || secondsBetween(lastAt, now) >= 2 * PROBE_VALID_SECONDS) return false;
  if (!(await ports.nomad.hasBlockedService(node.nodePool, healing.condition?.since ?? now)))
    return false;
  const { others, absent } = await readRoster(pass, node.nodePool, true);
  return others.size + absent > 0;
}

export function endOfTolerance({ healing, policies, now }: HealPass): Date {
  return addSeconds(healing.condition?.since ?? now, policies.heal.toleranceSeconds);
}

type FinalProbeResult =
  | Extract<ProbeResult, { kind: "passed" | "failed" | "cannot-run" }>
  /** The probe did not run, although the probe itself is not broken. */
  | { readonly kind: "skipped"; readonly why: string };

async function runProbe(
  pass: HealPass,
  node: NomadNode,
): Promise<FinalProbeResult | Again | { readonly kind: "running" }> {
  const { ports, policies, healing, now } = pass;
  if (!policies.heal.enabled) return { kind: "skipped", why: "healing is off" };
  if (!mayProbe(policies, node)) return NO_PROBE;
  const run = { nodeId: node.id, at: healing.probe?.at ?? now, job: policies.heal.probeJob };
  const result = await ports.nomad.readProbe(run, now);
  if (result.kind === "not-started") {
    const start = await pass.act("started a probe on the node", async () => {
      const started = await ports.nomad.startProbe(run);
      return started.kind === "started" ? "done" : started;
    });
    if (start === "done") return again(PLACEMENT_SECONDS, "a probe is running on the node");
    if (start === "held back") {
      const why = pass.isDryRun
        ? "a diagnosis or dry run starts no job"
        : `the mode is ${pass.mode}`;
      return { kind: "skipped", why };
    }
    return start.kind === "no-probe" ? NO_PROBE : start;
  }
  if (result.kind === "running") return result;
  const isOverdue =
    secondsBetween(run.at, now) >= UNPLACED_SECONDS ||
    secondsBetween(healing.probe?.liftedAt ?? now, now) >= MAX_UNCORDON_SECONDS;
  if (result.kind === "unplaced" && !isOverdue) return awaitPlacement(pass, node, run, result.why);
  if (!pass.isDryRun) await ports.nomad.endProbe(run);
  return result.kind === "unplaced"
    ? { kind: "skipped", why: `Nomad can't place the probe (${result.why})` }
    : result;
}

const NO_PROBE = {
  kind: "skipped",
  why: "the group has no probe; drover doctor says how to get one",
} as const;

/** Nomad places nothing on an ineligible node, so healing lifts its own cordon until the probe is placed. */
async function awaitPlacement(
  pass: HealPass,
  node: NomadNode,
  run: ProbeRun,
  why: string,
): Promise<Again> {
  if (!ownsCordon(pass, node) || pass.mode !== "act")
    return again(POLL_SECONDS, `Nomad has not placed the probe: ${why}`);
  if (claimOf(pass) === "confirmed") {
    reopenClaim(pass);
    return again(0, PERSIST_BEFORE_ACTING);
  }
  await uncordon(pass, node, "choice");
  noteProbeLift(pass);
  // A blocked evaluation keeps its first reason, the cordon. Resubmitting the job creates a new evaluation with the real reason.
  await pass.ports.nomad.startProbe(run);
  return again(PLACEMENT_SECONDS, "the cordon is lifted until Nomad has placed the probe");
}

/** Stores the probe's result, and completes the diagnosis of this pass. */
async function applyResult(
  pass: HealPass,
  node: NomadNode,
  result: FinalProbeResult,
): Promise<StepResult> {
  const { probe, tasks } = pass.healing;
  if (result.kind === "failed") {
    await countFailedProbeInBreaker(pass);
    pass.saw(`the probe has failed: ${result.why}`);
    const evidence = `its probe has failed: ${result.why}`;
    noteTaskVerdict(pass, { jobs: probe?.jobs ?? [], evidence, isProbed: true });
    noteProbeResult(pass, { result: "failed", isReported: undefined });
  } else if (result.kind === "passed") {
    pass.saw("the probe has passed");
    dropTaskVerdict(pass);
    noteProbeResult(pass, { result: "passed", isReported: undefined });
  } else {
    // Without a probe, Drover judges the node by its failed task starts, except in two cases. If an earlier probe has failed,
    // those starts only triggered that probe, and add no evidence. With a kept volume, the cause may be on the disk, which a
    // replacement would attach again.
    const needsProbe = tasks?.isProbed || pass.policies.disruption.keptMounts;
    const jobs = needsProbe ? [] : await findJobsFailingOnlyHere(pass, node);
    pass.saw(`the node was not probed: ${result.why}`);
    if (jobs.length > 0)
      noteTaskVerdict(pass, { jobs, evidence: FAILED_STARTS_EVIDENCE, isProbed: false });
    else if (!tasks?.isProbed) dropTaskVerdict(pass);
    noteProbeResult(pass, { result: jobs.length > 0 ? "failed" : "unavailable" });
    if (jobs.length > 0) await countFailedProbeInBreaker(pass);
  }
  pass.signs &&= { ...pass.signs, ...signsOfTasks(pass.healing.tasks) };
  if (result.kind !== "cannot-run" || probe?.isReported || pass.healing.tasks) return next;
  noteProbeResult(pass, { isReported: true });
  const jobs = listed(probe?.jobs ?? []);
  return finish(
    "reported",
    `tasks of ${jobs} fail on the node, and the probe can't run: ${result.why}`,
  );
}

const FAILED_STARTS_EVIDENCE =
  "Nomad's setup or task driver fails for these jobs only on this node";

async function findJobsFailingOnlyHere(pass: HealPass, { id }: NomadNode): Promise<string[]> {
  const since = addSeconds(pass.healing.tasks?.since ?? pass.now, -SYMPTOM_SECONDS);
  return jobsThatCannotStart(
    id,
    await readOutcomes(pass.ports.nomad, [id], since, isNotStarted),
    since,
    pass.now,
  );
}

async function countFailedProbeInBreaker({ ports, group, nodeId, mode }: HealPass): Promise<void> {
  if (group && mode === "act") await ports.breaker.ask("probe", group, nodeId, FAILED_PROBES);
}
