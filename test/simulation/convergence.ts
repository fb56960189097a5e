import * as fc from "fast-check";
import type { Hint } from "../../core/contracts/events/messages.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { Failure } from "../../local/machines/world.ts";
import type { JobInput } from "../../local/nomad/job.ts";
import { ask } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";
import { CAPACITY_INVARIANTS, CAPACITY_OPERATIONS, NODE_MB } from "./capacity.ts";
import { DEPLOYMENT_INVARIANTS } from "./deployments.ts";
import { INVARIANTS } from "./invariants.ts";
import { type Happening, OPERATIONS } from "./operations.ts";
import { holdsData } from "./policy.ts";
import { onChosenEviction, replacementOf } from "./services.ts";
import type { Setting } from "./setting.ts";
import {
  badImage,
  badJobs,
  dependencyFails,
  nodeFailsTasks,
  nodeFault,
  TASK_INVARIANTS,
  taskFault,
} from "./task-faults.ts";
import type { Broken, Invariant, World } from "./world.ts";

// Once faults and changes stop, the cluster reaches its desired state without a person, and stays there. These stories
// have faults that last or that nobody repairs, and their invariants read nothing that Drover has stored.

/** From the last fault or change until the desired state. */
export const CONVERGED_SECONDS = 3 * 3_600;
/** For so long after that, nothing may be launched, terminated or restarted. */
export const STABLE_SECONDS = 2 * 3_600;

const JOBS: readonly JobInput[] = [
  { id: "web", count: 3, memoryMb: 14_000, check: true },
  { id: "api", count: 2, memoryMb: 5_000, distinctHosts: true },
  { id: "wiki", count: 1, memoryMb: 25_000, check: true },
  { id: "shop", count: 1, memoryMb: 5_000, canaries: 1 },
  { id: "db", count: 1, memoryMb: 14_000, disk: { sticky: true } },
];

export const FROM_INIT = {
  isFromInit: true,
  spot: false,
  launchesFirst: true,
  drainTimeoutSeconds: 900,
  rebalance: "ignore",
  singleReplica: "auto",
  budget: 1,
  nomadAheadSeconds: 0,
} as const;

export const convergenceSetting: fc.Arbitrary<Setting> = fc
  .record({
    seed: fc.noShrink(fc.integer({ min: 1, max: 1_000_000 })),
    jobs: fc.subarray([...JOBS], { minLength: 2 }),
    capacity: fc.record({ minSize: fc.constantFrom(1, 1, 3), maxSize: fc.constantFrom(3, 6) }),
    latency: fc.constantFrom(false, false, false, true),
    binPacking: fc.boolean(),
  })
  .map((drawn) => ({ ...FROM_INIT, instances: 3, ...drawn }));

/** @param isCorrected the fault is in the launch template, and ends with a new version of that. */
export function launchesFail(
  kind: Failure["kind"],
  seconds: number,
  isCorrected = false,
): Happening {
  return (world) => {
    world.image.failure = { kind };
    world.later(seconds, () => {
      world.image.failure = undefined;
      if (isCorrected) world.group.launchTemplate.latest += 1;
    });
    return `new instances fail (${kind}) for ${seconds} s${isCorrected ? ", until the template is corrected" : ""}`;
  };
}

/** Spares nodes with local data: giving that up is a person's decision. */
export function agentsDie(count: number, agent: "nomad" | "consul", isForGood: boolean): Happening {
  return async (world) => {
    const ids = withoutData(world).slice(0, count);
    for (const id of ids) {
      world.giveReason(id);
      world.cutOff.delete(id);
      if (agent === "nomad") world.fallsSilent(id);
      await world.cluster[isForGood ? "breakAgent" : "killAgent"](id, agent);
    }
    return `${agent} dies on [${ids.join(", ")}], and a restart ${isForGood ? "does not help" : "helps"}`;
  };
}

function withoutData(world: World): string[] {
  return world
    .members()
    .filter((id) => world.isServing(id) && world.findNode(id) && !holdsData(world, id));
}

