import { instanceIdsOf } from "../cluster/group-size.ts";
import type { ScalingGroup } from "../cluster/ports/aws.ts";
import { policiesOf } from "../contracts/config/groups.ts";
import type { GroupName, InstanceId } from "../contracts/ids.ts";
import { isInService } from "../contracts/lifecycle.ts";
import { type Finish, finish, secondsWaitedFor, waitFor } from "../engine/engine.ts";
import { describeTakeover, statusOf } from "../nodes/status.ts";
import { healthOf } from "./replacements.ts";
import type { Roll, RunOutcome, RunResult } from "./roll.ts";

const AWAITS_NODE = "kept-pool-without-node";
const POLL_SECONDS = 5;

/**
 * Completes the result of a run that replaces nodes in pools with kept volumes. A run that leaves such a pool without a node is
 * not done, whatever downtime it accepts. Otherwise the outcome names the volumes that serve, which a restore has changed.
 */
export function concludeKeptPools(roll: Roll, result: Finish<RunOutcome>): RunResult {
  const { record, nodes, asked } = roll;
  const isReplacing = record.runbook === "Roll Group" || record.runbook === "Replace Nodes";
  const hasRun = result.outcome === "done" || result.outcome === "incomplete";
  const isIdlePatching = record.patch && nodes.length === 0;
  if (!isReplacing || !hasRun || asked.dryRun || isIdlePatching) return result;
  if (keptGroupsOf(roll).length === 0) return result;
  const pools = roll.read("keptPools").filter(({ desiredCapacity }) => desiredCapacity > 0);
  const lacking = pools.find(
    (pool) => !hostsOf(roll, pool).some(({ health }) => health === "well"),
  );
  if (lacking) return concludeWithoutNode(roll, lacking, result);
  const takeovers = pools.flatMap((pool) => hostsOf(roll, pool)).flatMap(({ text }) => text ?? []);
  // After a restore, the join may have replaced a machine that could not mount the former volume.
  const isUntouched = nodes.length === 0 && result.outcome === "done";
  const why = isUntouched ? "no instance is outdated" : result.why;
  return finish(result.outcome, [why, ...takeovers].join("; "));
}

/** Waits for an instance that may still join, for the time of one join. */
function concludeWithoutNode(
  roll: Roll,
  pool: ScalingGroup,
  result: Finish<RunOutcome>,
): RunResult {
  const { record, nodes, config, now } = roll;
  const latest = pool.members.at(-1)?.instanceId;
  const more = latest ? `drover history ${latest}` : "the group's scaling activities";
  const why = `${pool.name} has no healthy node for its kept volumes: see ${more}`;
  // A restart without an end means that the drain has waited for the replacement already.
  const hasFailed =
    nodes.some(
      (node) => node.hasFailed || node.restarts?.some((it) => it.gapSeconds === undefined),
    ) || hostsOf(roll, pool).some(({ health }) => health === "ill");
  const { timeoutSeconds } = policiesOf(config, pool.name).join;
  return !hasFailed && secondsWaitedFor(record, AWAITS_NODE, now) < timeoutSeconds
    ? waitFor(AWAITS_NODE, POLL_SECONDS, why)
    : finish("incomplete", `${result.why}; ${why}`);
}

/** The run's groups that have kept volumes. */
export function keptGroupsOf({ config, groupName, nodes }: Roll): GroupName[] {
  const names = new Set([groupName, ...nodes.flatMap(({ group }) => group ?? [])]);
  return [...names].filter((name) => policiesOf(config, name).disruption.keptMounts);
}

/** The pool's instances in service. Beside the new one, a dead zone can still have the former. */
function hostsOf(roll: Roll, { members }: ScalingGroup) {
  const ids = instanceIdsOf(members.filter(isInService));
  return roll.readEach("record", ids).map((record, index) => {
    const id = ids[index] as InstanceId;
    const isNew = typeof record === "object" && !roll.node(id);
    const { volumes, unproven, unprovenAt } = (isNew && statusOf(record).takeover) || {};
    const isWithinRun = unprovenAt !== undefined && unprovenAt >= roll.record.askedAt;
    const clauses = describeTakeover({ volumes, unproven: isWithinRun ? unproven : undefined });
    const text = clauses.length > 0 ? `${id} ${clauses.join(", and ")}` : undefined;
    return { health: healthOf(record, roll.now), text };
  });
}
