import { plusSeconds } from "../../local/clock.ts";
import type { JobInput } from "../../local/nomad/job.ts";
import { ROTATED_TOKEN_ROLE } from "../../local/vault/set-up.ts";
import { attachLoadBalancer, INGRESS } from "../helpers/load-balancer.ts";
import { GROUP } from "../helpers/scenario.ts";
import { ROTATE, ROTATED, type World } from "./world.ts";

interface Story {
  readonly config?: object;
  /** Of the instances that are launched in it. */
  readonly image?: object;
  /** Releases without this function leave the story out. */
  readonly needs?: string;
  /**
   * Services on the first node, beside `web`. Such a story is recorded at every change of a drain's progress, and only
   * of releases from format 3 on.
   */
  readonly jobs?: readonly JobInput[];
  /** What AWS, the machines and operators do. Recordings depend on it: add stories, and change none. */
  begin(world: World): unknown;
  /** Whether users have what they wanted. */
  isDone(world: World): boolean;
}

/** The cluster has settled by then. */
export const BEGIN_SECONDS = 130;

const outcomeOf = (world: World, id = world.instances[0]) =>
  world.records().find(({ nodeId, sk }) => (nodeId ?? sk) === id)?.finished?.outcome;

/** So many instances are in service and take work, and there is no other. */
function serve(world: World, count: number): boolean {
  const nodes = [...world.cluster.nomad.state.nodes.values()];
  const members = world.members();
  return (
    members.length === count &&
    members.every(({ lifecycleState }) => lifecycleState === "InService") &&
    nodes.length === count &&
    nodes.every(({ eligible, status }) => eligible && status === "ready")
  );
}

const RUNBOOKS = {
  needs: "run-runbook",
  config: { runbooks: { principals: ["arn:aws:iam::111111111111:root"] } },
};
const run = (world: World, runbook: string, detail: object) =>
  world.put("drover.runbook", runbook, { id: "OPS-1", why: "an upgrade", ...detail });

const SURGE = { id: "wiki", check: true, warmUpSeconds: 15, meta: { drover_surge: "true" } };
const DISK = { id: "queue", count: 3, check: true, disk: { migrate: true, copySeconds: 60 } };

/** The first node's work has ended like this, its services have moved without downtime, and so many nodes serve. */
const movedUnharmed = (outcome: string, nodes: number) => (world: World) =>
  outcomeOf(world) === outcome && serve(world, nodes) && world.hasMovedUnharmed();

