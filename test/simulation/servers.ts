import * as fc from "fast-check";
import { METRICS } from "../../core/contracts/names.ts";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { Servers } from "../helpers/servers.ts";

/** What Drover promises about servers. */
export const SERVER_INVARIANTS = {
  quorum: "Drover never causes a loss of quorum",
  oneAtATime: "Drover releases one server at a time",
  complete: "in the end all servers vote, and nothing is left of those that are gone",
  healed: "in the end no server has a lasting fault",
} as const;

/** Something that happens to a running server, or around it. @returns what ends it, if it lasts. */
type Happening = (world: Servers, id: string) => (() => unknown) | undefined;

const once =
  (action: (world: Servers, id: string) => unknown): Happening =>
  (world, id) =>
    void action(world, id);

/** The servers with a fault that only their replacement ends. */
const faulty = new WeakMap<Servers, string[]>();

const fault = (begin: (world: Servers, id: string) => unknown): Happening =>
  once((world, id) => {
    faulty.set(world, [...(faulty.get(world) ?? []), id]);
    begin(world, id);
  });

const runs = ({ aws }: Servers, id: string) => aws.ec2.find(id)?.state === "running";

const HAPPENINGS: Readonly<Record<string, Happening>> = {
  "EC2 loses it": once(({ aws }, id) => aws.ec2.terminate(id)),
  "it reboots": once(({ aws }, id) => aws.ec2.reboot(id)),
  "Auto Scaling ends it": once(({ aws }, id) => aws.autoScaling.terminateInstance(id, false)),
  "Auto Scaling ends all servers": once((world) => {
    for (const id of world.serverIds("InService"))
      world.aws.autoScaling.terminateInstance(id, false);
  }),
  "an operator rolls the servers": once((world) => world.roll()),
  "a function dies": once((world) => world.crashes.dieIn(1 + (world.crashes.calls % 20))),
  "it is stopped": ({ aws: { ec2 } }, id) => {
    ec2.stop(id);
    return () => ec2.find(id)?.state === "stopped" && ec2.start(id);
  },
  "its SSM agent is dead": (world, id) => {
    world.aws.managedNodes.stopAgent(id);
    return () => runs(world, id) && world.aws.managedNodes.startAgent(id);
  },
  "its disk fills": fault(({ servers }, id) => servers.fillDisk(id)),
  "a status check fails": fault(({ aws }, id) => aws.ec2.impair(id, "attachedEbs")),
  "AWS schedules its retirement": fault(({ aws, clock }, id) =>
    aws.ec2.schedule(id, {
      code: "instance-retirement",
      notBefore: addSeconds(clock.now(), 86_400),
    }),
  ),
  ...each(PRODUCTS, "a restart does not help its dead agent", (product) =>
    once(({ servers }, id) => {
      servers.damaged.add(id);
      servers.rafts[product].stop(id);
    }),
  ),
  "Drover is paused": (world) => {
    world.turn("pause");
    return () => world.turn("act");
  },
  ...each(PRODUCTS, "its agent dies", (product) =>
    once(({ servers }, id) => servers.rafts[product].stop(id)),
  ),
  ...each(PRODUCTS, "new servers lack an agent", (product) => ({ servers }) => {
    servers.broken = [product];
    return () => Object.assign(servers, { broken: [] });
  }),
  ...each([[], [0, 0], [3, 200]], "events arrive after these seconds", (delays) => ({ aws }) => {
    aws.eventBridge.delivery = () => delays;
    return () => Object.assign(aws.eventBridge, { delivery: () => [0] });
  }),
  ...each(
    ["ec2:DescribeInstances", "autoscaling:CompleteLifecycleAction", "ssm:SendCommand"],
    "AWS throttles",
    (action) =>
      ({ aws }) => {
        aws.faults.throttle(action);
        return () => aws.faults.heal(action);
      },
  ),
};

function each<Kind>(kinds: readonly Kind[], text: string, happening: (kind: Kind) => Happening) {
  return Object.fromEntries(kinds.map((kind) => [`${text}: [${kind}]`, happening(kind)]));
}

const STORY_SECONDS = 300;
const LONGEST_SECONDS = 300;
/** The time to replace all servers. */
const HEALING_MINUTES = 90;
/** They come on top only if the breaker has opened. */
const BREAKER_MINUTES = 360;

const scene = (names: readonly string[]) =>
  fc.record({
    name: fc.constantFrom(...names),
    at: fc.nat({ max: STORY_SECONDS }),
    server: fc.nat({ max: 9 }),
    seconds: fc.integer({ min: 60, max: LONGEST_SECONDS }),
  });

const story = fc.record({
  count: fc.constantFrom(1, 3, 3, 5),
  launchesFirst: fc.boolean(),
  terminateHooksAfterAbandon: fc.boolean(),
  // In every story Drover has a server to release.
  release: scene(Object.keys(HAPPENINGS).filter((name) => /ends|rolls/.test(name))),
  scenes: fc.array(scene(Object.keys(HAPPENINGS)), { minLength: 1, maxLength: 6 }),
});

