import { secondsBetween } from "../../core/contracts/util/time.ts";
import { restartsIn } from "../helpers/dense.ts";
import { RealLimits } from "../helpers/real-limits.ts";
import { round } from "./measure.ts";
import { Traffic, templates } from "./traffic.ts";

/** The command line's flags. */
export interface Flags {
  readonly nodes?: string;
  readonly "nomad-ms"?: string;
  readonly binpack?: boolean;
  readonly "fixed-size"?: boolean;
  readonly routes?: boolean;
}

type Line = Record<string, unknown>;

/** The default budget allows ten waves. In each, a node joins (90 s), and replicas start (30 s) and stop (3 s). */
const BOUND_SECONDS = 10 * 123;
const TRIAL_SECONDS = 900;

/** Rolls pools of three sizes in virtual time, with latency, the queue for connections and Lambda's timeout. */
export async function roll(flags: Flags): Promise<Line[]> {
  const lines: Line[] = [];
  for (const nodes of flags.nodes ? [Number(flags.nodes)] : [10, 50, 200]) {
    const policies = flags["fixed-size"] ? {} : { capacity: {} };
    const world = new RealLimits({ nodes, policies, binPacking: flags.binpack });
    const traffic = await start(world, flags);
    const beganAt = world.clock.now();
    world.roll();
    await world.wait(() => world.run?.finished, 8 * 3_600);
    const seconds = secondsBetween(beganAt, world.clock.now());
    const restarts = restartsIn(world);
    lines.push({
      nodes,
      outcome: world.run?.finished?.outcome ?? "unfinished",
      replaced: nodes - world.oldInstances.length,
      minutes: round(seconds / 60),
      ratio: round((seconds - TRIAL_SECONDS) / BOUND_SECONDS),
      requestsPerNode: Math.round(world.requests / nodes),
      bytesPerNode: Math.round(traffic.bytes / nodes),
      wireBytesPerNode: Math.round(traffic.wireBytes / nodes),
      restarts: Math.max(...restarts),
      meanRestarts: round(restarts.reduce((sum, each) => sum + each, 0) / restarts.length),
      killed: world.killed,
      timeouts: world.timeouts,
      ...(flags.routes && { routes: traffic.routes }),
    });
  }
  return lines;
}

const HOURS_PER_MONTH = 720;

/** What a cluster in which nothing happens asks of Nomad: an hour with warm functions, scaled to a month. */
export async function idle(flags: Flags): Promise<Line[]> {
  return [await idleMonth(flags, false), await idleMonth(flags, true)];
}

async function idleMonth(flags: Flags, capacity: boolean): Promise<Line> {
  const nodes = Number(flags.nodes ?? 50);
  const world = new RealLimits({
    nodes,
    scalePools: true,
    policies: capacity ? { capacity: {} } : {},
  });
  // At its minimum the group does not shrink.
  world.cluster.aws.autoScaling.groups()[0].minSize = nodes;
  const traffic = await start(world, flags);
  await world.clock.advance(3_600);
  return {
    nodes,
    capacity,
    requestsPerMonth: world.requests * HOURS_PER_MONTH,
    gigabytesPerMonth: round((traffic.bytes * HOURS_PER_MONTH) / 1e9),
    wireGigabytesPerMonth: round((traffic.wireBytes * HOURS_PER_MONTH) / 1e9),
    timeouts: world.timeouts,
    ...(flags.routes && { routes: traffic.routes }),
  };
}

async function start(world: RealLimits, flags: Flags): Promise<Traffic> {
  await world.startServices(15, templates);
  world.milliseconds.nomad = Number(flags["nomad-ms"] ?? world.milliseconds.nomad);
  return new Traffic(world);
}