/** Work that a release begins, and today's code has to finish. */
export const STORIES: Record<string, Story> = {
  "scale-in": {
    begin: ({ aws, instances }) => aws.autoScaling.terminateInstance(instances[0], true),
    isDone: (world) => outcomeOf(world) === "drained" && serve(world, 2),
  },
  join: {
    begin: ({ aws }) => aws.autoScaling.setDesiredCapacity(GROUP, 4),
    isDone: (world) => serve(world, 4),
  },
  "Spot interruption": {
    begin: ({ aws, instances }) => aws.ec2.interruptSpot(instances[0]),
    isDone: (world) => outcomeOf(world) === "drained" && serve(world, 3),
  },
  "voluntary replacement": {
    config: { groups: [{ name: GROUP, events: { rebalance: "replace" } }] },
    begin: ({ aws, instances }) => aws.ec2.recommendRebalance(instances[0]),
    isDone: (world) => outcomeOf(world) === "drained" && serve(world, 3),
  },
  "new root volume": {
    begin: ({ aws, instances }) => aws.autoScaling.replaceRootVolume(instances[0]),
    isDone: (world) => outcomeOf(world) === "joined" && serve(world, 3),
  },
  "into the warm pool and back": {
    begin({ aws: { autoScaling }, clock }) {
      autoScaling.putWarmPool(GROUP, { maxPreparedCapacity: 3, reuseOnScaleIn: true });
      autoScaling.setDesiredCapacity(GROUP, 2);
      clock.in(600, () => autoScaling.setDesiredCapacity(GROUP, 3));
    },
    isDone: (world) => outcomeOf(world) === "joined" && serve(world, 3),
  },
  healing: {
    begin: ({ cluster, instances }) => cluster.killAgent(instances[0], "nomad"),
    isDone: (world) => outcomeOf(world) === "recovered" && serve(world, 3),
  },
  "healing by replacement": {
    begin: ({ cluster, instances }) => cluster.breakAgent(instances[0], "consul"),
    isDone: (world) => outcomeOf(world) === "drained" && serve(world, 3),
  },
  roll: {
    image: { bootSeconds: 90 },
    ...RUNBOOKS,
    begin: (world) => run(world, "Roll Group", { group: GROUP, settle: "2m" }),
    isDone: (world) =>
      outcomeOf(world, "OPS-1") === "done" &&
      serve(world, 3) &&
      world.instances.every((id) => outcomeOf(world, id) === "drained"),
  },
  "roll at the maximum": {
    image: { bootSeconds: 90 },
    ...RUNBOOKS,
    begin(world) {
      world.cluster.nomad.registerJob(INGRESS);
      world.aws.autoScaling.updateGroup(GROUP, { max: 3 });
      world.clock.in(30, () => run(world, "Roll Group", { group: GROUP, settle: "2m" }));
    },
    isDone: (world) => STORIES.roll.isDone(world),
  },
  "drain for some time": {
    ...RUNBOOKS,
    begin: (world) => run(world, "Drain Nodes", { nodes: [world.instances[0]], for: "10m" }),
    isDone: (world) =>
      outcomeOf(world, "OPS-1") === "done" && outcomeOf(world) === "released" && serve(world, 3),
  },
  "scale-in with a surge": {
    jobs: [SURGE],
    begin: ({ aws, instances }) => aws.autoScaling.terminateInstance(instances[0], true),
    isDone: movedUnharmed("drained", 2),
  },
  "scale-in with a migrating disk": {
    jobs: [DISK],
    begin: ({ aws, instances }) => aws.autoScaling.terminateInstance(instances[0], true),
    isDone: movedUnharmed("drained", 2),
  },
  "replacement with a surge and a migrating disk": {
    ...RUNBOOKS,
    jobs: [SURGE, DISK],
    begin: (world) => run(world, "Replace Nodes", { nodes: [world.instances[0]] }),
    isDone: (world) => outcomeOf(world, "OPS-1") === "done" && movedUnharmed("drained", 3)(world),
  },
  "replacement behind a load balancer": {
    ...RUNBOOKS,
    jobs: [SURGE],
    begin(world) {
      world.cluster.nomad.registerJob(INGRESS);
      attachLoadBalancer(world.cluster, GROUP, { delaySeconds: 60 });
      world.clock.in(30, () => run(world, "Replace Nodes", { nodes: [world.instances[0]] }));
    },
    isDone: (world) => outcomeOf(world, "OPS-1") === "done" && movedUnharmed("drained", 3)(world),
  },
  "drain with a surge, held for some time": {
    ...RUNBOOKS,
    jobs: [SURGE],
    begin: (world) => run(world, "Drain Nodes", { nodes: [world.instances[0]], for: "10m" }),
    isDone: (world) => outcomeOf(world, "OPS-1") === "done" && movedUnharmed("released", 3)(world),
  },
  "cordon for some time": {
    ...RUNBOOKS,
    jobs: [],
    begin: (world) => run(world, "Cordon Nodes", { nodes: [world.instances[0]], for: "10m" }),
    isDone: (world) =>
      outcomeOf(world, "OPS-1") === "done" &&
      outcomeOf(world) === "released" &&
      serve(world, 3) &&
      world.cluster.running(world.instances[0]).length === 1,
  },
  "retirement that waits for its window": {
    config: {
      groups: [{ name: GROUP, events: { health: { windows: [{ from: "00:15", to: "02:00" }] } } }],
    },
    jobs: [DISK],
    begin({ aws, clock, instances }) {
      const notBefore = plusSeconds(clock.now(), 86_400);
      aws.ec2.schedule(instances[0], { code: "instance-retirement", notBefore });
    },
    isDone: movedUnharmed("drained", 3),
  },
  "dry run": {
    ...RUNBOOKS,
    begin: (world) => run(world, "Drain Nodes", { nodes: [world.instances[0]], dryRun: true }),
    isDone: (world) =>
      world.records().some(({ finished }) => finished?.outcome === "done") && serve(world, 3),
  },
  rotation: {
    config: { rotate: ROTATE },
    begin(world) {
      const { aws, vault } = world.cluster;
      const first = vault.createToken({
        policies: ["default", "user"],
        role: ROTATED_TOKEN_ROLE,
        ttlSeconds: 3_600,
      });
      aws.secrets.create(
        ROTATED,
        JSON.stringify({ token: first }),
        "11111111-1111-4111-8111-111111111111",
      );
      const renew = () => {
        vault.tokens.renew(vault.tokens.find(currentToken(world)), 0, true);
        world.clock.in(60, renew);
      };
      renew();
      world.clock.in(90, () =>
        world.put("drover.rotation", "Rotation Requested", { name: ROTATED }),
      );
    },
    isDone(world) {
      const living = world.cluster.vault
        .liveTokens()
        .filter(({ policies }) => policies.includes("user"));
      const isRotated = world.records().some(({ last }) => last?.outcome === "rotated");
      return isRotated && living.length === 1 && living[0].id === currentToken(world);
    },
  },
};

function currentToken({ aws }: World): string {
  return JSON.parse(aws.secrets.get(ROTATED).value).token;
}

/** Whether the story is done, and Drover has no work left. */
export function isOver(story: Story, world: World): boolean {
  return story.isDone(world) && world.records().every(({ tick }) => !tick);
}