/** The node in service with the most tasks. */
export function busiestNode(world: World): string | undefined {
  const serving = world.members().filter((id) => world.isServing(id) && world.findNode(id));
  return serving.toSorted((a, b) => world.running(b).length - world.running(a).length)[0];
}

/** No client reaches the servers, whether it is old, restarted or new. */
export function poolIsCutOff(seconds: number): Happening {
  return (world) => {
    const { nomad } = world.cluster;
    const ids = world.members();
    // A machine that is booting has its image already, and would reach the servers.
    if (Object.hasOwn(nomad, "startAgent") || !ids.every((id) => world.findNode(id)))
      return undefined;
    const nodes = new Set(ids.map((id) => world.findNode(id).id));
    for (const id of ids) {
      if (world.isServing(id) && world.allowedAction(id) === "ignore") world.cutOff.add(id);
      world.fallsSilent(id);
    }
    for (const id of nodes) nomad.stopAgent(id);
    nomad.startAgent = () => {};
    world.image.isCutOff = true;
    world.later(seconds, () => {
      delete nomad.startAgent;
      world.image.isCutOff = false;
      world.cutOff.clear();
      for (const id of world.members()) {
        const { nomad: agent } = world.cluster.machines.find(id) ?? {};
        if (world.runs(id) && agent?.runs && nodes.has(agent.nodeId))
          nomad.startAgent(agent.nodeId);
      }
    });
    return `the pool is cut off from the servers for ${seconds} s`;
  };
}

const hours = fc.constantFrom(600, 2_400, 5_400);

export const BAD_IMAGE: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "bad image": fc
    .tuple(taskFault, fc.constantFrom(2_400, 5_400))
    .map(([how, seconds]) =>
      badImage(how, seconds, undefined, how === "crash" && seconds > 2_400 ? 180 : undefined),
    ),
};

export const LASTING_FAULTS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  ...BAD_IMAGE,
  "a node fails tasks": nodeFault.map((fault) => nodeFailsTasks(fault, busiestNode)),
  "a dependency fails": fc
    .tuple(fc.constantFrom("crash", "check", "template", "vault"), fc.constantFrom(63, 240, 2_400))
    .map(([how, seconds]) => dependencyFails(how, seconds, busiestNode)),
  "bad jobs": fc
    .tuple(fc.oneof(taskFault, fc.constant("pull")), hours)
    .map((drawn) => badJobs(...drawn)),
  "the pool is cut off": fc.constantFrom(3, 3, 7).map((count) => poolIsCutOff(count * 3_600)),
  "launches fail": fc
    .tuple(
      fc.constantFrom("no-nomad", "never-boots", "no-consul", "wrong-pool"),
      hours,
      fc.boolean(),
    )
    .map((drawn) => launchesFail(...drawn)),
  "agents die": fc
    .tuple(fc.integer({ min: 1, max: 3 }), fc.constantFrom("nomad", "consul"), fc.boolean())
    .map((drawn) => agentsDie(...drawn)),
  "a server is away": fc
    .tuple(fc.constantFrom("vault", "consul", "nomad"), hours)
    .map(([server, seconds]) => (world) => {
      const { faults } = world.cluster[server];
      faults.set("away");
      world.away.add(server);
      world.later(seconds, () => {
        faults.set(undefined);
        world.away.delete(server);
      });
      return `${server} is away for ${seconds} s`;
    }),
  ...pick(CAPACITY_OPERATIONS, "no instances"),
  ...pick(OPERATIONS, "instance ends"),
};

export const CHANGES: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  ...pick(CAPACITY_OPERATIONS, "burst", "peak"),
  ...pick(OPERATIONS, "scale out", "terminate in group"),
  "new image": fc.constant((world) => {
    world.group.launchTemplate.latest += 1;
    ask(world, "Roll Group", { group: GROUP });
    return "the group gets a new image, and is rolled";
  }),
};

