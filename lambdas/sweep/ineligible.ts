import { holderOf } from "../../core/cluster/holder.ts";
import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { DRAIN_META_KEY } from "../../core/contracts/names.ts";
import type { Holder, IneligibleNodes } from "../../core/contracts/stored/sweep-item.ts";
import { formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import { isDrainedByRestart } from "../../core/nodes/others.ts";
import type { NodeRecord } from "../../core/nodes/record.ts";
import { statusOf } from "../../core/nodes/status.ts";
import type { Faults } from "./faults.ts";
import type { SweepPorts } from "./ports.ts";
import { inService, isReady, type PlacedNode, type Survey } from "./survey.ts";
import { rotatingSlice, type TryCall } from "./sweeper.ts";

type Entry = IneligibleNodes["nodes"][number];

/** Limits the sweep's item. */
const MAX_REMEMBERED = 300;
/** A node is read when it has changed. Further nodes are left to the next sweep. */
const MAX_READ = 25;

/** Notes whose drain or cordon keeps each node ineligible, apart from Drover's own drains. @returns the state for the next sweep. */
export async function trackIneligible(
  survey: Survey,
  before: IneligibleNodes | undefined,
  { nomad, records }: SweepPorts,
  tryCall: TryCall,
): Promise<IneligibleNodes | undefined> {
  if (!survey.nodes || !survey.members) return before;
  const known = new Map(before?.nodes.map((each) => [each.nomadNodeId, each]));
  const all = [...survey.nodes]
    .flatMap(([id, nodes]) => (survey.members?.has(id) && (nodes.find(isReady) ?? nodes[0])) || [])
    .filter(({ eligible }) => !eligible)
    // A new node is expected to be ineligible until its instance is in service.
    .filter(({ isUndecided, instanceId }) => !isUndecided || inService(survey, instanceId))
    .filter(
      ({ id, lastDrain }) =>
        known.has(id) || lastDrain?.status !== "draining" || !lastDrain.meta[DRAIN_META_KEY],
    );
  // Only a drain makes a node somebody else's, so the drained nodes come first.
  const tracked = all
    .toSorted((a, b) => Number(!a.lastDrain) - Number(!b.lastDrain))
    .slice(0, MAX_REMEMBERED);
  const hasChanged = ({ id, modifyIndex = 0 }: PlacedNode): boolean =>
    known.get(id)?.modifyIndex !== modifyIndex;
  const findHolder = async (node: NomadNode, id: InstanceId): Promise<Holder | undefined> => {
    const holder = holderOf(node, before);
    if (holder !== "others" || known.get(node.id)?.holder === holder) return holder;
    const record = (await records.records([id])).get(id);
    const isOwn =
      typeof record === "object" && isDrainedByRestart({ record, now: survey.at }, node);
    return isOwn ? "agent" : holder;
  };
  const read = async ({ id, instanceId, modifyIndex = 0 }: PlacedNode): Promise<void> => {
    const node = await nomad.node(id);
    const holder = node && (await findHolder(node, instanceId));
    if (!holder) return void known.delete(id);
    const former = known.get(id);
    const isSame =
      former?.holder === holder &&
      (holder !== "cordon" || !node.lastChange || former.since >= node.eligibilitySince);
    const start =
      node.isAsRegistered && !node.lastDrain
        ? { isUnadmitted: true, since: survey.at }
        : { since: node.eligibilitySince };
    const entry = isSame ? former : { instanceId, nomadNodeId: id, holder, ...start };
    known.set(id, {
      ...entry,
      ...(node.hasRejectedPlans && { hasRejectedPlans: true }),
      modifyIndex,
    });
  };
  const due = rotatingSlice(tracked.filter(hasChanged), MAX_READ, survey.at);
  if (due.length > 0) await tryCall("a Nomad node", () => Promise.all(due.map(read)));
  const isComplete = !all.some((node) => node.lastDrain && hasChanged(node));
  return {
    at: isComplete ? survey.at : before?.at,
    nodes: tracked.flatMap(({ id }) => known.get(id) ?? []),
  };
}

const REPORT_AFTER_SECONDS = 3_600;

/** Names each node once that somebody else has kept ineligible for an hour, or that nobody has admitted. @returns the state for the next sweep. */
export async function reportIneligible(
  survey: Survey,
  seen: IneligibleNodes | undefined,
  faults: Faults,
  { records, outcomes }: SweepPorts,
  tryCall: TryCall,
): Promise<IneligibleNodes | undefined> {
  if (!seen || !survey.nodes) return seen;
  const { at } = survey;
  const due = seen.nodes.filter(
    ({ instanceId, holder, since, isReported }) =>
      !isReported &&
      (holder === "others" || holder === "cordon") &&
      secondsBetween(since, at) >= REPORT_AFTER_SECONDS &&
      inService(survey, instanceId) &&
      !faults.isReported("node-left-pool", instanceId),
  );
  if (due.length === 0) return seen;
  const reported = new Set<Entry>();
  await tryCall("the report of ineligible nodes", async () => {
    const [recordOf, ofRolls] = await Promise.all([
      records.records(due.map(({ instanceId }) => instanceId)),
      records.cordonedByRolls(),
    ]);
    const isDrovers = ({ holder, hasRejectedPlans, instanceId, nomadNodeId }: Entry): boolean =>
      holder === "cordon" &&
      !hasRejectedPlans &&
      (ofRolls.includes(nomadNodeId) || explainsCordon(recordOf.get(instanceId)));
    for (const entry of due.filter((each) => !isDrovers(each)).slice(0, MAX_READ)) {
      await outcomes.report({
        finding: "node-ineligible",
        group: inService(survey, entry.instanceId)?.group,
        subject: entry.instanceId,
        ...describe(entry),
        at,
      });
      reported.add(entry);
    }
  });
  const nodes = seen.nodes.map((each) =>
    reported.has(each) ? { ...each, isReported: true } : each,
  );
  return { ...seen, nodes };
}

/** Whether a flow claims the cordon, or has left it to an operator with a message of its own. */
function explainsCordon(record: NodeRecord | "unreadable" | undefined): boolean {
  if (typeof record !== "object") return record === "unreadable";
  const { outcome } = record.finished ?? {};
  return (
    Boolean(statusOf(record).cordonOwner) || outcome === "cordoned" || outcome === "let-in-unproven"
  );
}

function describe({
  instanceId,
  nomadNodeId,
  holder,
  hasRejectedPlans,
  isUnadmitted,
  since,
}: Entry): Record<"why" | "command", string> {
  const effect =
    "It gets no allocations, and uses the disruption budget of rolls and other voluntary drains";
  if (hasRejectedPlans)
    return {
      why: `Nomad cordoned the node at ${formatTime(since)}, after it had rejected many plans for the node. ${effect}. Replace the node`,
      command: `drover run replace-nodes ${instanceId} --reason "plan rejections"`,
    };
  if (isUnadmitted)
    return {
      why: `the instance has been in service since ${formatTime(since)} or earlier, and its node has never been eligible. ${effect}. Replace the node, or make it eligible if it works`,
      command: `nomad node eligibility -enable ${nomadNodeId}`,
    };
  const state =
    holder === "others"
      ? `drained the node at ${formatTime(since)}. ${effect}. Drover does not heal it until it is eligible, or until Nomad forgets the down node: after a day by default, or at nomad system gc`
      : `cordoned the node at ${formatTime(since)}. ${effect}`;
  return {
    why: `somebody else ${state}. If that is no longer needed, make the node eligible`,
    command: `nomad node drain -disable ${nomadNodeId}`,
  };
}
