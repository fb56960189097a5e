import type { ServiceAllocations } from "../../core/cluster/ports/cluster.ts";
import { policiesOf } from "../../core/contracts/config/groups.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { findingsOf } from "../../core/health/conditions.ts";
import {
  type CurrentChecks,
  checkedOn,
  sampleCurrentChecks,
} from "../../core/health/node-checks.ts";
import { mayProbe } from "../../core/health/probe.ts";
import { type Signs, signsInNomad, signsOfChecks } from "../../core/health/signs.ts";
import {
  jobsOf,
  PENDING_SECONDS,
  SYMPTOM_SECONDS,
  type Symptom,
  symptomsOf,
} from "../../core/health/symptoms.ts";
import type { SweepPorts } from "./ports.ts";
import { type Finding, inService, isReady, type PlacedNode, runs, type Survey } from "./survey.ts";
import { rotatingSlice, type TryCall } from "./sweeper.ts";

/** The health signals that one source reports for an instance. */
type InstanceSigns = readonly [InstanceId, Partial<Signs>];

/** Each reader extracts signs from the survey. An instance gets one hint, whose key names all of its findings. */
const READERS: readonly ((survey: Survey) => InstanceSigns[])[] = [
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

/**
 * The in-service instances that match an unhealthy condition of health/conditions.ts. heal-node makes the diagnosis.
 */
export function unhealthyNodes(survey: Survey): Finding[] {
  return READERS.flatMap((read) => read(survey)).flatMap((seen) => unhealthy(survey, seen));
}

/** The findings that ask heal-node to diagnose an instance with these signs. */
export function unhealthy(survey: Survey, [instanceId, signs]: InstanceSigns): Finding[] {
  const group = inService(survey, instanceId)?.group;
  if (!group) return [];
  return findingsOf(signs).map(({ key, why }) => {
    return {
      instanceId,
      flow: "heal-node",
      reason: "unhealthy",
      group,
      dedupKey: "unhealthy",
      kinds: [key],
      why,
    };
  });
}

function inNomad(survey: Survey): InstanceSigns[] {
  return [...(survey.nodes ?? [])].flatMap(([id, nodes]) => {
    const { drivers } = policiesOf(survey.config, inService(survey, id)?.group).join;
    // An agent that lost its state registers as a new node and leaves the old node down, so ready nodes take precedence.
    const ready = nodes.filter(isReady);
    const down = survey.isNomadSettled && runs(survey, id) ? nodes.slice(0, 1) : [];
    return (ready.length > 0 ? ready : down).map(
      (node): InstanceSigns => [id, signsInNomad(node, drivers)],
    );
  });
}

function failedInConsul(survey: Survey): InstanceSigns[] {
  const entries = survey.isConsulSettled ? (survey.entries ?? []) : [];
  // If the instance has a live agent, the failed entry is the same agent under an old name.
  const alive = entries.filter(({ hasAgent, failed }) => hasAgent && !failed);
  const isAlive = new Set(alive.map(({ instanceId }) => instanceId));
  return entries.flatMap(({ instanceId: id, failed }) =>
    failed && !isAlive.has(id) && runs(survey, id) ? [[id, { consul: "failed" }]] : [],
  );
}

/** Limits the nodes whose task events one sweep reads, since a broken job fails on every node. The subset rotates. */
const MAX_EXAMINED = 25;

/**
 * The instances in service on which tasks fail, so that heal-node probes them. Task events are read only for nodes with a
 * failed or pending allocation, or a failing check. An ineligible node gets no probe.
 */
export async function findFailingTasks(
  survey: Survey,
  services: ServiceAllocations,
  ports: Pick<SweepPorts, "nomad" | "consul" | "clock">,
  tryCall: TryCall,
): Promise<Finding[]> {
  const { nomad, clock } = ports;
  const now = clock.now();
  const nodes = [...(survey.nodes?.values() ?? [])]
    .flat()
    .filter((node) => isReady(node) && node.eligible && inService(survey, node.instanceId));
  const findings = await tryCall("Nomad's failed tasks", async () => {
    const replicas = nodes.flatMap(({ id }) => checkedOn(id, services.byNode.get(id) ?? []));
    const [unsettled, checks] = await Promise.all([
      nomad.failedOrPending(),
      sampleCurrentChecks(ports, replicas),
    ]);
    const { failedRuns = [], others = [] } = Object.groupBy(
      unsettled.filter(({ clientStatus, createdAt, changedAt }) =>
        clientStatus === "failed"
          ? secondsBetween(changedAt, now) < SYMPTOM_SECONDS
          : secondsBetween(createdAt, now) >= PENDING_SECONDS,
      ),
      ({ isBatch, clientStatus }) =>
        isBatch && clientStatus === "failed" ? "failedRuns" : "others",
    );
    // Builds fail on most nodes of a busy pool. Those nodes take turns among themselves, so that they delay no other node.
    const failing = checks.filter((each) => each.checks.kind === "failing");
    const examined = [[...others, ...failing], failedRuns].flatMap((troubled) => {
      const ids = new Set(troubled.map(({ nodeId }) => nodeId));
      return rotatingSlice(
        nodes.filter(({ id }) => ids.has(id)),
        MAX_EXAMINED,
        now,
      );
    });
    const suspects = await readSymptoms([...new Set(examined)], checks, survey, ports);
    return [...suspects].flatMap(([{ instanceId }, symptoms]) => {
      const jobs = jobsOf(symptoms);
      if (jobs.length === 0) return [];
      const found = unhealthy(survey, [instanceId, { tasks: "suspect", failingJobs: jobs }]);
      return found.map((each) => ({ ...each, jobs }));
    });
  });
  return findings ?? [];
}

/** Reads whether a node has a probe only where that matters. */
async function readSymptoms(
  nodes: readonly PlacedNode[],
  checks: readonly CurrentChecks[],
  survey: Survey,
  { nomad, clock }: Pick<SweepPorts, "nomad" | "clock">,
): Promise<Map<PlacedNode, Symptom[]>> {
  type Lookup = (node: PlacedNode, canProbe: boolean) => Symptom[];
  const read = async (some: readonly PlacedNode[]): Promise<Lookup> => {
    const outcomes = await nomad.outcomesOn(some.map(({ id }) => id));
    const byNode = Map.groupBy(outcomes, ({ nodeId }) => nodeId);
    return ({ id }, canProbe) => symptomsOf(byNode.get(id) ?? [], checks, clock.now(), canProbe);
  };
  const first = await read(nodes);
  const withExits = nodes.filter((node) => first(node, true).length > first(node, false).length);
  const details = await Promise.all(withExits.map(({ id }) => nomad.node(id)));
  const withProbe = withExits.filter(({ instanceId }, index) => {
    const policies = policiesOf(survey.config, inService(survey, instanceId)?.group);
    return details[index] && mayProbe(policies, details[index]);
  });
  // The other nodes' runs may have kept the successes of these nodes out of the sample.
  const second = await read(withProbe);
  return new Map(
    nodes.map((node) => [node, withProbe.includes(node) ? second(node, true) : first(node, false)]),
  );
}
