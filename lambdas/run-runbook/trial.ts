import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import { patchedGroups } from "../../core/contracts/config/patching.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { again, finish } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { WRITTEN_DOWN_FIRST } from "../../core/nodes/pass.ts";
import type { Asks } from "./nodes.ts";
import { PatchState } from "./patching.ts";
import { rollGroup, stopIfLate } from "./roll.ts";
import type { GroupToRoll, Machine, RunPass, RunRecord, RunResult } from "./run.ts";

const POLL_SECONDS = 60;

/**
 * A roll that Drover has begun because of the group's maximum age. It has the group launch the newest image, whose trial
 * is the roll's first replacement. Unless that stays healthy, the group gets its former image back before the run ends.
 */
export async function patchGroup(pass: RunPass, asks: Asks): Promise<RunResult> {
  const { patch, stopped } = pass.record;
  let known: Promise<PatchState | undefined> | undefined;
  const read = () => (known ??= readState(pass));
  if (!patch?.limit) return revertOnly(pass, await read());
  if (!stopped) {
    const state = await read();
    if (!state) return pass.stop("the group, or its setting patching, is gone");
    const wait = patch.beganAt
      ? await keepImage(pass, state)
      : await begin(pass, state, patch.limit);
    if (wait) return wait;
  }
  const result = await rollGroup(pass, asks, async () => toRoll(pass, await read()));
  if (result.kind !== "finish") return result;
  const state = await read();
  if (state) await judge(pass, state);
  return (await revert(pass, await readState(pass))) ?? result;
}

/** Undefined if the group is no longer patched. */
async function readState({ config, ports, asked, record }: RunPass) {
  const group = patchedGroups(config).find(({ name }) => name === asked.group);
  const fleet = group && (await ports.images.fleet(group));
  if (!group || !fleet) return undefined;
  const others = (await ports.runs.all()).filter(({ id }) => id !== record.id);
  return new PatchState(group, fleet, [...others, record]);
}

/** Waits for the run's turn, and chooses the image then: another group may have rejected one meanwhile. */
async function begin(pass: RunPass, state: PatchState, limit: Date): Promise<RunResult> {
  const { wanted: image, serving, fleet } = state;
  const why = pass.asked.dryRun ? undefined : await whyWait(pass, state);
  if (why) return stopIfLate(pass) ?? again(POLL_SECONDS, why);
  if (state.isRejected(fleet.newest)) pass.saw(`the newest image, ${fleet.newest}, was rejected`);
  if (!state.whyDue(limit)) return finish("done", "there is nothing to replace");
  pass.patch({ beganAt: pass.now });
  if (!image) return again(1, WRITTEN_DOWN_FIRST);
  const { launched: found } = fleet;
  const running = serving.map((each) => each.image);
  const isNew = found !== image || !state.hasPassedHere(image);
  // An image is on trial only if there is another to go back to.
  const usable = [found, ...running].filter((each) => state.isUsable(each));
  const previous = [...usable, state.fallback].find((each) => each && each !== image);
  pass.patch({
    image,
    found,
    ...(isNew && previous && { previous }),
    ...(running.every((each) => each === image) && { verdict: "passed" }),
  });
  return again(1, WRITTEN_DOWN_FIRST);
}

/** A trial that has no result by then waits for a node, and no longer holds up other groups. */
const TRIAL_SECONDS = 3_600;

async function whyWait(pass: RunPass, { group, wanted }: PatchState): Promise<string | undefined> {
  const { ports, config, record, now } = pass;
  const isAhead = ({ id, runbook, asked, patch }: RunRecord) => {
    if (id === record.id || runbook !== record.runbook || asked?.dryRun) return false;
    if (asked?.group === group.name) return !patch || patch.beganAt !== undefined;
    if (isServersGroup(config, String(asked?.group))) return true;
    const isOnTrial = wanted && patch?.image === wanted && !patch.verdict;
    return isOnTrial && secondsBetween(patch.beganAt ?? now, now) < TRIAL_SECONDS;
  };
  const ahead = (await ports.runs.unfinished()).find(isAhead);
  return ahead ? `run ${ahead.id} goes first` : whyHeld(pass, group.name);
}

async function whyHeld(pass: RunPass, group: PatchState["group"]["name"]) {
  const mode = (await pass.ports.control.modes())(group);
  return mode === "act" || pass.asked.dryRun ? undefined : `the mode of the group is ${mode}`;
}

/** How long Auto Scaling may still describe the version before. */
const STALE_SECONDS = 60;

