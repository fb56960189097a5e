import type { TaskOutcome } from "../../core/cluster/ports/tasks.ts";
import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import type { AskedBy } from "../../core/contracts/events/runbooks.ts";
import type { InstanceId, NodeId, NomadNodeId } from "../../core/contracts/ids.ts";
import type { Replacement } from "../../core/contracts/stored/run-item.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import { awaitedSystemJobs, failuresOfImage, isUndecided } from "../../core/health/image.ts";
import { describeFailure, readOutcomes } from "../../core/health/outcomes.ts";
import type { GroupToRoll, RunPass } from "./run.ts";

/** The latest replacements tell as much about their image as all. */
const MAX_WATCHED = 20;
/** So many old nodes show which system jobs the group runs. */
const MAX_SAMPLED = 3;

/** What the tasks on a roll's new nodes say about their image. */
export interface NewTasks {
  /** Tasks that work on the old nodes fail on a new one. */
  readonly failure?: {
    readonly why: string;
    readonly instance: InstanceId;
    /** The new instances with failing replicas of services, which Nomad does not move by itself. */
    readonly toEvacuate: readonly InstanceId[];
  };
  /** Tasks have been placed there, and none has proved to work yet. */
  readonly isUndecided?: boolean;
  /** Nomad has not judged the health of every replica there yet. */
  readonly awaitsVerdict?: boolean;
}

/**
 * Reads the tasks on the newest replacements, and on the group's other current instances, such as one that scale-pools has
 * added for a drain. Unless a task has failed, that is one request to Nomad.
 */
export async function readNewTasks(
  pass: RunPass,
  { members, outdated }: GroupToRoll,
  replacements: readonly Replacement[],
): Promise<NewTasks> {
  if (!hasTasks(pass) || pass.asked.dryRun) return {};
  const newest = replacements
    .toSorted((a, b) => b.since.getTime() - a.since.getTime())
    .flatMap(({ id }) => id ?? []);
  const current = members.flatMap(({ instanceId: id }) => (outdated.has(id) ? [] : id));
  const ids = [...new Set([...newest, ...current])].slice(0, MAX_WATCHED);
  return (await unlessRefused(pass, judgeTasks(pass, ids))) ?? {};
}

/** An attached cluster need not let run-runbook log in. A roll then goes by the agents alone, and its outcome says so. */
async function unlessRefused<Value>(
  pass: RunPass,
  read: Promise<Value>,
): Promise<Value | undefined> {
  try {
    return await read;
  } catch (error) {
    if (!(error instanceof PortError) || error.kind !== "denied") throw error;
    if (!pass.record.tasksUnread)
      pass.saw(`the tasks on new nodes can't be read: ${error.message}`);
    pass.record = { ...pass.record, tasksUnread: true };
    return undefined;
  }
}

async function judgeTasks(pass: RunPass, ids: readonly InstanceId[]): Promise<NewTasks> {
  const instances = await byNomadNode(pass, ids);
  if (instances.size === 0) return {};
  const { askedAt, continuedAt: since = askedAt } = pass.record;
  const nodes = [...instances.keys()];
  const all = await readOutcomes(await pass.ports.nomad(), nodes, since);
  const failures = failuresOfImage(nodes, all, since, pass.now);
  const [first] = failures;
  const instance = first && instances.get(first.nodeId);
  const onNew = all.filter(({ nodeId }) => instances.has(nodeId));
  const awaitsVerdict = onNew.some((each) => isReplica(each) && each.healthy === undefined);
  if (!instance) return { isUndecided: isUndecided(onNew, pass.now), awaitsVerdict };
  const why = `on the new node ${instance}, ${describeFailure(first)}, but it works on the old nodes`;
  const stuck = failures.filter(isReplica);
  const toEvacuate = [...new Set(stuck.flatMap(({ nodeId }) => instances.get(nodeId) ?? []))];
  return { failure: { why, instance, toEvacuate } };
}

/**
 * The system jobs for which a new instance has to wait before it counts as healthy.
 * @param isFirst no replacement has proved yet that Nomad can place those jobs on the new image.
 */
export async function systemJobsAwaitedOn(
  id: InstanceId,
  { members, outdated }: GroupToRoll,
  pass: RunPass,
  isFirst: boolean,
): Promise<string[]> {
  if (!hasTasks(pass)) return [];
  const present = members.map(({ instanceId }) => instanceId).filter((each) => outdated.has(each));
  const old = new Set<NodeId>([...present, ...pass.nodes.map(({ nodeId }) => nodeId).reverse()]);
  const reads = [[id], [...old].slice(0, MAX_SAMPLED)].map(async (ids) => {
    const nodes = await byNomadNode(pass, ids);
    return (await pass.ports.nomad()).outcomesOn([...nodes.keys()]);
  });
  const [onNew = [], onOld = []] = (await unlessRefused(pass, Promise.all(reads))) ?? [];
  const { acceptDowntime: accepted = [] } = pass.asked as AskedBy<"Roll Group">;
  return awaitedSystemJobs(onNew, onOld, isFirst ? accepted : ["*"]);
}

function isReplica({ state, jobType }: TaskOutcome): boolean {
  return state === "live" && jobType === "service";
}

function hasTasks({ config, asked }: RunPass): boolean {
  return !isServersGroup(config, (asked as AskedBy<"Roll Group">).group);
}

/** Instances without a Nomad node are left out. */
async function byNomadNode<Id extends NodeId>(
  { ports }: RunPass,
  ids: readonly Id[],
): Promise<Map<NomadNodeId, Id>> {
  const found = ids.map(async (id): Promise<[NomadNodeId, Id][]> => {
    const record = await ports.nodes.get(id).catch(ifUnreadable(undefined));
    const node = record?.nomadNodeId ?? (await (await ports.nomad()).findNodes(id, []))[0]?.id;
    return node ? [[node, id]] : [];
  });
  return new Map((await Promise.all(found)).flat());
}
