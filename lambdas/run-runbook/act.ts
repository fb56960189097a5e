import type { SizedGroup } from "../../core/cluster/group-size.ts";
import { lowerSize } from "../../core/cluster/group-size.ts";
import type { ProbeRun } from "../../core/cluster/ports/probes.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { GroupName } from "../../core/contracts/ids.ts";
import {
  groupOfRun,
  isReplaced,
  type RunNode,
  requestKey,
} from "../../core/contracts/stored/run-item.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { cordonNodes, liftCordons } from "../../core/nodes/cordons.ts";
import { asksOf, isDryRun } from "../../core/rolls/follow.ts";
import type { RollAction } from "../../core/rolls/roll.ts";
import type { RollView, RunRecord } from "../../core/rolls/view.ts";
import type { RunPass } from "./run.ts";

/**
 * Whether the record has to be stored before the action: a flow reads its request from the record, and a later pass needs the
 * record to undo a change.
 */
export function mustStoreBeforeAction(
  action: RollAction,
  record: RunRecord,
  stored: RunRecord,
): boolean {
  if (action.kind !== "ask") return ["cordon", "raise-maximum", "raise-size"].includes(action.kind);
  const known = [...(stored.nodes ?? []), ...(stored.surge?.surplus ?? [])];
  return action.nodes.some(
    (node) =>
      node.attempt &&
      !known.some(
        (each) =>
          each.nodeId === node.nodeId &&
          each.attempt &&
          requestKey(stored, each) === requestKey(record, node),
      ),
  );
}

/** Carries an action out, and notes its result in the record and the journal. @throws {PortError} */
export async function carryOut(
  action: RollAction,
  pass: RunPass,
  view: RollView,
): Promise<unknown> {
  const { sizes, images } = pass.ports;
  const group = groupOfRun(pass.record) as GroupName;
  switch (action.kind) {
    case "ask":
      return sendRequests(pass, action.nodes);
    case "cordon":
      return cordon(pass);
    case "uncordon":
      return uncordon(pass, group, action.why);
    case "raise-maximum":
      return pass.act(
        `raised the group's maximum size from ${action.from} to ${action.to}, since the pool is full`,
        () => sizes.setMaximum(group, action.to),
      );
    case "lower-maximum":
      return pass.act(
        `lowered the group's maximum size from ${action.from} to ${action.to} again`,
        () => sizes.setMaximum(group, action.to),
      );
    case "raise-size":
      return raiseSize(pass, group, action);
    case "lower-size":
      return lowerGroupSize(pass, view.parts.size as SizedGroup, action.to);
    case "start-probe":
      return startProbe(pass, action.run);
    case "end-probe":
      return (await pass.ports.nomad()).endProbe(action.run);
    case "try-image":
    case "revert-image": {
      await pass.act(action.text, () =>
        images.launch(group, action.image, `Drover's run ${pass.record.id}`),
      );
      // The setup script is only known to fail on the image that is taken back.
      if (action.kind === "revert-image") await pass.ports.setups.clear(group, pass.record.askedAt);
      const setAt = action.kind === "try-image" ? pass.now : undefined;
      return pass.update({ patch: { ...pass.record.patch, setAt } });
    }
    case "report-launches":
      return pass.ports.failedLaunches.put(action.failure);
    case "clear-launches": {
      const { failedLaunches } = pass.ports;
      const all = await failedLaunches.all().catch(ifUnreadable([]));
      const failure = all.find((each) => each.group === group && each.hadJoined);
      return failure && failedLaunches.remove(failure);
    }
    case "terminate": {
      const text = `terminated ${action.ids.join(", ")} in the warm pool, since their image was rejected`;
      return pass.act(text, () => images.terminate(action.ids));
    }
  }
}

/** Sends the run's request for these nodes to the flow that handles it. */
async function sendRequests(
  { record, asked, config, ports, now }: RunPass,
  nodes: readonly RunNode[],
): Promise<void> {
  const { flow } = asksOf(record, config);
  const hints = nodes.map(({ nodeId, group, attempt }) => ({
    nodeId,
    hint: {
      key: requestKey(record, { nodeId, attempt }),
      reason: flow === "heal-node" ? "asked-to-heal" : "asked",
      group,
      occurredAt: now,
      why: `${record.runbook} (run ${record.id}), for ${asked.by ?? "somebody"}: ${asked.why}`,
      run: record.id,
      ...(isDryRun(record) && !record.stopped && { dryRun: true as const }),
    } as const,
  }));
  await ports.hints.send(flow, hints);
}

