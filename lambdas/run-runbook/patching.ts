import { createHash } from "node:crypto";
import type { Machine } from "../../core/cluster/ports/aws.ts";
import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import { dayName } from "../../core/contracts/config/groups.ts";
import { patchedGroups } from "../../core/contracts/config/patching.ts";
import { periodsOf } from "../../core/contracts/config/windows.ts";
import { parseRunbookRequest, runIdOf } from "../../core/contracts/events/runbooks.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { addSeconds, secondsBetween } from "../../core/contracts/util/time.ts";
import { PatchState } from "../../core/rolls/images.ts";
import type { RunRecord } from "../../core/rolls/view.ts";
import type { Runner } from "./run.ts";

const DAY_SECONDS = 86_400;

/**
 * Checks the age of every patched group's machines and images, for the alarms, and begins the runs that are due: one
 * for each group and window, and one whenever a group could launch a rejected, unproven or deleted image.
 * @param begin stores a run and takes its first step, unless one with its id exists.
 * @throws {PortError} of the first group that can't be checked, after the others were.
 */
export async function checkPatching(
  runner: Runner,
  begin: (run: RunRecord) => Promise<void>,
): Promise<void> {
  const groups = patchedGroups(runner.config);
  const runs = groups.length > 0 ? await runner.ports.runs.all() : [];
  const errors: unknown[] = [];
  for (const group of groups) {
    try {
      const fleet = await runner.ports.images.fleet(group);
      if (!fleet) continue;
      const state = new PatchState(group, fleet, runs);
      countProblems(state, runner);
      const run = await dueRun(state, runner);
      if (run) await begin(run);
    } catch (error) {
      if (isServersGroup(runner.config, group.name)) throw error;
      errors.push(error);
    }
  }
  if (errors.length > 0) throw errors[0];
}

/** The grace periods before the alarms: a roll may take its whole window, and a new Amazon Linux image can take weeks. */
const GRACE_DAYS = { machine: 1, image: 30 };

function countProblems(state: PatchState, { ports: { metrics, clock } }: Runner): void {
  const { maxAgeDays, maxImageAgeDays = maxAgeDays + GRACE_DAYS.image } = state.group;
  const ago = (days: number) => addSeconds(clock.now(), -days * DAY_SECONDS);
  const isOverdue = ({ launchedAt }: Machine) => launchedAt < ago(maxAgeDays + GRACE_DAYS.machine);
  if (state.serving.some(isOverdue)) metrics.count(METRICS.patchingOverdue);
  const isGone = state.imageProblem === "no longer exists" && !state.fallback;
  if (isGone || state.imagesBuiltBefore(ago(maxImageAgeDays)).length > 0)
    metrics.count(METRICS.imageTooOld);
  const lacksOwnImage = state.group.owners && !state.fleet.newest;
  if (lacksOwnImage || state.isRejected(state.fleet.newest)) metrics.count(METRICS.imageRejected);
}

/** The shortest time that the runbook Roll Group accepts as `within`. */
const MIN_MINUTES = 10;
const EVERY_DAY = [{ days: [0, 1, 2, 3, 4, 5, 6].map(dayName), from: "00:00", to: "00:00" }];

async function dueRun(state: PatchState, { ports }: Runner): Promise<RunRecord | undefined> {
  const { name: group, windows, maxAgeDays } = state.group;
  const now = ports.clock.now();
  const open = state.ownRuns.filter(({ finished }) => !finished);
  const mustRevertImage = state.imageProblem && state.fallback;
  if (mustRevertImage || state.rejectedWarm.length > 0) {
    // An unfinished run that has begun reverts its image itself, so no second run is needed.
    if (open.some(({ patch }) => patch?.beganAt || !patch?.limit)) return undefined;
    const why =
      state.imageProblem === "no longer exists"
        ? `the group's image ${state.fleet.launched} no longer exists`
        : "the group could launch machines from a rejected image";
    return runOf({ group, why, id: idOf("revert", group, now) }, {}, now);
  }
  // A run reverts its image itself, unless an outage of a dependency has ended it. Then a new run does the revert.
  const last = state.ownRuns.toSorted((a, b) => a.askedAt.getTime() - b.askedAt.getTime()).at(-1);
  if (last?.patch?.setAt && last.finished?.outcome === "incomplete" && state.beforeTrial(last)) {
    const { limit: _limit, ...trial } = last.patch;
    const why = `run ${last.id} ended before image ${trial.image} had passed its trial`;
    return runOf({ group, why, id: idOf("revert", group, now) }, trial, now);
  }
  const periods = periodsOf(windows.length > 0 ? windows : EVERY_DAY, now);
  const [current] = periods;
  const next = periods.find(({ from }) => from > now);
  if (open.length > 0 || !current || !next || current === next) return undefined;
  const minutes = Math.floor(secondsBetween(now, current.to) / 60);
  // Instances launched before `limit` are replaced: they would exceed `maxAgeDays` before the next window. The limit is capped
  // at this window's start, so that instances launched in this window are not replaced again in it.
  const due = addSeconds(next.from, -maxAgeDays * DAY_SECONDS);
  const limit = due < current.from ? due : current.from;
  const why = state.patchReason(limit);
  if (!why || minutes < MIN_MINUTES) return undefined;
  const dryRun = (await ports.control.modes())(group) === "observe";
  const id = idOf("patch", group, current.from);
  return runOf({ group, why, id, dryRun, within: `${minutes}m` }, { limit }, now);
}

/** The id of a patching run. A group name that is too long for an id, or has characters that an id may not have, is hashed. */
function idOf(kind: string, group: string, at: Date): string {
  const name = /^[\w.-]{1,50}$/.test(group)
    ? group
    : createHash("sha256").update(group).digest("hex").slice(0, 12);
  return `${kind}:${name}:${at.toISOString().slice(0, 16)}`;
}

function runOf(detail: object, patch: RunRecord["patch"], askedAt: Date): RunRecord {
  const runbook = "Roll Group";
  const read = parseRunbookRequest(runbook, { ...detail, by: "patching" });
  if (read.wrong !== undefined)
    throw new Error(`bug: patching built an invalid run request: ${read.wrong}`);
  const id = runIdOf(read.asked, "");
  const request = { action: "replace" } as const;
  return { version: 0, id, runbook, eventId: id, askedAt, asked: read.asked, request, patch };
}
