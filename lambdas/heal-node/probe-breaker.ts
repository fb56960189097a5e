import { nodesOf } from "../../core/contracts/config/groups.ts";
import type { GroupName } from "../../core/contracts/ids.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { later } from "../../core/contracts/util/time.ts";
import { again, next } from "../../core/engine/engine.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { FAILED_PROBES, findFailedReplacement } from "../../core/health/breaker.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { endOfTolerance, POLL_SECONDS } from "./probe.ts";
import { releaseSlotWhileBlocked } from "./replace.ts";
import type { HealPass, HealStep } from "./state.ts";

const PAUSE_SECONDS = 60;

/**
 * Lets a node with failing tasks be replaced only after another probe has failed, and only while the cause does not
 * seem to lie elsewhere.
 */
export const confirmReplacement: HealStep = {
  name: "confirm the replacement",
  async run(pass) {
    const { verdict, healing, ports, group, now } = pass;
    if (verdict.name !== "tasks-failing" || !group) return next;
    const { result, at = now } = healing.probe ?? {};
    if (result !== "failed" || at < later(endOfTolerance(pass), healing.restart?.endedAt ?? at)) {
      const seconds = result ? pass.policies.heal.pollSeconds : POLL_SECONDS;
      return again(seconds, "another probe has to fail before the node is replaced");
    }
    const why = await findProbeBreakerBlock(pass, group);
    if (!why) return next;
    ports.metrics.count(METRICS.healBreakerOpen);
    return (await releaseSlotWhileBlocked(pass)) ?? again(PAUSE_SECONDS, why);
  },
};

/** Two nodes may well break at the same time, even in a small group. */
const MAX_COINCIDENT = 2;

/** @returns why no node of the group is replaced for failing tasks now. */
async function findProbeBreakerBlock(
  pass: HealPass,
  group: GroupName,
): Promise<string | undefined> {
  const { ports, policies, nodeId, mode } = pass;
  const failures = await readFailures(pass, group);
  const replacement = findFailedReplacement(failures);
  if (replacement) {
    return `tasks also fail on the new instance ${replacement}, so the image of group ${group} is the likely cause: roll the group to a good image`;
  }
  const { unhealthy, windowSeconds } = policies.heal.breaker;
  const size = (await ports.autoScaling.group(group))?.desiredCapacity ?? 0;
  // If many nodes fail their probes, the probe itself may be wrong, so only one node is replaced in each window.
  if (failures.length <= Math.max(MAX_COINCIDENT, nodesOf(unhealthy, size)) || mode !== "act")
    return undefined;
  const answer = await ports.breaker.ask("replace", group, nodeId, { most: 1, windowSeconds });
  if (answer !== "open") return undefined;
  return `many nodes of group ${group} fail their probes, so the probe or the image may be the cause: only one is replaced within ${windowSeconds / 60} min`;
}

/** The group's nodes that have lately failed a probe, without those that have recovered. */
async function readFailures(
  { ports, nodeId: self }: HealPass,
  group: GroupName,
): Promise<Parameters<typeof findFailedReplacement>[0]> {
  const counted = await ports.breaker.counted("probe", group, FAILED_PROBES.windowSeconds);
  const failures = counted.map(async (each) => {
    const [record, instance] = await Promise.all([
      ports.nodes.get(each.nodeId).catch(ifUnreadable(undefined)),
      ports.compute.instance(InstanceId.parse(each.nodeId)),
    ]);
    const hasRecovered = each.nodeId !== self && record && !statusOf(record).failingTasks;
    return hasRecovered ? [] : [{ ...each, launchedAt: instance?.launchedAt }];
  });
  return (await Promise.all(failures)).flat();
}
