import { secondsBetween } from "../../core/contracts/util/time.ts";
import { jobKey } from "../../local/nomad/job.ts";
import { type ModelAllocation, type ModelNode, terminal } from "../../local/nomad/state.ts";
import { mayRestart } from "./policy.ts";
import { replacementOf } from "./services.ts";
import { ACTIONS, type Broken, type Invariant, type World } from "./world.ts";

/** The rules that hold for every disruption. They compare Drover's calls with what is really the case. */
export const DISRUPTION_INVARIANTS = {
  "no action is stronger than a reason that is true, due and allowed": { watch: tooStrong },
  "what could not be read has not passed": { watch: endedWithoutProof },
  "a voluntary drain begins with a fresh check, and gives way to forced work": {
    watch: staleCheck,
  },
  "no voluntary drain begins while its replacements lack Consul or Vault": { watch: inOutage },
  "observe takes voluntary drains back": { watch: drainsWhileObserving },
} as const satisfies Record<string, Invariant>;

/** Reads may be stale, and some are cached. Drover knows what has been so for longer. */
const KNOWN_SECONDS = 20;
/** A running drain is taken back within this time. */
const TAKE_BACK_SECONDS = 45;

type Action = "cordon" | "drain" | "replace";

/** Calls back just before Drover does something to an instance in service that it has not done already. */
function onAction(world: World, look: (action: Action, id: string, node: ModelNode) => void): void {
  const at = (action: Action, id: string | undefined) => {
    const node = id && world.isServing(id) && !world.replaced.has(id) && world.findNode(id);
    if (!id || !node) return;
    const isNew = { cordon: node.eligible, drain: !node.drain, replace: true }[action];
    if (isNew) look(action, id, node);
  };
  world.between.add((carryOut, name, [id, eligible]) => {
    if (name === "nomad.setEligibility" && !eligible) at("cordon", world.instanceOf(String(id)));
    if (name === "nomad.drain") at("drain", world.instanceOf(String(id)));
    if (world.endsInstance(name, id)) at("replace", String(id));
    return carryOut();
  });
}

/** Calls back for each service on a node whose voluntary drain begins, unless a request accepts its downtime. */
function onVoluntaryDrain(world: World, look: (replica: ModelAllocation, id: string) => void) {
  onAction(world, (action, id) => {
    if (action !== "drain" || world.isForced(id)) return;
    for (const each of world.running(id)) {
      const { type, id: job } = each.job;
      if (type === "service" && !terminal(each) && !world.accepted.has(`${id} ${job}`))
        look(each, id);
    }
  });
}

function tooStrong(world: World, broken: Broken): void {
  const exceeds = (action: Action, id: string) =>
    ACTIONS.indexOf(action) > ACTIONS.indexOf(world.allowedAction(id));
  onAction(world, (action, id) => {
    // `withoutReason` limits the duration of this cordon.
    if (action === "cordon" && world.hasFailingReplica(id)) return;
    if (exceeds(action, id))
      broken(`${action} ${id}, whose reasons allow ${world.allowedAction(id)}`);
  });
  onLastingDrain(
    world,
    (id) => !world.isHindered && exceeds("drain", id),
    (id) => broken(`the drain of ${id} goes on without a reason`),
  );
}

/** Calls back when Drover's drain of an instance in service goes on although something has been so for a while. */
function onLastingDrain(
  world: World,
  isSo: (id: string) => boolean,
  look: (id: string) => void,
): void {
  const watched = new Set<ModelNode>();
  const watch = (node: ModelNode, id: string, lasted: number) => {
    if (!node.drain || !world.isServing(id) || world.drainedByHand.has(id)) watched.delete(node);
    else if (lasted > TAKE_BACK_SECONDS) look(id);
    else world.clock.in(5, () => watch(node, id, isSo(id) ? lasted + 5 : 0));
  };
  world.cluster.nomad.onChange((change) => {
    if (change.kind !== "node" || !change.node.drain || watched.has(change.node)) return;
    watched.add(change.node);
    watch(change.node, world.instanceOf(change.node.id) ?? "", 0);
  });
}

/** Errors, missing nodes and slow servers are among the faults. Whatever Drover could read, it ends only evacuated instances. */
function endedWithoutProof(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  onAction(world, (action, id, node) => {
    if (action !== "replace" || world.isForced(id)) return;
    const left = nomad.disksLeftBehind();
    for (const each of nomad.allocationsOn(node.id)) {
      const { job } = each;
      if (job.type === "system" || world.accepted.has(`${id} ${job.id}`)) continue;
      if (world.running(id).includes(each)) broken(`${id} is ended while ${job.id} runs on it`);
      const next = each.migrate ? replacementOf(world, each) : undefined;
      if (next?.clientStatus !== "pending" || terminal(next)) continue;
      const lacks = left.includes(each) ? "has not copied its disk" : "has not started";
      broken(`${id} is ended, and the replacement of ${job.id} ${lacks}`);
    }
  });
}

function staleCheck(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  const isKnown = (at: Date | undefined) =>
    !at || secondsBetween(at, nomad.state.now()) > KNOWN_SECONDS;
  onVoluntaryDrain(world, (replica, id) => {
    const { job } = replica;
    const all = nomad.state.ofJob(jobKey(job));
    const others = all.filter((each) => each !== replica && !terminal(each));
    // An allocation whose replacement serves is not a replica of its own, as on a disconnected node.
    const isReplaced = ({ nextId }: ModelAllocation) =>
      all.some((each) => each.id === nextId && nomad.serves(each));
    const elsewhere = others.filter((each) => each.nodeId !== replica.nodeId && !isReplaced(each));
    const isLeaving = ({ nodeId }: ModelAllocation) => {
      const { drain } = nomad.node(nodeId) ?? {};
      return drain && isKnown(drain.startedAt) && world.isForced(world.instanceOf(nodeId) ?? "");
    };
    if (!nomad.serves(replica) || mayRestart(world, job)) return;
    if (elsewhere.length > 0 && elsewhere.every(isLeaving))
      broken(`${id} is drained while forced work takes all other replicas of ${job.id}`);
    // Drover can't know of a silent client before Nomad does, nor of a task that does not serve if it has no check.
    const seemsWell = (each: ModelAllocation) =>
      nomad.serves(each) || !nomad.reaches(each.nodeId) || !each.job.check;
    const isSettled =
      isKnown(world.jobChangedAt.get(job.id)) && all.every((it) => isKnown(it.modifiedAt));
    if (isSettled && !others.some(seemsWell))
      broken(`${id} is drained with the last replica of ${job.id}`);
  });
}

function inOutage(world: World, broken: Broken): void {
  onVoluntaryDrain(world, ({ job }, id) => {
    for (const server of job.needs) {
      // A known fault: Drover has no address of a server whose section the file lacks.
      if (!world.config[server]) continue;
      const since = world.failingSince.get(server);
      if (since && secondsBetween(since, world.clock.now()) > KNOWN_SECONDS)
        broken(`${id} is drained, and ${job.id} needs ${server}`);
    }
  });
}

function drainsWhileObserving(world: World, broken: Broken): void {
  onLastingDrain(
    world,
    (id) => world.mode.is === "observe" && !world.hasFault && !world.isForced(id),
    (id) => broken(`the drain of ${id} goes on`),
  );
}