/**
 * Plays the servers' story of a seed.
 * @param sabotage changes the cluster first, to show that a breach is noticed.
 * @returns the invariants that are broken, and what happened, with Drover's journal.
 */
export async function simulateServers(seed: number, sabotage?: (world: Servers) => void) {
  const [drawn] = await fc.sample(story, { seed, numRuns: 1, plugins: [fc.unbiased()] });
  if (!drawn) throw new Error(`seed ${seed} has no story`);
  const { release, scenes, ...setting } = drawn;
  const { count, launchesFirst, terminateHooksAfterAbandon } = setting;
  const settings = { autoScaling: { terminateHooksAfterAbandon } };
  const world = await Servers.started({ count, settings, group: { launchesFirst } });
  const { clock } = world;
  const told: { at: Date; text: string }[] = [];
  const tell = (text: string) => told.push({ at: clock.now(), text });
  const broken = new Set<string>();
  watchReleases(world, () => broken.add(SERVER_INVARIANTS.oneAtATime));
  sabotage?.(world);
  for (const { name, at, server, seconds } of [release, ...scenes]) {
    clock.in(at, () => {
      const running = world.serverIds().filter((id) => runs(world, id));
      const id = running[server % running.length];
      const end = id && HAPPENINGS[name]?.(world, id);
      if (id) tell(`${id}: ${name}${end ? `, for ${seconds} s` : ""}`);
      if (end) clock.in(seconds, end);
    });
  }
  await clock.advance(STORY_SECONDS + LONGEST_SECONDS + 300);
  const { rafts, fullDisks } = world.servers;
  const served = rafts.vault.voters.filter((id) => !world.serverIds("Pending").includes(id));
  // Without a quorum, or with no Vault that can write, only a person can decide which data counts.
  if (
    Object.values(rafts).some((raft) => !raft.hasQuorum) ||
    (served.length > 0 && served.every((id) => fullDisks.has(id)))
  ) {
    tell("a quorum is lost: an operator ends all servers, to restore a snapshot");
    for (const id of world.serverIds()) world.aws.ec2.terminate(id);
  }
  const isHealed = () => !faulty.get(world)?.some((id) => runs(world, id));
  const limit = () =>
    HEALING_MINUTES + (world.counted.has(METRICS.healBreakerOpen) ? BREAKER_MINUTES : 0);
  for (let minutes = 0; minutes < limit() && !(world.isSettled && isHealed()); minutes++) {
    await clock.advance(60);
    const stuck = count === 1 && findStuckVoter(world);
    if (!stuck) continue;
    tell(`${stuck}: an operator answers server-held-up, and makes space on its disk`);
    fullDisks.delete(stuck);
    faulty.set(world, faulty.get(world)?.filter((id) => id !== stuck) ?? []);
  }
  if (!isHealed()) broken.add(SERVER_INVARIANTS.healed);
  if (!world.isSettled) broken.add(SERVER_INVARIANTS.complete);
  if (world.servers.lostByDrover.length > 0) broken.add(SERVER_INVARIANTS.quorum);
  const journal = world.journal.map(({ at, nodeId, text }) => ({
    at,
    text: `    ${nodeId}: ${text}`,
  }));
  const timeline = [...told, ...journal]
    .sort((a, b) => a.at.getTime() - b.at.getTime())
    .map(({ at, text }) => `${at.toISOString().slice(11, 19)} ${text}`);
  const breaches = [...broken, ...world.servers.lostByDrover].map((each) => `BROKEN: ${each}`);
  return { broken: [...broken], lines: [JSON.stringify(setting), ...timeline, ...breaches] };
}

/** Of two voters, one can leave only by a command, and none runs on a full disk. docs/tasks/servers.md leaves that to a person. */
function findStuckVoter(world: Servers): string | undefined {
  if (!world.counted.has(METRICS.serverHeldUp)) return undefined;
  const isLeaving = (id: string) => world.record(id)?.waiting?.why.includes("have not left raft");
  return world.serverIds().find((id) => world.servers.fullDisks.has(id) && isLeaving(id));
}

/** Calls back when a server of the cluster is told to leave while another one that was told still runs. */
function watchReleases(world: Servers, onOverlap: () => void): void {
  const { runCommand } = world.aws;
  const { execute } = runCommand;
  const leaving = new Set<string>();
  runCommand.execute = (invocation) => {
    const { instanceId, parameters } = invocation;
    if (parameters.Action?.[0] === "restart") return execute(invocation);
    if (!world.serverIds("Pending").includes(instanceId)) leaving.add(instanceId);
    if ([...leaving].filter((id) => runs(world, id)).length > 1) onOverlap();
    return execute(invocation);
  };
}