export const CONVERGENCE_INVARIANTS: Readonly<Record<string, Invariant>> = {
  ...pick(
    INVARIANTS,
    "chosen work takes no service down",
    "chosen work ends no batch job",
    "a batch run that may be rescheduled completes, or its owner is told",
    "chosen work leaves no data behind",
    "no local data ends without a snapshot",
    "in the end nothing is left of instances that are gone",
    "no invocation runs into its timeout",
    "no message is given up",
  ),
  ...pick(
    CAPACITY_INVARIANTS,
    "in the end no job waits that a node would help",
    "in the end no instance is protected from scale-in",
  ),
  // A node on which tasks fail stays cordoned until a person gives its data up.
  "in the end every node works": {
    atEnd: (world) => {
      const kept = brokenWithData(world);
      const faults = INVARIANTS["in the end every node works"].atEnd(world);
      return faults.filter(
        (how) => !kept.some((id) => how === `the node of ${id} is ready and ineligible`),
      );
    },
  },
  // Nomad may place a job with local data on the node before healing cordons it. Only a person gives that data up.
  "in the end every Consul agent runs, unless its node holds data": {
    atEnd: (world) =>
      world
        .members()
        .filter((id) => !world.cluster.machines.find(id)?.consul.runs && !holdsData(world, id))
        .filter((id) => !hasEnteredWithoutConsul(world, id)),
  },
  "in the end no instance is needless": { atEnd: needless },
  // An instance that jobs have filled can only be given back by stopping them. `needless` judges whether it is.
  "in the end the group has its owner's maximum, unless jobs need the instance above it": {
    atEnd: ({ group, setting }) =>
      group.maxSize === Math.max(setting.capacity?.maxSize ?? 0, group.desiredCapacity)
        ? []
        : [`it is ${group.maxSize}`],
  },
  "no service is moved from a current node to an outdated one": { watch: movedBackwards },
  "a lasting fault causes a bounded rate of launches": { watch: launchesTooOften },
  "a lasting fault causes a bounded rate of terminations": { watch: terminationsTooOften },
  "a cut costs one node at most": { watch: cutCostsNodes },
  ...TASK_INVARIANTS,
  ...DEPLOYMENT_INVARIANTS,
};

/** Calls back when an instance is launched or ends, an allocation is evicted, or agents are restarted. */
export function onDisturbance(world: World, look: (what: string) => void): void {
  const { aws, nomad } = world.cluster;
  aws.ec2.onStateChange(({ id, state }) => look(`${id} is ${state}`));
  nomad.onAllocationChange(({ job, migrate }) => migrate && look(`${job.id} is evicted`));
  world.between.add((carryOut, name, [id]) => {
    // A dead agent on a node that its data keeps is restarted every hour: no other repair is left, and no task stops.
    const isRetry = () => !world.cluster.machines.find(id)?.consul.runs && holdsData(world, id);
    if (name === "commands.restart" && !isRetry()) look(`the agents of ${id} are restarted`);
    return carryOut();
  });
}

function pick<Value>(
  table: Readonly<Record<string, Value>>,
  ...names: string[]
): Record<string, Value> {
  const missing = names.find((name) => !table[name]);
  if (missing) throw new Error(`there is no entry "${missing}"`);
  return Object.fromEntries(names.map((name) => [name, table[name]]));
}

/** Only a launch hook requires Consul of a new machine. Healing leaves a node alone that has never had an agent, as a team may intend. */
function hasEnteredWithoutConsul({ setting, cluster }: World, id: string): boolean {
  const [host] = cluster.aws.ec2.get(id).privateDnsName.split(".");
  return (
    Boolean(setting.asFound?.withoutLaunchHook) &&
    !cluster.consul.nodes().some(({ name }) => name === host)
  );
}

/** The instances on which tasks fail, and whose data only a person may give up. */
function brokenWithData(world: World): string[] {
  const { nomad } = world.cluster;
  return world
    .members()
    .filter((id) => holdsData(world, id) && nomad.faultOf(world.findNode(id)?.id));
}

