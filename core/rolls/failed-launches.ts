import { instanceIdsOf } from "../cluster/group-size.ts";
import type { InstanceId } from "../contracts/ids.ts";
import { isInService } from "../contracts/lifecycle.ts";
import { isReplaced } from "../contracts/stored/run-item.ts";
import type { Finish } from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import { findGroup } from "./group.ts";
import { proven } from "./new-instances.ts";
import { MAX_NAMED } from "./outcome.ts";
import { findMachineFailure, revertImage, stateOf } from "./patching.ts";
import { orError, type Roll, type RunOutcome, type RunResult, unlessDenied } from "./roll.ts";

/**
 * Concludes an owner's roll whose new machines have failed, since the group's next repair would fail too. The failure is stored
 * for the sweep, which reports it until the group launches something else, or a roll has finished. If Drover may take the image back, it does.
 */
export function concludeFailedLaunches(roll: Roll, result: Finish<RunOutcome>): Finish<RunOutcome> {
  const { runbook, patch, known, stopped } = roll.record;
  if (runbook !== "Roll Group" || roll.asked.dryRun) return result;
  const hasRolled = result.outcome !== "stopped" && roll.nodes.some(isReplaced);
  if (hasRolled) roll.actions.push({ kind: "clear-launches" });
  if (patch || !known || result.outcome === "done" || stopped?.isExplainedByJob) return result;
  // An operator has to be able to stop a run during an outage.
  const remedy = stopped?.isRequested ? orError(() => reportFailure(roll)) : reportFailure(roll);
  return typeof remedy === "string" ? { ...result, why: `${result.why}; ${remedy}` } : result;
}

/** @returns the text for the outcome; undefined unless a machine of the current launch template has failed. */
function reportFailure(roll: Roll): string | undefined {
  const { id: run, askedAt, continuedAt = askedAt, stopped } = roll.record;
  const [group, launches] = [findGroup(roll), roll.read("launches")];
  if (!group || !launches) return undefined;
  const { digest, machines, serving } = launches;
  // Once a new machine serves, a failed join says little about the launch template.
  const why = findMachineFailure(
    roll,
    machines,
    proven(roll.record, group).length > 0 ? undefined : continuedAt,
  );
  if (!why) return undefined;
  const failure = {
    group: group.name,
    run,
    why,
    at: roll.now,
    digest,
    serving,
    hadJoined: hasStoppedAfterJoin(roll, why),
  };
  if (stopped) roll.update({ stopped: { ...stopped, failedDigest: digest } });
  // A failing setup script is reported already.
  if (!roll.read("setupFailure")) roll.actions.push({ kind: "report-launches", failure });
  return (
    rejectImage(roll) ?? "the group still launches failing machines: correct its launch template"
  );
}

/** Whether the failure is that of a client that had joined, as when tasks fail on it. */
function hasStoppedAfterJoin(roll: Roll, why: string): boolean {
  const { why: whyStopped, failedInstance: id, awaitedSince } = roll.record.stopped ?? {};
  if (roll.isServers || !id || why !== whyStopped) return false;
  return (
    !awaitedSince || unlessDenied(() => roll.readEach("nomadNode", [id]))?.[0]?.status === "ready"
  );
}

/**
 * Rejects the image as patching does, if nothing else has changed. An older version of the template is no way back: its
 * installer may be unreadable, and its user data may name an abandoned volume.
 * @returns the text for the outcome.
 */
function rejectImage(roll: Roll): string | undefined {
  const state = stateOf(roll);
  const image = state?.fleet.launched;
  if (!state || !image) return undefined;
  const replaced = state.fleet.machines.filter(({ id }) => roll.node(id));
  const working = [...state.serving, ...replaced].find(
    (each) => each.image !== image && state.isUsable(each.image),
  );
  // Somebody may have deleted that machine's version of the template.
  const isOnlyImage =
    working && orError(() => roll.readEach("differsOnlyInImage", [working.id])[0]);
  if (!isOnlyImage || isOnlyImage instanceof PortError) return undefined;
  roll.updateImagePatching({ image, previous: working.image, verdict: "rejected" });
  return `image ${image} is rejected, and the group returns to ${working.image}`;
}

/** What a stopped roll adds to its outcome about the nodes that keep the suspected image, since Nomad still places jobs there. */
export function describeSuspects(roll: Roll): string {
  // Only patching is known to have changed nothing but the image.
  const what = `the suspected ${roll.record.patch ? "image" : "image or launch template"}`;
  // An operator has to be able to stop a run during an outage.
  const suspects = orError(() => findSuspects(roll));
  if (suspects instanceof PortError) return `; the nodes with ${what} could not be read`;
  if (suspects.length === 0) return "";
  const more = suspects.length > MAX_NAMED ? `, and ${suspects.length - MAX_NAMED} more` : "";
  return `; ${what} is still on ${suspects.slice(0, MAX_NAMED).join(", ")}${more}`;
}

/** Includes the instances that have joined since the roll has stopped, such as the replacement of an evacuated node. */
function findSuspects(roll: Roll): InstanceId[] {
  const { patch, stopped } = roll.record;
  if (!stopped) return [];
  const suspects = new Set(stopped.isExplainedByJob ? [] : roll.surge.avoid);
  if (patch?.verdict === "rejected") {
    for (const { id, image } of roll.read("fleet")?.machines ?? [])
      if (image === patch.image) suspects.add(id);
  } else if (stopped.failedDigest) {
    const launches = roll.read("launches");
    // The owner may have corrected the launch template meanwhile.
    if (launches?.digest === stopped.failedDigest)
      for (const id of launches.serving) suspects.add(id);
  }
  if (suspects.size === 0) return [];
  const serving = roll.read("size")?.members.filter(isInService) ?? [];
  return instanceIdsOf(serving).filter((id) => suspects.has(id));
}

/** Runs once the verdict of `rejectImage` is stored, and before failing nodes are replaced. */
export function revertRejectedImage(roll: Roll): RunResult | undefined {
  const { patch } = roll.record;
  return patch && !patch.limit ? revertImage(roll) : undefined;
}
