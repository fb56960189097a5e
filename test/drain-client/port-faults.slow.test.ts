// One port call goes wrong, anywhere in a story. No disk is lost, no service goes down, and the work ends.
import { describe, expect, it } from "vitest";
import { TIMINGS } from "../../core/contracts/util/time.ts";
import { plusSeconds } from "../../local/clock.ts";
import { FEW_LOOKS } from "../helpers/crash.ts";
import { startSweeping } from "../helpers/launches.ts";
import { faultAtAnyCall, PORT_FAULTS, type PortFault } from "../helpers/port-faults.ts";
import { Scaling } from "../helpers/scaling.ts";
import { Services } from "../helpers/services.ts";

const SURGE = { id: "wiki", check: true, warmUpSeconds: 5, meta: { drover_surge: "true" } };
const disk = (copySeconds: number) => ({
  id: "queue",
  count: 3,
  check: true,
  stopTakesSeconds: 3,
  disk: { sticky: true, migrate: true, copySeconds },
});

/** In each of them one instance leaves that runs a replica of every job. */
const STORIES = {
  "a scale-in": {
    jobs: [SURGE, disk(30)],
    create: (options) => new Services({ ...options, drain: FEW_LOOKS }),
    begin: (world) => world.scaleIn(),
  },
  "a Spot warning": {
    jobs: [disk(30)],
    create: (options) =>
      new Services({ ...options, drain: FEW_LOOKS, group: { template: { spot: true } } }),
    begin: (world) => world.cluster.aws.ec2.interruptSpot(world.first),
    // Without its table or queue a pass can't begin. The message returns after 90 s, too late for a copy of 30 s.
    // If the drain had begun by then, the disk arrives, but Drover looks again only when the instance's agent is gone.
    isDelayed: (call) => /^(nodes|journal|control|ticks)[.]/.test(call),
    isTooLate: (world, warnedAt) =>
      [...world.witness.drainBegunAt.values()][0] >=
      plusSeconds(warnedAt, TIMINGS.visibilityTimeoutSeconds),
  },
  "Replace Nodes": {
    jobs: [SURGE, disk(30)],
    create: (options) => new Services({ ...options, drain: FEW_LOOKS }),
    begin: (world) => world.askFor("Replace"),
  },
  "Replace Nodes with a copy that outlasts the drain's timeout": {
    jobs: [disk(150)],
    create: (options) => new Services({ ...options, drain: { ...FEW_LOOKS, timeoutSeconds: 120 } }),
    begin: (world) => world.askFor("Replace"),
    mayBeHeldOff: true,
  },
  "scheduled maintenance": {
    jobs: [disk(30)],
    create: (options) => new Services({ ...options, drain: FEW_LOOKS }),
    begin(world) {
      const notBefore = plusSeconds(world.clock.now(), 86_400);
      world.cluster.aws.ec2.schedule(world.first, { code: "instance-retirement", notBefore });
    },
  },
  "a pool that shrinks": {
    jobs: [{ id: "web", count: 3, check: true, stopTakesSeconds: 3 }],
    create: (options) =>
      new Scaling({
        ...options,
        drain: FEW_LOOKS,
        instances: 3,
        group: { minSize: 2 },
        capacity: { shrinkAfterSeconds: 60 },
      }),
    begin: () => undefined,
  },
};

/** Less than a hook or the maintenance would leave, but time for the sweep to find lost work. */
const LIMIT_SECONDS = 3_600;

async function play(
  { jobs, create, begin, mayBeHeldOff, isDelayed, isTooLate },
  fault: PortFault,
): Promise<void> {
  const world = create(fault.options);
  const { nomad, killed } = world.cluster;
  fault.attach(world.clock);
  startSweeping(world);
  await world.startWork(...jobs);
  expect(world.running().map(({ job }) => job.id)).toEqual(jobs.map(({ id }) => id));
  const wentDown = new Set<string>();
  nomad.onAllocationChange(() => {
    for (const { id } of jobs) if (nomad.serving(id).length === 0) wentDown.add(id);
  });
  const beganAt = world.clock.now();
  begin(world);

  const outcomes = () =>
    world.ports.told.flatMap(({ flow, outcome }) => (flow === "drain-client" ? outcome : []));
  const isHeldOff = () => mayBeHeldOff && outcomes().includes("held-off");
  const { letGoAt } = world.witness;
  const unfinished = () => [
    ...(letGoAt.size === (isHeldOff() ? 0 : 1) ? [] : [`${letGoAt.size} instances ended`]),
    ...world.nodes
      .all()
      .flatMap(({ finished, waiting }) => (finished ? [] : `a node waits: ${waiting?.why}`)),
    ...(world.runs?.() ?? []).flatMap(({ finished }) => (finished ? [] : "a run goes on")),
    ...[...nomad.state.nodes.values()].flatMap(({ name, eligible, status }) =>
      eligible && status === "ready" ? [] : `${name} is ${status}, eligible: ${eligible}`,
    ),
    ...jobs.flatMap(({ id, count = 1 }) =>
      nomad.job(id).count === count && nomad.serving(id).length === count
        ? []
        : `${id} lacks its count`,
    ),
  ];
  for (let waited = 0; waited < LIMIT_SECONDS && unfinished().length > 0; waited += 20)
    await world.clock.advance(20);

  const isLossNamed = isDelayed?.(fault.hit) && outcomes()[0] === "cut-short";
  const lost = isLossNamed && isTooLate(world, beganAt) ? [] : nomad.disksLeftBehind();
  const harm = [
    ...unfinished(),
    ...[...wentDown].map((id) => `${id} went down`),
    ...lost.map(({ job }) => `a disk of ${job.id} is lost`),
    ...killed.map(() => "a task was killed"),
    ...world.queues.deadLetters.bodies().map(() => "a message was given up"),
    ...(isHeldOff() || isLossNamed || outcomes().includes("drained") ? [] : ["no node is drained"]),
  ];
  if (harm.length === 0) return;
  const journal = world.journal.all().map(({ at, text }) => `${at.toISOString()} ${text}`);
  throw new Error(`${harm.join("; ")} [${outcomes()}]`, { cause: journal.join("\n") });
}

describe.each(Object.entries(STORIES))("%s ends well", (_name, story) => {
  it.each(Object.keys(PORT_FAULTS))("if any one call %s", (kind) =>
    faultAtAnyCall(kind, (fault) => play(story, fault)),
  );
});
