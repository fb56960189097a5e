import type { TaskOutcome } from "../../core/cluster/ports/tasks.ts";
import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import type { AskedBy } from "../../core/contracts/events/runbooks.ts";
import type { InstanceId, NodeId, NomadNodeId } from "../../core/contracts/ids.ts";
import type { Replacement } from "../../core/contracts/stored/run-item.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import {
  awaitedSystemJobs,
  establishedNodes,
  failuresOfImage,
  isUndecided,
} from "../../core/health/image.ts";
import { describeFailure, readOutcomes } from "../../core/health/outcomes.ts";
import type { GroupToRoll, RunPass } from "./run.ts";

/** The latest replacements tell as much about their image as all. */
const MAX_WATCHED = 20;
/** Before a roll stops, so many current instances are told from the old nodes. */
const MAX_COMPARED = 500;
/** So many old nodes show which system jobs the group runs. */
const MAX_SAMPLED = 3;

/** What the tasks on a roll's new nodes say about their image. */
export interface NewTasks {
  /** Tasks that work on the old nodes fail on a new one. */
  readonly failure?: {
    readonly why: string;
    readonly instance: InstanceId;
    /** The new instances with replicas of services that are not healthy, which Nomad does not move by itself. */
    readonly evacuate: readonly InstanceId[];
    /** The new instances that those replicas must not move to. */
    readonly avoid: readonly InstanceId[];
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
  const all = new Set([...newest, ...members.map(({ instanceId }) => instanceId)]);
  const current = [...all].filter((id) => !outdated.has(id));
  return (await unlessRefused(pass, judgeTasks(pass, current))) ?? {};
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

async function judgeTasks(pass: RunPass, current: readonly InstanceId[]): Promise<NewTasks> {
  const { now, record } = pass;
  const watched = await byNomadNode(pass, current.slice(0, MAX_WATCHED));
  if (watched.size === 0) return {};
  const { askedAt, continuedAt: since = askedAt } = record;
  const nodes = [...watched.keys()];
  const all = await readOutcomes(await pass.ports.nomad(), nodes, since);
  const onWatched = all.filter(({ nodeId }) => watched.has(nodeId));
  const isSuspected = failuresOfImage(nodes, all, since, now).length > 0;
  const others = await byNomadNode(
    pass,
    isSuspected ? current.slice(MAX_WATCHED, MAX_COMPARED) : [],
  );
  const failures = failuresOfImage([...nodes, ...others.keys()], all, since, now);
  const first = failures.find(({ nodeId }) => watched.has(nodeId));
  const instance = first && watched.get(first.nodeId);
  const replicas = onWatched.filter(isReplica);
  if (!instance) {
    const awaitsVerdict = replicas.some(({ healthy }) => healthy === undefined);
    return { isUndecided: isUndecided(onWatched, now), awaitsVerdict };
  }
  const why = `on the new node ${instance}, ${describeFailure(first)}, but it works on the old nodes`;
  const established = establishedNodes(all, since, now);
  const suspects = [...watched].filter(([node]) => !established.has(node));
  const evacuate = suspects.flatMap(([node, id]) =>
    replicas.some(({ nodeId, healthy }) => nodeId === node && !healthy) ? id : [],
  );
  return { failure: { why, instance, evacuate, avoid: suspects.map(([, id]) => id) } };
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
