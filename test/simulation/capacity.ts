import * as fc from "fast-check";
import type { NodeItem } from "../../core/contracts/stored/node-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { JobInput } from "../../local/nomad/job.ts";
import { GROUP } from "../helpers/scenario.ts";
import type { Happening } from "./operations.ts";
import { mayRestart } from "./policy.ts";
import { onChosenEviction } from "./services.ts";
import type { Broken, Invariant, World } from "./world.ts";

/** The memory of a node. */
export const NODE_MB = 60_000;

const submitted = (job: fc.Arbitrary<Omit<JobInput, "id">>, stopsAfter = fc.constant(0)) =>
  fc.tuple(job, stopsAfter).map(
    ([input, seconds]): Happening =>
      (world) => {
        const { nomad } = world.cluster;
        const id = `extra-${nomad.state.jobs.size}`;
        world.changeJob(id);
        // By turns, so that a seed draws no further number.
        const signals = nomad.state.jobs.size % 2 === 0 ? ["SIGTERM"] : [];
        nomad.registerJob({ id, signals, ...input });
        if (seconds > 0) {
          world.later(seconds, () => {
            world.changeJob(id);
            nomad.stopJob(id);
          });
        }
        return `${id} is submitted${seconds > 0 ? ` for ${seconds} s` : ""}: ${JSON.stringify(input)}`;
      },
  );

const memoryMb = fc.constantFrom(5_000, 14_000, 25_000);
const batch = fc.constant("batch" as const);

/** What happens only where a group follows its jobs. */
export const CAPACITY_OPERATIONS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  burst: submitted(
    fc.record({
      type: batch,
      memoryMb,
      count: fc.integer({ min: 1, max: 12 }),
      runsSeconds: fc.constantFrom(5, 100, 600),
    }),
  ),
  peak: submitted(
    fc.record({
      memoryMb,
      count: fc.integer({ min: 2, max: 8 }),
      meta: fc.constantFrom({}, {}, { drover_keep_node: "true" }),
    }),
    fc.constantFrom(0, 200, 900),
  ),
  oversized: submitted(fc.record({ type: batch, memoryMb: fc.constant(NODE_MB + 1) })),
  "no instances": fc.integer({ min: 60, max: 600 }).map((seconds) => (world) => {
    const { autoScaling } = world.cluster.aws;
    autoScaling.setLacksCapacity(GROUP);
    world.later(seconds, () => autoScaling.setLacksCapacity(GROUP, false));
    return `EC2 has no instances for ${seconds} s`;
  }),
};

/** What Drover promises about a group that follows its jobs, besides all else. */
export const CAPACITY_INVARIANTS = {
  "the pool does not oscillate": { watch: oscillates },
  "a job can keep its node": { watch: keptNodeDrained },
  "shrinking restarts a service once a day at most": { watch: restartedAgain },
  "in the end no job waits that a node would help": {
    atEnd({ cluster: { nomad }, group }) {
      if (group.desiredCapacity === group.maxSize) return [];
      const jobs = [...nomad.state.jobs.values()];
      const system = jobs.filter(({ type }) => type === "system");
      const room = system.reduce((left, each) => left - each.memoryMb, NODE_MB);
      return jobs
        .filter((job) => nomad.blockedBy(job) && job.memoryMb <= room && !job.hostVolume)
        .map(({ id }) => `${id} waits, and the group has ${group.desiredCapacity} nodes`);
    },
  },
  "in the end no instance is protected from scale-in": {
    atEnd: ({ group }) =>
      [...group.members.values()].flatMap(({ instanceId, protectedFromScaleIn }) =>
        protectedFromScaleIn ? `${instanceId} is protected` : [],
      ),
  },
  "in the end only the headroom is empty": {
    atEnd(world) {
      const empty = world
        .members()
        .filter((id) => world.isServing(id) && world.findNode(id) && !world.isKept(id))
        .filter((id) => world.running(id).every(({ job }) => job.type === "system"));
      const isLeast = world.group.desiredCapacity === world.group.minSize;
      const kept = world
        .members()
        .filter((id) => world.isKept(id) && !world.findNode(id)?.eligible);
      const hasBudget = kept.length < world.setting.budget;
      return empty.length <= 1 || isLeast || !hasBudget ? [] : [`${empty.join(", ")} are empty`];
    },
  },
} as const satisfies Record<string, Invariant>;

const NOTICE_SECONDS = 15;

/** The pool grows, and nothing has happened since it shrank. */
function oscillates(world: World, broken: Broken): void {
  const happened = () => `${world.story.length} ${[...world.jobChangedAt.values()]}`;
  let removed: { readonly id: string; readonly after: string } | undefined;
  world.between.add((carryOut, name, [first, second]) => {
    if (name === "autoScaling.terminate" && second) {
      // A job that has begun to wait since the last check is news to Drover.
      const { nomad } = world.cluster;
      const isNews = [...nomad.state.jobs.values()].some((job) => {
        const since = nomad.backlogOf(job)?.evaluation.at;
        return since && secondsBetween(since, nomad.state.now()) <= NOTICE_SECONDS;
      });
      // So is a client that has died, as long as Nomad has not missed it.
      const isUnnoticed = [...world.silentSince.keys()].some(
        (id) => world.findNode(id)?.status === "ready",
      );
      removed = isNews || isUnnoticed ? undefined : { id: String(first), after: happened() };
    }
    const isOtherWork =
      name === "nodes.put" && !(first as NodeItem).intents.some(({ scaleIn }) => scaleIn);
    if (isOtherWork) removed = undefined;
    const isRaised = name === "groups.setSize" && Number(second) > world.group.desiredCapacity;
    if (isRaised && removed?.after === happened())
      broken(`it grows after ${removed.id} was removed`);
    return carryOut();
  });
}

function keptNodeDrained(world: World, broken: Broken): void {
  world.cluster.nomad.onAllocationChange(({ job, migrate, nodeId }) => {
    const id = migrate && job.meta.drover_keep_node && world.instanceOf(nodeId);
    if (!id || world.isForced(id) || world.drainedByHand.has(id)) return;
    const { intents } = world.nodes.all().find((each) => each.nodeId === id) ?? {};
    if (intents?.every(({ scaleIn }) => scaleIn)) broken(`${job.id} is moved from ${id}`);
  });
}

/** No story lasts for a day. */
function restartedAgain(world: World, broken: Broken): void {
  const restarted = new Set<string>();
  onChosenEviction(world, ({ job }, id) => {
    const { intents } = world.nodes.all().find((each) => each.nodeId === id) ?? {};
    if (!mayRestart(world, job) || !intents?.every(({ scaleIn }) => scaleIn)) return;
    if (restarted.has(job.id)) broken(`${job.id} is restarted again, from ${id}`);
    restarted.add(job.id);
  });
}
