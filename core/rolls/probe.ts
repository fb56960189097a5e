import type { ProbeRun } from "../cluster/ports/probes.ts";
import { CODES } from "../contracts/stored/table.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { waitFor } from "../engine/engine.ts";
import { mayProbe, UNPLACED_SECONDS } from "../health/probe.ts";
import { statusOf } from "../nodes/status.ts";
import { groupOf } from "./group.ts";
import { proven } from "./new-instances.ts";
import { type Roll, type RunResult, unlessDenied } from "./roll.ts";

const POLL_SECONDS = 2;
/** Longer than a probe of healing's and the roll's own take together. */
const TIMEOUT_SECONDS = 600;

/** Probes the first new node before any service moves there. Only a failure stops the roll, not a probe that can't run. */
export function awaitProbe(roll: Roll): RunResult | undefined {
  const { record, policies, now } = roll;
  const group = groupOf(roll);
  const ids = proven(record, group).flatMap(({ id }) => id ?? []);
  const id = ids.find((each) => each === record.probe?.id) ?? ids[0];
  if (!id || roll.isServers || (record.probe?.isOver && !group.outdated.has(record.probe.id)))
    return undefined;
  if (record.probe?.id !== id) {
    endProbe(roll);
    const [node] = unlessDenied(() => roll.readEach("nomadNode", [id])) ?? [];
    // The job of a kept volume is on the new node as soon as that has joined.
    const isDue = node && mayProbe(policies, node) && !policies.disruption.keptMounts;
    roll.update({
      probe: { id, at: now, ...(isDue ? { nomadNodeId: node.id } : { isOver: true }) },
    });
  }
  const run = probeRunOf(roll);
  if (!run) return undefined;
  const seconds = secondsBetween(run.at, now);
  const conclude = (note: string): undefined => {
    roll.notes.push(`${id} ${note}`);
    endProbe(roll);
  };
  const wait = waitFor(
    CODES.replacements,
    POLL_SECONDS,
    "the first new node has to pass a probe",
    id,
  );
  if (seconds > TIMEOUT_SECONDS) return conclude("was not probed: the probe had no result in time");
  if (isHealingProbing(roll)) return wait;
  const result = unlessDenied(() => roll.read("probe"));
  switch (result?.kind) {
    case "not-started":
      roll.actions.push({ kind: "start-probe", run });
      return wait;
    case "running":
      return wait;
    case "passed":
      return conclude("has passed its probe");
    case "failed":
      return roll.stop(`the new node ${id} has failed its probe: ${result.why}`, id);
    default:
      if (result?.kind === "unplaced" && seconds < UNPLACED_SECONDS) return wait;
      return conclude(`was not probed: ${result?.why ?? "Nomad denies access"}`);
  }
}

/** Removes the job of the roll's probe. */
export function endProbe(roll: Roll): undefined {
  const { probe } = roll.record;
  const run = probeRunOf(roll);
  if (!probe || !run) return;
  if (!isHealingProbing(roll)) roll.actions.push({ kind: "end-probe", run });
  roll.update({ probe: { ...probe, isOver: true } });
}

/** @returns undefined unless the roll's probe is in progress. */
export function probeRunOf(roll: Roll): ProbeRun | undefined {
  const { probe } = roll.record;
  if (!probe?.nomadNodeId || probe.isOver) return undefined;
  return { nodeId: probe.nomadNodeId, at: probe.at, job: roll.policies.heal.probeJob };
}

/** A node has one probe job, so two runs would keep replacing each other. Healing goes first. */
function isHealingProbing(roll: Roll): boolean {
  const [record] = roll.readEach("record", [roll.record.probe?.id ?? []].flat());
  return typeof record === "object" && statusOf(record).isProbing;
}
