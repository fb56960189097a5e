import { findOtherWriters, readLocalDataLossOfClient } from "../../core/clients/aws/local-data.ts";
import { findHiddenNamespaces } from "../../core/clients/nomad/access.ts";
import { createAllocations } from "../../core/clients/nomad/allocations.ts";
import { isIngress, jobName } from "../../core/cluster/job-names.ts";
import type { ClusterNode } from "../../core/cluster/picture.ts";
import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { confirmed, isLive, isSameGroup } from "../../core/cluster/services.ts";
import { entryOf } from "../../core/contracts/config/group-names.ts";
import type { Group } from "../../core/contracts/config/groups.ts";
import { PLATFORM_NAMESPACE } from "../../core/contracts/config/platform.ts";
import { suspendedForReplacement } from "../../core/contracts/lifecycle.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { UserError } from "../../views/errors.ts";
import { type Drill, isDrillJob } from "./drill.ts";
import type { Member, State } from "./state.ts";

/** An instance with a Nomad client. */
export interface Client extends Member {
  readonly node: ClusterNode;
  readonly policies: Group;
}

/** The clients in the drill's node pool, those with the fewest allocations first. */
export function clientsOf({ config, pool }: Drill, { members }: State): Client[] {
  return members
    .flatMap(({ node, ...member }) => {
      const policies = entryOf(config, member.group.name);
      return policies && node?.nodePool === pool ? { ...member, node, policies } : [];
    })
    .sort((a, b) => a.node.allocations.length - b.node.allocations.length);
}

/** The ids of the other nodes in the drill's node pool. */
export function nodesBesides(
  { pool }: Drill,
  { nodes }: State,
  clients: readonly Client[],
): string[] {
  const ids = clients.map(({ node }) => node.id);
  return nodes.flatMap(({ id, nodePool }) => (nodePool === pool && !ids.includes(id) ? id : []));
}

/** The first of the candidates whose loss would cost no data and no service. @throws {UserError} with each one's obstacle. */
export async function chooseVictim(
  run: Drill,
  state: State,
  candidates: readonly Client[],
): Promise<Client> {
  const obstacles: string[] = [];
  for (const client of candidates) {
    const obstacle = await findObstacle(run, state, client);
    if (!obstacle) return client;
    obstacles.push(`${client.instanceId} ${obstacle}`);
  }
  throw new UserError(
    `no node can be ended safely: ${listed(obstacles, "; ") || "there is no candidate"}`,
  );
}

/** Asks again right before the fault, since jobs may have arrived after the user's answer. */
export function recheckVictim(run: Drill, state: State, { instanceId }: Client): Promise<Client> {
  return chooseVictim(
    run,
    state,
    clientsOf(run, state).filter((each) => each.instanceId === instanceId),
  );
}

async function findObstacle(run: Drill, state: State, client: Client): Promise<string | undefined> {
  if (client.protectedFromScaleIn) return "is protected from scale-in";
  const allocations = await confirmed(() => createAllocations(run.api("nomad"))(client.node.id));
  return (await findData(run, client, allocations)) ?? findLastReplicas(state, allocations);
}

async function findData(
  run: Drill,
  client: Client,
  allocations: readonly Allocation[],
): Promise<string | undefined> {
  const hidden = await findHiddenNamespaces(run.api("nomad"));
  // `checkEmpty` finds what former jobs have left on a kept volume.
  const loss = await readLocalDataLossOfClient(
    await run.table(),
    { ...client, allocations, hidden },
    isDrillJob,
  );
  if (loss.kind === "unreadable") return `may have data: ${loss.why}`;
  const others = findOtherWriters({ ...client, allocations }).filter(isUsersJob);
  const jobs = [...(loss.kind === "data" ? loss.items : []), ...others].map(jobName);
  return jobs.length > 0 ? `has data of ${listed(jobs)}` : undefined;
}

function isUsersJob(job: Allocation): boolean {
  return !isDrillJob(job) && job.namespace !== PLATFORM_NAMESPACE;
}

function findLastReplicas(
  { services }: State,
  allocations: readonly Allocation[],
): string | undefined {
  const last = allocations
    .filter((each) => isLive(each) && !isDrillJob(each))
    .filter((each) =>
      each.jobType === "system"
        ? isIngress(each, each.outline.staticPorts)
        : each.jobType === "service",
    )
    .find((each) => !services.some((row) => isSameGroup(row, each) && row.survivesNodeLoss));
  const what = last?.jobType === "system" ? "the only ingress," : "all replicas of";
  return last && `has ${what} ${jobName(last)}`;
}

/** The victim and its jobs, as the end of a sentence. */
export function describeVictim({ instanceId, group, node }: Member): string {
  const jobs = new Set(node?.allocations.filter((each) => !isDrillJob(each)).map(jobName));
  const suspended = suspendedForReplacement(group).join(", ");
  const warning = suspended && ` It may get no replacement: the group has suspended ${suspended}.`;
  return `${instanceId} of ${group.name}. Your jobs there: ${[...jobs].join(", ") || "none"}.${warning}`;
}
