import type { GroupMember, ScalingGroup } from "../../core/cluster/ports/aws.ts";
import { nodesOf, policiesOf } from "../../core/contracts/config/groups.ts";
import type { AskedBy } from "../../core/contracts/events/runbooks.ts";
import { isInService, isTerminating } from "../../core/contracts/lifecycle.ts";
import type { RunNode } from "../../core/contracts/stored/run-item.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { again, finish } from "../../core/engine/engine.ts";
import { WRITTEN_DOWN_FIRST } from "../../core/nodes/pass.ts";
import { choose } from "./choose.ts";
import { CORDON_POLL_SECONDS, keepCordon, liftCordon, planCordon } from "./cordon.ts";
import { type Asks, askFlow, describe } from "./nodes.ts";
import { effectsOf, named, withFewRestarts } from "./outcome.ts";
import { stopIfLate } from "./roll.ts";
import type { RunPass, RunResult } from "./run.ts";
import { inProgress, MAX_CHECKED, withdrawBlocked } from "./window.ts";

const POLL_SECONDS = 10;
/** A blocked node gets another turn after the others. */
const MAX_ATTEMPTS = 2;

/** Drains all nodes of a group voluntarily, and terminates each with a decrement. It is a roll without replacements. */
export async function emptyGroup(pass: RunPass, asks: Asks): Promise<RunResult> {
  pass.record = { nodes: [], ...pass.record };
  await keepCordon(pass, (pass.asked as AskedBy<"Empty Group">).group);
  const result = await advance(pass, asks);
  if (result.kind === "finish") {
    await liftCordon(pass, "the run ends");
    return result;
  }
  const maxSeconds = pass.record.cordon ? CORDON_POLL_SECONDS : POLL_SECONDS;
  return { ...result, afterSeconds: Math.min(result.afterSeconds, maxSeconds) };
}

async function advance(pass: RunPass, asks: Asks): Promise<RunResult> {
  const { group: name, dryRun } = pass.asked as AskedBy<"Empty Group">;
  const followed = await askFlow(pass, asks);
  if (pass.record.stopped || (dryRun && pass.nodes.length > 0)) return followed;
  const [group] = await pass.ports.sizes.read([name]);
  if (!group) return finish("refused", `Auto Scaling has no group ${name}`);
  const why = whyNot(pass, group);
  if (why) return pass.nodes.length > 0 ? pass.stop(why) : finish("refused", why);
  const late = stopIfLate(pass);
  if (late) return late;
  const mode = (await pass.ports.control.modes())(name);
  if (mode !== "act" && !dryRun) return again(POLL_SECONDS, `the mode of the group is ${mode}`);
  if (withdrawBlocked(pass, true)) return again(1, WRITTEN_DOWN_FIRST);
  const staying = group.members.filter((member) => !isTerminating(member));
  const total =
    pass.nodes.length + staying.filter(({ instanceId }) => !pass.node(instanceId)).length;
  pass.record = { ...pass.record, total };
  const due = staying.filter((member) => !whySkipped(member, pass));
  const width = dryRun ? MAX_CHECKED : nodesOf(policiesOf(pass.config, name).budget.pool, total);
  const free = Math.min(due.length, width - inProgress(pass).length);
  if (free > 0 && (dryRun || (await planCordon(pass, staying)) !== "not yet"))
    return begin(pass, group, await choose(pass, due, free));
  return followed.kind === "again" ? followed : conclude(pass, group);
}

/** Asked in each pass, since a deployment can bring the pool back. */
function whyNot(
  { config, nodes, asked }: RunPass,
  { name, minSize }: ScalingGroup,
): string | undefined {
  const configured = config.groups.find((group) => group.name === name);
  const harmed = nodes.find(({ hasHarmed }) => hasHarmed);
  if (harmed) return `${harmed.nodeId} ${harmed.state}`;
  if (!configured) return `${name} is not a group of clients in the configuration`;
  if (asked.dryRun) return undefined;
  if (minSize > 0) return `the group has a minimum of ${minSize}: set it to 0`;
  return configured.capacity && "the group would grow again: remove its section capacity";
}

function whySkipped(member: GroupMember, pass: RunPass): string | undefined {
  const tried = pass.node(member.instanceId);
  const { withdrawnAt, number = 0 } = tried?.attempt ?? {};
  if (tried && !(tried.isOver && withdrawnAt && number < MAX_ATTEMPTS))
    return describe(tried) ?? "is still there";
  if (member.protectedFromScaleIn) return "is protected from scale-in";
  return isInService(member) ? undefined : `is ${member.lifecycleState}`;
}

function begin(
  pass: RunPass,
  { name: group }: ScalingGroup,
  chosen: readonly GroupMember[],
): RunResult {
  const added = chosen.map(({ instanceId: nodeId }): RunNode => {
    const { number = 0, firstAt = pass.now } = pass.node(nodeId)?.attempt ?? {};
    return {
      nodeId,
      group,
      decrement: true,
      attempt: { number: number + 1, at: pass.now, firstAt },
    };
  });
  pass.saw(`next: ${added.map(({ nodeId }) => nodeId).join(", ")}`);
  const others = pass.nodes.filter(({ nodeId }) => !added.some((each) => each.nodeId === nodeId));
  pass.record = {
    ...pass.record,
    nodes: [...withFewRestarts(others), ...added],
    waiting: undefined,
  };
  return again(1, WRITTEN_DOWN_FIRST);
}

function conclude(pass: RunPass, { members, desiredCapacity }: ScalingGroup): RunResult {
  const isChanging = members.some(
    (member) => isTerminating(member) || member.lifecycleState.startsWith("Pending"),
  );
  if (isChanging) return again(POLL_SECONDS, "Auto Scaling is launching or terminating instances");
  const removed = `${counted(pass.nodes.filter(({ hasFailed }) => !hasFailed).length, "instance")} terminated`;
  const effects = effectsOf(pass.nodes);
  if (members.length === 0 && desiredCapacity === 0)
    return finish("done", `${removed}, and the group is empty${effects}`);
  const left = members.map((member) => `${member.instanceId} ${whySkipped(member, pass)}`);
  const why =
    named(left, "; ") || `a size of ${desiredCapacity} without instances: set the size to 0`;
  return finish("incomplete", `${removed}; left: ${why}${effects}`);
}