/** Has the group launch the run's image. The run stops if that is rejected, or somebody else sets another one. */
async function keepImage(pass: RunPass, state: PatchState): Promise<RunResult | undefined> {
  const { image, found, setAt } = pass.record.patch ?? {};
  const { name, launched } = state.fleet;
  if (!image) return undefined;
  const failure = await judge(pass, state);
  if (failure || state.isRejected(image)) return pass.stop(failure ?? `${image} was rejected`);
  if (launched === image || (setAt && pass.asked.dryRun)) return undefined;
  if (setAt && secondsBetween(setAt, pass.now) < STALE_SECONDS) return again(5, NOT_SHOWN);
  if (setAt || launched !== found) {
    return pass.stop("somebody else has changed the image of the group");
  }
  const held = await whyHeld(pass, name);
  if (held) return stopIfLate(pass) ?? again(POLL_SECONDS, held);
  await pass.act(`had the group launch ${image} instead of ${launched}`, () =>
    pass.ports.images.launch(name, image, `Drover's run ${pass.record.id}`),
  );
  pass.patch({ setAt: pass.now });
  return again(1, NOT_SHOWN);
}

const NOT_SHOWN = "Auto Scaling has to show the new version of the launch template";

/** Once a group is rolled, all its machines get the same image. */
function toRoll({ record }: RunPass, state: PatchState | undefined): GroupToRoll | undefined {
  const { limit = record.askedAt, image } = record.patch ?? {};
  const old = state?.fleet.machines.filter(
    (machine) => machine.launchedAt < limit || (image && machine.image !== image),
  );
  const leftOver = old?.flatMap((each) => (state?.isRejected(each.image) ? each.id : [])) ?? [];
  return state && { ...state.fleet, outdated: new Set(old?.map(({ id }) => id)), leftOver };
}

/** The first machines of a large scale-out tell as much as all. */
const MAX_JUDGED = 20;

/**
 * Rejects a new image if a machine from it did not come up during the trial, or the roll has stopped because of
 * one. If no replacement was launched at all, the cause lies elsewhere.
 * @returns why it is rejected now.
 */
async function judge(pass: RunPass, { fleet }: PatchState): Promise<string | undefined> {
  const { patch: { image, previous, verdict, beganAt = pass.now } = {}, stopped } = pass.record;
  if (!previous || verdict === "rejected" || pass.asked.dryRun) return undefined;
  const ofImage = fleet.machines.filter((each) => each.image === image);
  const tried = ofImage.filter(({ launchedAt }) => launchedAt >= beganAt);
  const judged = verdict ? [] : tried.slice(-MAX_JUDGED);
  const failures = await Promise.all(judged.map((machine) => whyFailed(machine, pass)));
  const hasStopped = ofImage.some(({ id }) => id === stopped?.failedInstance);
  const cause = failures.find(Boolean) ?? (hasStopped && stopped?.why);
  if (!cause) return undefined;
  const why = `image ${image} is rejected, since ${cause}`;
  pass.patch({ verdict: "rejected" });
  pass.saw(why);
  return why;
}

async function whyFailed(
  { id, isEnding }: Machine,
  { ports }: RunPass,
): Promise<string | undefined> {
  const record = await ports.nodes.get(id).catch(ifUnreadable(undefined));
  // The work on its end replaces the record of its join, for a server within seconds.
  const why =
    record?.progress.join?.verdict?.why ?? (isEnding && (await ports.runs.whyAbandoned(id)));
  return why ? `${id} did not come up: ${why}` : undefined;
}

/** Takes back an image that is rejected or deleted, or that this run has set and not proved. @returns a wait, if it may not now. */
async function revert(pass: RunPass, state?: PatchState): Promise<RunResult | undefined> {
  if (!state || pass.asked.dryRun) return undefined;
  const { name, launched } = state.fleet;
  const { whyUnusable } = state;
  const former = whyUnusable ? state.fallback : state.beforeTrial(pass.record);
  const warm = state.rejectedWarm.map(({ id }) => id);
  if (!former && warm.length === 0) return undefined;
  const held = await whyHeld(pass, name);
  if (held) return again(POLL_SECONDS, `an image has to be taken back, but ${held}`);
  const { images } = pass.ports;
  if (former) {
    const why = whyUnusable ?? "has not finished its trial";
    await pass.act(
      `had the group launch ${former}${former === state.fleet.newest ? "" : " again"}, since ${launched} ${why}`,
      () => images.launch(name, former, `Drover's run ${pass.record.id}`),
    );
    pass.patch({ setAt: undefined });
  }
  if (warm.length > 0) {
    const action = `terminated ${warm.join(", ")} in the warm pool, since their image was rejected`;
    await pass.act(action, () => images.terminate(warm));
  }
  return undefined;
}

/** A deployment gives every group the newest image, rejected or not. */
async function revertOnly(pass: RunPass, state?: PatchState): Promise<RunResult> {
  const { stopped } = pass.record;
  if (stopped) return finish("stopped", stopped.why);
  return (await revert(pass, state)) ?? finish("done", "no machine was replaced");
}