async function startProbe(pass: RunPass, run: ProbeRun): Promise<void> {
  const { probe } = pass.record;
  if (!probe) return;
  const start = await (await pass.ports.nomad()).startProbe(run);
  if (start.kind === "started") return pass.did(`started a probe on ${probe.id}`);
  if (start.kind === "cannot-run") pass.saw(`${probe.id} was not probed: ${start.why}`);
  pass.update({ probe: { ...probe, isOver: true } });
}

async function cordon(pass: RunPass): Promise<void> {
  const { cordon } = pass.record;
  if (!cordon) return;
  const nomad = await pass.ports.nomad();
  const { cordoned, others } = kindsOfNodes(pass);
  const text = `made ${cordon.nodes.length} ${cordoned} ineligible, so that allocations move to ${others} ones`;
  await pass.act(text, () => cordonNodes(cordon.nodes, nomad));
  pass.update({ cordon: { ...cordon, isSet: true } });
}

/** Once a failing task has stopped the roll, the roll cordons the new nodes instead of the outdated ones. */
function kindsOfNodes({ record }: RunPass): { cordoned: string; others: string } {
  const { cordon, surge } = record;
  const siblings = cordon?.siblings ? ` and nodes of ${listed(cordon.siblings)}` : "";
  return cordon?.nodes.every(({ nodeId }) => surge?.avoid?.some((id) => id === nodeId))
    ? { cordoned: "new nodes", others: "old" }
    : { cordoned: `outdated nodes${siblings}`, others: "new" };
}

/**
 * Lifts the roll's cordons. Nodes that must stay cordoned for a system job stay in the record's `cordon`. If a Nomad call
 * fails, that list is left unchanged.
 */
async function uncordon(pass: RunPass, group: GroupName, why: string): Promise<void> {
  const { cordon, nodes = [] } = pass.record;
  if (!cordon) return;
  // The nodes with a requested drain go first. Such a drain may take over the cordon at any moment, and a late uncordon
  // could make its node eligible again.
  const { requested = [], others = [] } = Object.groupBy(cordon.nodes, ({ nodeId }) => {
    const node = nodes.find((each) => each.nodeId === nodeId);
    if (node?.isOver && (isReplaced(node) || (node.decrement && !node.hasFailed))) return "gone";
    return node && !node.isOver ? "requested" : "others";
  });
  const { nodePool } = policiesOf(pass.config, group).join;
  const { left, hold, drained } = await liftCordons(
    [requested, others],
    { nodePool, at: cordon.at, sinceOf: ({ lastDrainAt }) => lastDrainAt ?? cordon.at },
    { ...pass.ports, nomad: await pass.ports.nomad() },
    pass.now,
  );
  for (const id of drained) pass.saw(`${id} stays ineligible: somebody has drained it`);
  const { cordoned } = kindsOfNodes(pass);
  if (hold && hold.why !== cordon.heldBy) pass.saw(`${cordoned} stay cordoned, since ${hold.why}`);
  if (!hold) pass.did(`made the ${cordoned} eligible again: ${why}`);
  pass.update({
    cordon: hold && { ...cordon, nodes: left, heldBy: hold.why },
    uncordonedAt: pass.now,
  });
}

/** Reads the size again before raising it: Auto Scaling has no conditional write, and scale-pools may have changed the size. */
async function raiseSize(
  pass: RunPass,
  group: GroupName,
  { from, to }: { readonly from: number; readonly to: number },
): Promise<void> {
  const { sizes } = pass.ports;
  const [fresh] = await sizes.read([group]);
  const { surge } = pass.record;
  // An earlier pass has already raised the size, and the view was stale.
  if (fresh && fresh.desiredCapacity >= to) return;
  if (fresh?.desiredCapacity !== from)
    return pass.update({ surge: surge && { ...surge, raiseTo: undefined } });
  await pass.act(
    `raised the desired capacity from ${from} to ${to}, so that new nodes join first`,
    () => sizes.setSize(group, to),
  );
}

async function lowerGroupSize(
  pass: RunPass,
  group: SizedGroup,
  to: number | undefined,
): Promise<void> {
  const { surge } = pass.record;
  const { protection, isLowered } = await lowerSize(
    pass.ports.sizes,
    group,
    to,
    surge?.protection,
    pass.now,
  );
  pass.update({ surge: surge && { ...surge, protection } });
  if (isLowered)
    pass.did(`lowered the desired capacity from ${group.desiredCapacity} to ${to} again`);
}
