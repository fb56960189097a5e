import type { ServiceAllocations } from "../../core/cluster/ports/cluster.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { EVIDENCE_SECONDS } from "../../core/health/blame.ts";
import { findSuspect } from "../../core/health/checked-starts.ts";
import { findingsOf } from "../../core/health/conditions.ts";
import { readOutcomes } from "../../core/health/outcomes.ts";
import { type Signs, signsInNomad, signsOfChecks, signsOfTasks } from "../../core/health/signs.ts";
import type { SweepPorts } from "./ports.ts";
import { type Finding, inService, isReady, runs, type Survey } from "./survey.ts";
import { inTurn, type Look } from "./sweeper.ts";

/** What one source says against an instance. */
type Seen = readonly [InstanceId, Partial<Signs>];

/** Each reads signs from the survey. An instance gets one hint, with the key of its first finding. */
const READERS: readonly ((survey: Survey) => Seen[])[] = [
  // First, since heal-node reads that key.
  ({ lostTokens, isConsulSettled }) =>
    isConsulSettled ? lostTokens.map((id) => [id, { consul: "tokenless" }]) : [],
  ({ sites }) => sites.unreachable.map((id) => [id, { isUnreachable: true }]),
  inNomad,
  ({ fullDisks }) => fullDisks.map((id) => [id, { disk: "full" }]),
  (survey) =>
    survey.absent.flatMap((id) =>
      survey.isNomadSettled && runs(survey, id) ? [[id, { nomad: "missing" }]] : [],
    ),
  failedInConsul,
  (survey) =>
    (survey.entries ?? []).flatMap(({ instanceId: id, critical }) => {
      if (critical.length === 0) return [];
      const { heal } = policiesOf(survey.config, inService(survey, id)?.group);
      return [[id, signsOfChecks(critical, heal.checks ?? [])]];
    }),
  ({ troubled = [] }) =>
    troubled.map(({ id, system, instance, attachedEbs }) => [
      id,
      { system, instance, attachedEbs },
    ]),
  ({ silent = [] }) => silent.map((id) => [id, { ssm: "silent" }]),
];

/** The instances in service for which a condition holds. heal-node finds out what is wrong. */
export function unhealthyNodes(survey: Survey): Finding[] {
  return READERS.flatMap((read) => read(survey)).flatMap((seen) => unhealthy(survey, seen));
}

function unhealthy(survey: Survey, [instanceId, signs]: Seen): Finding[] {
  const group = inService(survey, instanceId)?.group;
  if (!group) return [];
  return findingsOf(signs).map(({ key, why }) => {
    return {
      instanceId,
      flow: "heal-node",
      reason: "unhealthy",
      group,
      about: `unhealthy/${key}`,
      why,
    };
  });
}

function inNomad(survey: Survey): Seen[] {
  return [...(survey.nodes ?? [])].flatMap(([id, nodes]) => {
    const { drivers } = policiesOf(survey.config, inService(survey, id)?.group).join;
    // An agent that lost its state registers as another node and leaves a silent one.
    const ready = nodes.filter(isReady);
    const silent = survey.isNomadSettled && runs(survey, id) ? nodes.slice(0, 1) : [];
    return (ready.length > 0 ? ready : silent).map(
      (node): Seen => [id, signsInNomad(node, drivers)],
    );
  });
}

function failedInConsul(survey: Survey): Seen[] {
  const entries = survey.isConsulSettled ? (survey.entries ?? []) : [];
  // If another agent of the instance is alive, the failed one is the same under an old name.
  const alive = entries.filter(({ hasAgent, failed }) => hasAgent && !failed);
  const isAlive = new Set(alive.map(({ instanceId }) => instanceId));
  return entries.flatMap(({ instanceId: id, failed }) =>
    failed && !isAlive.has(id) && runs(survey, id) ? [[id, { consul: "failed" }]] : [],
  );
}

/** A bad job fails on every node, so the nodes take turns. */
const MAX_JUDGED = 25;

/** The instances in service on which tasks fail because of the node. Task events are read only for nodes with failures. */
export async function findFailingTasks(
  survey: Survey,
  services: ServiceAllocations,
  { nomad, consul, clock }: Pick<SweepPorts, "nomad" | "consul" | "clock">,
  look: Look,
): Promise<Finding[]> {
  const now = clock.now();
  const since = addSeconds(now, -EVIDENCE_SECONDS);
  const findings = await look("Nomad's failed tasks", async () => {
    const ofServices = [...services.byNode].flatMap(([nodeId, all]) =>
      all
        .filter(({ clientStatus, isUnhealthy }) => clientStatus === "failed" || isUnhealthy)
        .map(({ changedAt }) => ({ nodeId, changedAt })),
    );
    const failed = [...ofServices, ...(await nomad.failedAllocations())];
    const withFailures = new Set(
      failed.filter(({ changedAt }) => changedAt >= since).map(({ nodeId }) => nodeId),
    );
    const candidates = [...(survey.nodes?.values() ?? [])]
      .flat()
      .filter(({ id }) => withFailures.has(id))
      .filter((node) => isReady(node) && inService(survey, node.instanceId));
    const judged = inTurn(candidates, MAX_JUDGED, now);
    const outcomes = await readOutcomes(
      nomad,
      judged.map(({ id }) => id),
      since,
    );
    const found = judged.map(async ({ id, instanceId }) => {
      const suspect = await findSuspect({ nomad, consul }, id, outcomes, since, now);
      return suspect ? unhealthy(survey, [instanceId, signsOfTasks(suspect)]) : [];
    });
    return (await Promise.all(found)).flat();
  });
  return findings ?? [];
}
