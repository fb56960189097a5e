import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import type { ProbeResult } from "../../core/cluster/ports/probes.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { WRITTEN_DOWN_FIRST } from "../../core/contracts/stored/table.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { addSeconds, secondsBetween } from "../../core/contracts/util/time.ts";
import type { Again } from "../../core/engine/engine.ts";
import { again, finish, next } from "../../core/engine/engine.ts";
import { FAILED_PROBES, findFailedReplacement } from "../../core/health/breaker.ts";
import { readOutcomes } from "../../core/health/outcomes.ts";
import { isProbeDue, jobsThatCannotStart } from "../../core/health/probe.ts";
import { signsOfTasks } from "../../core/health/signs.ts";
import { SYMPTOM_SECONDS } from "../../core/health/symptoms.ts";
import { claimOf, ownsCordon, reopenClaim, uncordon } from "../../core/nodes/cordons.ts";
import type { StepResult } from "../../core/nodes/pass.ts";
import { leaveSlot } from "./replace.ts";
import type { HealPass, HealStep } from "./state.ts";
import { blameNode, clearNode, noteProbeResult, planProbe } from "./state.ts";
import { isProbeRunning } from "./tasks.ts";

// Failing tasks say which node to test, and Drover's own task decides. docs/tasks/heal.md has the rules for users.

const POLL_SECONDS = 5;
/** A probe that Nomad has not placed within this time can't run. */
const UNPLACED_SECONDS = 120;
/** Nomad places a probe in much less. */
const PLACEMENT_SECONDS = 2;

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
      if (mayProbe(pass, node) && pass.mode === "act") return again(0, WRITTEN_DOWN_FIRST);
    }
    const result = await runProbe(pass, node);
    if (result.kind === "again") return result;
    if (result.kind !== "running") return applyResult(pass, node, result);
    // A node that has failed before is cordoned again meanwhile.
    return isSuspect ? again(POLL_SECONDS, "a probe runs on the node") : next;
  },
};

function mayProbe({ policies: { heal } }: HealPass, { hasProbe }: NomadNode): boolean {
  return heal.enabled && Boolean(hasProbe ?? heal.probeJob);
}

/** A node that has failed is probed again after a possible repair, before its replacement, and while that is blocked. */
async function isRepetitionDue(pass: HealPass, node: NomadNode): Promise<boolean> {
  const { healing, now } = pass;
  const { probe, restart, tasks } = healing;
  if (!probe?.result || !tasks || isProbeDue(probe, [], now)) return true;
  const end = endOfTolerance(pass);
  if (now >= end && probe.at < end) return true;
  const isLiftedByOperator = node.eligible && claimOf(pass) === "confirmed";
  if (isLiftedByOperator && node.eligibilitySince > probe.at) return true;
  if (!restart?.endedAt || restart.endedAt <= probe.at) return false;
  // A service that waits for capacity would be placed on the node together with the probe.
  return !(await pass.ports.nomad.hasBlockedService(node.nodePool, tasks.since));
}

function endOfTolerance({ healing, policies, now }: HealPass): Date {
  return addSeconds(healing.condition?.since ?? now, policies.heal.toleranceSeconds);
}

type Ended =
  | Extract<ProbeResult, { kind: "passed" | "failed" | "cannot-run" }>
  /** Nothing is wrong with the probe, but it did not run. */
  | { readonly kind: "skipped"; readonly why: string };

async function runProbe(
  pass: HealPass,
  node: NomadNode,
): Promise<Ended | Again | { readonly kind: "running" }> {
  const { ports, policies, healing, now } = pass;
  if (!policies.heal.enabled) return { kind: "skipped", why: "healing is off" };
  if (!mayProbe(pass, node)) return NO_PROBE;
  const run = { nodeId: node.id, at: healing.probe?.at ?? now, job: policies.heal.probeJob };
  const result = await ports.nomad.readProbe(run, now);
  if (result.kind === "not-started") {
    const start = await pass.act("started a probe on the node", async () => {
      const started = await ports.nomad.startProbe(run);
      return started.kind === "started" ? "done" : started;
    });
    if (start === "done") return again(PLACEMENT_SECONDS, "a probe runs on the node");
    if (start === "held back") return { kind: "skipped", why: `the mode is ${pass.mode}` };
    return start.kind === "no-probe" ? NO_PROBE : start;
  }
  if (result.kind === "running") return result;
  if (result.kind === "unplaced" && secondsBetween(run.at, now) < UNPLACED_SECONDS)
    return awaitPlacement(pass, node, result.why);
  if (!pass.isDryRun) await ports.nomad.endProbe(run);
  return result.kind === "unplaced"
    ? { kind: "skipped", why: `Nomad can't place it (${result.why})` }
    : result;
}

