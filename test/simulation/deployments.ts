import * as fc from "fast-check";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { terminal } from "../../local/nomad/state.ts";
import type { Happening } from "./operations.ts";
import { cordonedByRolls } from "./services.ts";
import type { Broken, Invariant, World } from "./world.ts";

// Owners deploy their jobs while Drover cordons nodes and moves replicas.

const ROUTER = { id: "router", type: "system", check: true, memoryMb: 100 } as const;

/** Does something at the next cordon, or else after ten minutes. */
function atNextCordon(world: World, action: () => void): void {
  const { nomad } = world.cluster;
  const present = new Set(nomad.state.nodes.values());
  let isDone = false;
  const once = () => {
    if (!isDone) world.later(1, action);
    isDone = true;
  };
  nomad.onChange((change) => {
    if (change.kind === "node" && present.has(change.node) && !change.node.eligible) once();
  });
  world.later(600, once);
}

/** A system job gets a new version while nodes are cordoned. A broken one is corrected after `seconds`. */
export function systemUpdate(isBroken: boolean, seconds: number): Happening {
  return (world) => {
    const { nomad } = world.cluster;
    if (nomad.state.jobs.has("default/router")) return undefined;
    nomad.registerJob(ROUTER);
    atNextCordon(world, () => {
      nomad.registerJob({ ...ROUTER, image: "new", warmUpSeconds: 40, neverHealthy: isBroken });
      world.tell(`the system job router gets a ${isBroken ? "broken" : "slow"} version`);
      if (isBroken)
        world.later(seconds, () => nomad.registerJob({ ...ROUTER, image: "corrected" }));
    });
    return "the system job router is submitted";
  };
}

/** A pair lands on one node, and gets a new version just after rebalancing has stopped one of its replicas. */
export function deploymentDuringMove(seconds: number): Happening {
  return (world) => {
    const { nomad } = world.cluster;
    const pair = { id: "pair", count: 2, memoryMb: 1_000, check: true, warmUpSeconds: 20 };
    const [node] = [...nomad.state.nodes.values()].filter(
      ({ eligible, status }) => eligible && status === "ready",
    );
    if (!node || nomad.state.jobs.has("default/pair")) return undefined;
    nomad.registerJob({ ...pair, onlyNodeId: node.id });
    world.later(1, () => nomad.registerJob(pair));
    const stopAllocation = nomad.stopAllocation.bind(nomad);
    nomad.stopAllocation = (allocation) => {
      stopAllocation(allocation);
      if (allocation.job.id !== pair.id || allocation.job.image === "new") return;
      world.later(seconds, () => {
        world.changeJob(pair.id);
        nomad.registerJob({ ...pair, image: "new" });
        world.tell("pair is deployed while a replica moves");
      });
    };
    return `pair lands on ${node.name}`;
  };
}

export const DEPLOYMENTS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "a system job is updated": fc
    .tuple(fc.boolean(), fc.constantFrom(600, 2_400))
    .map((drawn) => systemUpdate(...drawn)),
  "a deployment during a move": fc.integer({ min: 1, max: 15 }).map(deploymentDuringMove),
};

export const DEPLOYMENT_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "no lifted cordon advances a failed update of a system job": { watch: advancesUpdate },
  "no cordon keeps a healthy system job from its nodes": { watch: keepsJobAway },
  "a deployment during a move finds a healthy replica": { watch: stopsLastReplica },
};

/** Drover may not know of a change that is younger than this. */
const NOTICE_SECONDS = 3;

/** Only lifting counts: a node that joins is needed. */
function advancesUpdate(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  const wasEligible = new Map(
    [...nomad.state.nodes.values()].map((node) => [node.id, node.eligible]),
  );
  nomad.onChange((change) => {
    if (change.kind !== "node") return;
    const { node } = change;
    const isLifted = node.eligible && wasEligible.get(node.id) === false;
    if (node.eligible || wasEligible.has(node.id)) wasEligible.set(node.id, node.eligible);
    const job = nomad.state.jobs.get("default/router");
    // After a drain whose replacement found no node, the service needs this one.
    if (!isLifted || !job || node.lastDrain?.status === "canceled") return;
    const all = nomad.state.ofJob("default/router").filter((each) => !terminal(each));
    const isReachable = all.some(
      (each) => each.job.image !== job.image && nomad.node(each.nodeId)?.eligible,
    );
    const open = all.find(
      (each) =>
        each.job.image === job.image &&
        each.health === false &&
        secondsBetween(each.modifiedAt, nomad.state.now()) > NOTICE_SECONDS,
    );
    if (isReachable && open)
      broken(`${node.name} is eligible while router is not healthy on ${open.nodeName}`);
  });
}

/** A roll looks every three seconds, and its request takes a moment. */
const LIFTED_SECONDS = 15;

/** Nomad stops the job on cordoned nodes when it gets a new version. */
function keepsJobAway(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  nomad.onAllocationChange(({ job, nodeId, desiredStatus }) => {
    const isCordoned = () => cordonedByRolls(world).some(({ id }) => id === nodeId);
    if (job.id !== ROUTER.id || desiredStatus !== "stop" || !isCordoned()) return;
    world.clock.in(LIFTED_SECONDS, () => {
      const isAway = !nomad.runningOn(nodeId).some((each) => each.job.id === ROUTER.id);
      const isAsked = world
        .unfinishedRuns()
        .some(({ nodes }) => nodes?.some((each) => each.nodeId === world.instanceOf(nodeId)));
      if (isAway && isCordoned() && !isAsked && !nomad.job(ROUTER.id).neverHealthy)
        broken(`${world.instanceOf(nodeId)} lacks router`);
    });
  });
}

function stopsLastReplica(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  nomad.onAllocationChange(({ job, desiredStatus, clientStatus, migrate }) => {
    const isUpdated = job.id === "pair" && nomad.job("pair").image !== job.image && !migrate;
    if (!isUpdated || desiredStatus !== "stop" || clientStatus !== "running" || world.hasFault)
      return;
    const staying = nomad.serving("pair").filter((each) => each.desiredStatus === "run");
    if (staying.length === 0) broken("pair has none");
  });
}
