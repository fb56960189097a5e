import { setupsOf } from "../contracts/config/cluster.ts";
import type { GroupName } from "../contracts/ids.ts";
import { next } from "../engine/engine.ts";
import { ifUnreadable } from "../engine/stored.ts";
import { giveUp, type Pass, type Step, type StepResult } from "./pass.ts";

/** A script can fail for a transient reason, such as a lock of dnf, or a short outage of a package repository. */
const RETRY = { attempts: 3, seconds: 300 };

/**
 * Gives up on a new instance whose setup script keeps failing, and stores the failure for the sweep and for rolls. The step
 * never waits: a machine starts no agent until its script has succeeded, so the later checks hold the instance.
 */
export const checkSetup: Step = { name: "check the setup script", isOptional: true, run };

async function run(pass: Pass): Promise<StepResult> {
  const { instanceId, ports } = pass;
  const group = groupWithSetup(pass);
  if (!group || !ports.setups) return next;
  const failed = await ports.setups.failureOn(instanceId);
  if (!failed || (failed.attempts < RETRY.attempts && !pass.pastDeadline)) return next;
  const { why } = failed;
  if (await isUpToDate(pass, group)) {
    const isKnown = (await ports.setups.current()).some((each) => each.group === group);
    if (!isKnown && !pass.pastDeadline && pass.secondsSinceEvent < RETRY.seconds) return next;
    await ports.setups.add({ group, instanceId, why, at: pass.now });
  }
  giveUp(pass, why);
  return next;
}

/** Ends the failure of a group's setup script, since an instance has joined. */
export async function clearSetupFailure(pass: Pass): Promise<void> {
  const group = groupWithSetup(pass);
  if (group && (await isUpToDate(pass, group)))
    await pass.ports.setups?.clear(group).catch(ifUnreadable(undefined));
}

function groupWithSetup({ config, record: { group } }: Pass): GroupName | undefined {
  return group && setupsOf(config).has(group) ? group : undefined;
}

/** An outdated instance says nothing about the script and the image that its group launches now. */
async function isUpToDate({ ports, instanceId }: Pass, group: GroupName): Promise<boolean> {
  return !(await ports.templates.outdated(group)).has(instanceId);
}