/** An empty node is needed only for its data, the minimum, the headroom of a tenth, or the balance of the zones. */
function needless(world: World): string[] {
  // An unhealthy node that its data keeps uses up the disruption budget, so no other node may be removed.
  const lacksConsul = (id: string) => !world.cluster.machines.find(id)?.consul.runs;
  if (world.members().some((id) => holdsData(world, id) && lacksConsul(id))) return [];
  if (brokenWithData(world).some((id) => !world.findNode(id)?.eligible)) return [];
  const members = [...world.group.members.values()];
  const used = members
    .flatMap(({ instanceId }) => world.running(instanceId))
    .reduce((sum, { job }) => sum + job.memoryMb, 0);
  if (members.length <= world.group.minSize || used > 0.9 * NODE_MB * (members.length - 1))
    return [];
  const zones = [...Map.groupBy(members, ({ zone }) => zone).values()];
  return zones
    .filter(({ length }) => zones.every((other) => other.length <= length))
    .flat()
    .filter(
      ({ templateVersion }) =>
        templateVersion === world.group.launchTemplate.used || !isToldOfFailingLaunches(world),
    )
    .flatMap(({ instanceId: id }) =>
      world.running(id).length === 0 && !holdsData(world, id) ? `${id} is empty` : [],
    );
}

/** Outdated machines stay while new ones fail. That is acceptable from the owner's notification until its all-clear. */
function isToldOfFailingLaunches({ ports }: World): boolean {
  const last = ports.findings.findLast(
    ({ finding, ended = finding, subject }) => ended === "launches-failing" && subject === GROUP,
  );
  return last?.finding === "launches-failing";
}

function movedBackwards(world: World, broken: Broken): void {
  const versionOf = (id = "") => world.group.members.get(id)?.templateVersion ?? Number.NaN;
  onChosenEviction(world, (allocation, id) => {
    const { used } = world.group.launchTemplate;
    // From a node on which tasks fail, an outdated node is the right place.
    if (versionOf(id) !== used || world.cluster.nomad.faultOf(allocation.nodeId)) return;
    // A job that fails everywhere loses nothing by a second move, and its drain may outlast the roll's brief cordon.
    if (allocation.job.fault || world.cluster.nomad.jobFaultOf(allocation.job.id)) return;
    world.clock.in(1, () => {
      const to = world.instanceOf(replacementOf(world, allocation)?.nodeId ?? "");
      if (versionOf(to) < used) broken(`${allocation.job.id} from ${id} to ${to}`);
    });
  });
}

/** In an hour: three abandoned launches and three trials, besides filling the group once and a roll's extra instance. */
const EXTRA_LAUNCHES = 7;

function launchesTooOften(world: World, broken: Broken): void {
  const failed: Date[] = [];
  world.cluster.aws.ec2.onStateChange(({ state }) => {
    if (state !== "running" || !world.launchFailure) return;
    const now = world.clock.now();
    failed.push(now);
    const { length } = failed.filter((at) => secondsBetween(at, now) < 3_600);
    if (length > world.group.maxSize + EXTRA_LAUNCHES) broken(`${length} within an hour`);
  });
}

function onTermination(world: World, look: (id: string) => void): void {
  world.between.add((carryOut, name, [id]) => {
    if (world.endsInstance(name, id)) look(String(id));
    return carryOut();
  });
}

/** Instances that Drover terminates, by the same measure as launches. */
function terminationsTooOften(world: World, broken: Broken): void {
  const endedAt = new Map<string, Date>();
  onTermination(world, (id) => {
    if (!world.launchFailure) return;
    const now = world.clock.now();
    endedAt.set(id, now);
    const { length } = [...endedAt.values()].filter((at) => secondsBetween(at, now) < 3_600);
    if (length > world.group.maxSize + EXTRA_LAUNCHES) broken(`${length} within an hour`);
  });
}

/** A roll or a scale-in may end a node that is cut off, but healing needs only one for its trial. */
function cutCostsNodes(world: World, broken: Broken): void {
  const lost = new Set<string>();
  world.between.add((carryOut, name, [id, hints]) => {
    // A node whose replacement never came is taken back, and so was not lost.
    if (name === "autoScaling.setHealthy") lost.delete(String(id));
    for (const { nodeId, hint } of name === "hints.send" ? (hints as Hint[]) : []) {
      if (hint.key.startsWith("replace/") && world.cutOff.has(nodeId)) lost.add(nodeId);
    }
    if (world.cutOff.size === 0) lost.clear();
    if (lost.size > 1) broken([...lost].join(", "));
    return carryOut();
  });
}
