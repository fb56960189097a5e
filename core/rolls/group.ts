import type { GroupMember } from "../cluster/ports/aws.ts";
import { patchedGroups } from "../contracts/config/patching.ts";
import { isTerminating } from "../contracts/lifecycle.ts";
import { PatchState } from "./images.ts";
import type { Roll } from "./roll.ts";
import type { GroupToRoll } from "./view.ts";

/** The run's group, with the instances to remove as `outdated`. Undefined if the group does not exist. */
export function findGroup(roll: Roll): GroupToRoll | undefined {
  const { runbook, patch } = roll.record;
  if (patch) return findGroupToPatch(roll);
  if (runbook !== "Empty Group") return roll.read("group");
  const group = roll.read("size");
  const outdated = new Set(group?.members.map(({ instanceId }) => instanceId));
  return group && { ...group, outdated, leftOver: [] };
}

/** Like `findGroup`, for the steps that run after the check that the group exists. */
export function groupOf(roll: Roll): GroupToRoll {
  return findGroup(roll) as GroupToRoll;
}

/** The group as patching sees it. A machine is outdated if it is too old, or has another image than the run's. */
function findGroupToPatch(roll: Roll): GroupToRoll | undefined {
  const { config, record } = roll;
  const patched = patchedGroups(config).find(({ name }) => name === roll.groupName);
  const fleet = patched && roll.read("fleet");
  if (!patched || !fleet) return undefined;
  const state = new PatchState(patched, fleet, [...roll.read("runs"), record]);
  const { limit = record.askedAt, image } = record.patch ?? {};
  const old = fleet.machines.filter(
    (machine) => machine.launchedAt < limit || (image && machine.image !== image),
  );
  const leftOver = old.flatMap((each) => (state.isRejected(each.image) ? each.id : []));
  return { ...fleet, outdated: new Set(old.map(({ id }) => id)), leftOver };
}

export function outdatedIn({ members, outdated }: GroupToRoll): GroupMember[] {
  return members.filter((each) => outdated.has(each.instanceId) && !isTerminating(each));
}
