import { orUnread } from "../../core/cluster/failed-calls.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { again, next } from "../../core/engine/engine.ts";
import { readCurrentNode } from "../../core/nodes/node.ts";
import {
  giveUpOnMachine,
  type JoinPass,
  type JoinStep,
  noteTakeover,
  noteVolumeWait,
} from "./state.ts";

/** The machine's report is untrusted text. */
const MAX_CHARACTERS = 500;

/** As mount-kept-volumes.sh says it. That is normal while the former instance shuts down. */
const STILL_ATTACHED = /^kept volume \S+ for \S+ is still attached to (i-\w+)/;

/** Follows the machine's report on its kept volumes, which it mounts before it starts Nomad. */
export const awaitMount: JoinStep = {
  name: "mount the kept volumes",
  async run(pass) {
    const { introductions } = pass.ports;
    if (!pass.isLaunchingIntoKeptPool || !pass.joining.introduced || !introductions) return next;
    const report = await orUnread(pass, introductions.report(pass.nodeId));
    const { mounted, mountError } = report && "pulled" in report ? report : {};
    if (mounted) noteTakeover(pass, { volumes: oneLine(mounted.join(", "), MAX_CHARACTERS) });
    const { unproven } = pass.record.progress.takeover ?? {};
    // If Nomad runs, the machine has only failed to report its success.
    if (!mountError || (await readCurrentNode(pass))) {
      // Without proof that the volume is free, only the result of a mount ends the wait for it.
      if (unproven ? (mounted ?? mountError) : report) noteVolumeWait(pass, undefined);
      return next;
    }
    const error = oneLine(mountError, MAX_CHARACTERS);
    const [, holder] = STILL_ATTACHED.exec(error) ?? [];
    // A new instance would find the volume in use too, and EC2 may grant none.
    if (await isShuttingDown(pass, holder)) pass.allow(pass.joinPolicy.timeoutSeconds);
    if (await reportVolumeWait(pass, error, holder !== undefined)) return next;
    if (!pass.pastDeadline) return again(pass.joinPolicy.pollSeconds, error);
    giveUpOnMachine(pass, error);
    return next;
  },
};

async function isShuttingDown({ ports }: JoinPass, holder: string | undefined): Promise<boolean> {
  const { data: id } = InstanceId.safeParse(holder);
  return id !== undefined && (await ports.compute.instance(id))?.state === "shutting-down";
}

/** Longer than an ordinary shutdown and detachment. */
const EXPECTED_SECONDS = 240;

/**
 * Tells the owner, once, what keeps the machine from its kept volumes, and raises the alarm if that lasts. An outdated machine is
 * given up: its launch template names the volumes, so after a restore it would try the former ones until its timeout.
 * @param isExpected the cause usually ends by itself, and counts only once it has lasted.
 * @returns whether the machine was given up.
 */
export async function reportVolumeWait(
  pass: JoinPass,
  cause: string,
  isExpected: boolean,
): Promise<boolean> {
  const { ports, instanceId: nodeId, group, now: at } = pass;
  const { since = at, isReported } = pass.joining.volumeWait ?? {};
  noteVolumeWait(pass, { since, isReported });
  const hasLasted = pass.pastDeadline || secondsBetween(since, at) >= EXPECTED_SECONDS;
  if (isExpected && !hasLasted) return false;
  if (group && pass.mode === "act" && (await ports.templates.outdated(group)).has(nodeId)) {
    giveUpOnMachine(pass, `its launch template is outdated, and ${cause}`);
    return true;
  }
  if (hasLasted) ports.metrics.count(METRICS.keptVolumeFailed);
  if (isReported) return false;
  const why = `the pool's jobs are down, since ${cause}. See drover docs alarms volume-not-mounted`;
  const detail = { nodeId, group, why, at, seen: [] };
  await ports.outcomes.tell({ ...detail, flow: "join-client", outcome: "reported" });
  noteVolumeWait(pass, { since, isReported: true });
  return false;
}