const NO_PROBE = {
  kind: "skipped",
  why: "the node has none (drover doctor says how to get one)",
} as const;

/** Nomad places nothing on an ineligible node, so healing lifts its own cordon until the probe is placed. */
async function awaitPlacement(pass: HealPass, node: NomadNode, why: string): Promise<Again> {
  if (!ownsCordon(pass, node) || pass.mode !== "act")
    return again(POLL_SECONDS, `Nomad has not placed the probe: ${why}`);
  if (claimOf(pass) === "confirmed") {
    reopenClaim(pass);
    return again(0, WRITTEN_DOWN_FIRST);
  }
  await uncordon(pass, node, "choice");
  return again(PLACEMENT_SECONDS, "the node is eligible until its probe is placed");
}

/** Stores what the probe says about the node, and completes the diagnosis of this pass. */
async function applyResult(pass: HealPass, node: NomadNode, result: Ended): Promise<StepResult> {
  const { probe, tasks } = pass.healing;
  if (result.kind === "failed") {
    await countFailure(pass);
    pass.saw(`the probe has failed: ${result.why}`);
    const evidence = `so does a probe: ${result.why}`;
    blameNode(pass, { jobs: probe?.jobs ?? [], evidence, isProbed: true });
    noteProbeResult(pass, { result: "failed", isReported: undefined });
  } else if (result.kind === "passed") {
    pass.saw("the probe has passed");
    clearNode(pass);
    noteProbeResult(pass, { result: "passed", isReported: undefined });
  } else {
    const jobs = await judgeByStarts(pass, node);
    pass.saw(`no probe could run: ${result.why}`);
    const isProbed = tasks?.isProbed ?? false;
    if (jobs.length > 0) blameNode(pass, { jobs, evidence: BY_STARTS, isProbed });
    else if (!isProbed) clearNode(pass);
    noteProbeResult(pass, { result: jobs.length > 0 ? "failed" : "unavailable" });
    if (jobs.length > 0) await countFailure(pass);
  }
  pass.signs &&= { ...pass.signs, ...signsOfTasks(pass.healing.tasks) };
  if (result.kind !== "cannot-run" || probe?.isReported || pass.healing.tasks) return next;
  noteProbeResult(pass, { isReported: true });
  const jobs = listed(probe?.jobs ?? []);
  return finish("reported", `tasks of ${jobs} fail on it, and its probe can't run: ${result.why}`);
}

const BY_STARTS = "Nomad can't start them there although they work elsewhere or have before";

async function judgeByStarts(pass: HealPass, { id }: NomadNode): Promise<string[]> {
  const since = addSeconds(pass.healing.tasks?.since ?? pass.now, -SYMPTOM_SECONDS);
  return jobsThatCannotStart(
    id,
    await readOutcomes(pass.ports.nomad, [id], since),
    since,
    pass.now,
  );
}

async function countFailure({ ports, group, nodeId, mode }: HealPass): Promise<void> {
  if (group && mode === "act") await ports.breaker.ask("probe", group, nodeId, FAILED_PROBES);
}

const IMAGE_PAUSE_SECONDS = 60;

/** Lets a node be replaced for its tasks only on a fresh failure, and while replacements don't fail as well. */
export const confirmReplacement: HealStep = {
  name: "confirm the replacement",
  async run(pass) {
    const { verdict, healing, ports, group } = pass;
    if (verdict.name !== "tasks-failing" || !group) return next;
    const { result, at = pass.now } = healing.probe ?? {};
    if (result !== "failed" || at < endOfTolerance(pass)) {
      const seconds = result ? pass.policies.heal.pollSeconds : POLL_SECONDS;
      return again(seconds, "another probe has to fail before the node is replaced");
    }
    const failures = await ports.breaker.counted("probe", group, FAILED_PROBES.windowSeconds);
    const launches = failures.map(async (each) => ({
      ...each,
      launchedAt: (await ports.compute.instance(InstanceId.parse(each.nodeId)))?.launchedAt,
    }));
    const failed = findFailedReplacement(await Promise.all(launches));
    if (!failed) return next;
    ports.metrics.count(METRICS.healBreakerOpen);
    const why = `tasks also fail on the new instance ${failed}, so the image of group ${group} is the likely cause`;
    return (
      (await leaveSlot(pass)) ??
      again(IMAGE_PAUSE_SECONDS, `${why}: roll the group to a good image`)
    );
  },
};
