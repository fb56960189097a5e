import { isDownOrDisconnected } from "../cluster/identity.ts";
import { jobName } from "../cluster/job-names.ts";
import type { Allocation } from "../cluster/ports/cluster.ts";
import type { SlotHolder } from "../cluster/ports/index.ts";
import type { TaskGroup } from "../cluster/ports/workloads.ts";
import { isLive, isSameGroup, readServices } from "../cluster/services.ts";
import { policiesOf } from "../contracts/config/groups.ts";
import { isDown, isFullyHealthy } from "../contracts/stored/services.ts";
import { listed } from "../contracts/util/text.ts";
import { addSeconds } from "../contracts/util/time.ts";
import { mayServe } from "../disruption/moves.ts";
import type { Obstacle } from "../disruption/obstacles.ts";
import { NO_CURRENT_LIST, readCurrentRows } from "../services/store.ts";
import { isAccepted } from "./harm.ts";
import { readAllocations } from "./node.ts";
import type { Pass } from "./pass.ts";

// The members of a replicated database may be separate jobs in separate node pools, and Drover can't tell which belong
// together. So all pools with kept volumes share one slot, in addition to the disruption budget of each pool.

/** The name of the shared budget. The space prevents a collision with a node pool's name. */
const KEPT_BUDGET = "kept volumes";

/** The live replicas on the node that write to its kept volumes. */
export async function readKeptReplicas(pass: Pass): Promise<Allocation[]> {
  const { node, policies } = pass;
  if (!node || !policies.disruption.keptMounts || isDownOrDisconnected(node)) return [];
  return (await readAllocations(pass, node.id)).filter(
    (each) => each.jobType === "service" && isLive(each) && pass.hasKeptData(each),
  );
}

/** The task groups of those replicas that may be serving requests, and so have something to lose by a stop. */
export async function readServingKeptGroups(pass: Pass): Promise<TaskGroup[]> {
  return (await readServices(pass, await readKeptReplicas(pass)))
    .filter((service) => mayServe(service).some(({ nodeId }) => nodeId === pass.node?.id))
    .map(({ group }) => group);
}

/**
 * Takes the shared slot if the node's drain would stop a replica with kept data. A dry run only checks.
 * @returns the obstacle, if the slot can't be taken.
 */
export async function takeKeptSlot(
  pass: Pass,
  holder: SlotHolder,
  until: Date,
): Promise<Obstacle | undefined> {
  if (!sharesSlot(pass) || pass.request?.action === "cordon") return undefined;
  if ((await readKeptReplicas(pass)).length === 0) return undefined;
  const { budget } = pass.ports;
  const findObstacle = async ([other]: readonly SlotHolder[]): Promise<Obstacle | undefined> =>
    other
      ? { why: "another node with a kept volume is being replaced", detail: other.nodeId }
      : checkOtherServices(pass);
  // The slot lasts longer than the drain's timeout, since the drain may first wait for batch jobs, and a held slot is not
  // renewed.
  const expiry = addSeconds(until, pass.policies.events.patienceSeconds);
  return pass.isDryRun
    ? findObstacle(await budget.holders(KEPT_BUDGET, holder.nodeId))
    : budget.take(KEPT_BUDGET, holder, expiry, findObstacle);
}

export async function releaseKeptSlot(pass: Pass): Promise<void> {
  if (sharesSlot(pass)) await pass.ports.budget.release(KEPT_BUDGET, pass.nodeId);
}

function sharesSlot({ config, group }: Pass): boolean {
  const isKept = policiesOf(config, group).disruption.keptMounts !== undefined;
  return isKept && config.groups.some(({ name, keptMounts }) => keptMounts && name !== group);
}

/**
 * A free slot does not prove that the other services are healthy: a failed host takes no slot, and a replacement that never
 * joins eventually releases its slot.
 */
async function checkOtherServices(pass: Pass): Promise<Obstacle | undefined> {
  const { ports, now, node } = pass;
  // Services on this node do not block its drain, since a service that has failed here may need the node's replacement.
  const replicas = node ? await readAllocations(pass, node.id) : [];
  const rows = await readCurrentRows(ports, now);
  if (!rows)
    return {
      why: `Drover can't check the other services with kept volumes: ${NO_CURRENT_LIST}`,
    };
  const { own = [], others = [] } = Object.groupBy(
    rows.filter(({ hasKeptVolume }) => hasKeptVolume),
    (row) => (replicas.some((each) => isSameGroup(each, row)) ? "own" : "others"),
  );
  // Two nodes whose services are both down must not wait for each other.
  if (own.length > 0 && own.every(isDown)) return undefined;
  const short = others.filter((row) => !isFullyHealthy(row) && !isAccepted(pass, row));
  if (short.length === 0) return undefined;
  const why = "another service with a kept volume lacks healthy replicas";
  const jobs = listed([...new Set(short.map(jobName))]);
  return {
    why,
    detail: `${jobs}; repair or stop that job, or name it in --accept-downtime of a run that replaces this node`,
  };
}
