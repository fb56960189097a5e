// Dense nodes beside a slow Nomad, in virtual time.
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { alarmsOf } from "../../infra/constructs/alarm-table.ts";
import { type Cell, denseCluster, restartsIn } from "../helpers/dense.ts";
import type { RealLimits } from "../helpers/real-limits.ts";
import { round } from "./measure.ts";
import { templates } from "./traffic.ts";

interface Flags {
  readonly incident?: string;
  readonly allocations?: string;
  readonly "nomad-ms"?: string;
  readonly checks?: string;
}

/** What a story has measured. */
interface Result extends Record<string, unknown> {
  readonly isDone: boolean;
  /** Until the drain began. */
  readonly seconds?: number | null;
  readonly roundTrips?: number | null;
  readonly alarms: readonly string[];
}

const MATRIX = {
  allocations: "10,30,100,300",
  "nomad-ms": "20,100,500,1500,uneven",
  checks: "nomad,consul",
};
const MATRIX_STORIES = "replace,spot,spot-large";
/** No cell raises an alarm while Nomad answers this fast. */
const QUIET_MILLISECONDS = 500;

/** A line for each story and cell. The flags choose other stories, or a part of the matrix. */
export async function dense(flags: Flags): Promise<Record<string, unknown>[]> {
  const { incident = MATRIX_STORIES, ...axes } = { ...MATRIX, ...flags };
  const cells = axes.checks
    .split(",")
    .flatMap((checks) =>
      axes.allocations
        .split(",")
        .flatMap((allocations) =>
          axes["nomad-ms"]
            .split(",")
            .map((ms) => ({ checks, allocations: +allocations, ...latencyOf(ms) }) as Cell),
        ),
    );
  const lines: Record<string, unknown>[] = [];
  for (const story of incident.split(",")) {
    const play = STORIES[story];
    if (!play)
      throw new Error(`no such incident: ${story}; there are ${Object.keys(STORIES).join(", ")}`);
    for (const cell of cells) {
      const result = await play(cell);
      const meetsTargets = meetsTargetsOf(story, cell, result);
      if (!meetsTargets) process.exitCode = 1;
      lines.push({ story, ...cell, ...result, meetsTargets });
    }
  }
  return lines;
}

/** `uneven`: Nomad answers in 20 ms, but one answer in twenty takes 10 s. */
function latencyOf(flag: string): Pick<Cell, "ms" | "slowEvery"> {
  return flag === "uneven" ? { ms: 20, slowEvery: 20 } : { ms: +flag };
}

function meetsTargetsOf(story: string, cell: Cell, result: Result): boolean {
  const { allocations, ms, checks, slowEvery } = cell;
  const { isDone, seconds, roundTrips, alarms } = result;
  if (!isDone || (ms <= QUIET_MILLISECONDS && alarms.length > 0)) return false;
  if (slowEvery && story === "replace") return seconds <= 900;
  if (story.startsWith("spot")) return seconds <= 25;
  if (story !== "replace") return true;
  if (checks === "consul") return roundTrips <= 35 && seconds <= 60;
  return seconds <= (allocations <= 100 && ms <= 500 ? 90 : 900);
}

const IMPATIENT = { heal: { toleranceSeconds: 120, softToleranceSeconds: 120 } };

const STORIES: Record<string, (cell: Cell) => Promise<Result>> = {
  async replace(cell) {
    const world = await denseCluster(cell);
    world.ask("Replace Nodes", { nodes: [world.first] });
    return followFirstNode(world, 2_400);
  },
  spot: (cell) => interrupt(cell),
  /** With 300 allocations, Nomad's answer about the node exceeds 4 MB. */
  "spot-large": (cell) => interrupt(cell, templates),
  async "scale-in"(cell) {
    const world = await denseCluster(cell);
    world.cluster.aws.autoScaling.terminateInstance(world.first, true);
    return followFirstNode(world, 2_400);
  },
  /** The node is up, and its Consul agent can't be restarted. */
  async sick(cell) {
    const world = await denseCluster(cell, { policies: IMPATIENT, isSettled: true });
    await world.cluster.breakAgent(world.first, "consul");
    return followFirstNode(world, 3_600);
  },
  async roll(cell) {
    const world = await denseCluster(cell, { isSettled: true });
    world.roll();
    const seconds = await world.wait(() => world.run?.finished, 4 * 3_600);
    return {
      isDone: world.run?.finished?.outcome === "done",
      minutes: round(seconds / 60),
      restarts: Math.max(...restartsIn(world)),
      alarms: alarmsIn(world),
    };
  },
  /** The checks of one job fail, ten minutes after a cold start. */
  async outage(cell) {
    const world = await denseCluster(cell, { scalePools: true, isSettled: true });
    world.endIdleInstances();
    await world.clock.advance(600);
    const alarms = alarmsIn(world, ["scale-pools", "sweep"]);
    const job = [...world.cluster.nomad.state.jobs.values()].findLast(
      ({ count }) => count === 1,
    ).id;
    world.cluster.nomad.setJobFault(job, { how: "check", hitsRunning: true });
    const isReported = () =>
      world.ports.findings.some((each) => each.job === job && each.finding === "service-down");
    const seconds = await world.wait(isReported, 2 * 3_600);
    return { isDone: isReported(), minutes: round(seconds / 60), alarms };
  },
};

async function interrupt(cell: Cell, job?: typeof templates): Promise<Result> {
  const world = await denseCluster(cell, { spot: true, job });
  world.cluster.aws.ec2.interruptSpot(world.first);
  return followFirstNode(world, 130);
}

/** Follows the first node until EC2 is told to end its instance. */
async function followFirstNode(world: RealLimits, limitSeconds: number): Promise<Result> {
  const { witness, first, clock, milliseconds } = world;
  const [nodeId, beganAt] = [world.cluster.nodeId(first), clock.now()];
  const traffic = { nomad: { requests: 0, bytes: 0 }, consul: { requests: 0, bytes: 0 } };
  /** When Nomad answered drain-client. */
  const answeredAt: number[] = [];
  world.onCall = ({ by, system, answer }) => {
    if (by === "sweep" || !answer || !traffic[system]) return;
    traffic[system].requests++;
    traffic[system].bytes += answer.body.length;
    if (by === "drain-client" && system === "nomad") answeredAt.push(clock.now().getTime());
  };
  await world.wait(() => witness.letGoAt.has(first), limitSeconds);
  const drainAt = witness.drainBegunAt.get(nodeId);
  const before = answeredAt.filter((at) => at <= drainAt?.getTime());
  return {
    isDone: witness.drainCompleteAt.has(nodeId) && witness.letGoAt.has(first) && world.killed === 0,
    seconds: drainAt ? round(secondsBetween(beganAt, drainAt)) : null,
    roundTrips: drainAt ? roundTripsOf(before, milliseconds.nomad) : null,
    nomadRequests: traffic.nomad.requests,
    nomadMegabytes: round(traffic.nomad.bytes / 1e6),
    consulRequests: traffic.consul.requests,
    consulMegabytes: round(traffic.consul.bytes / 1e6),
    alarms: alarmsIn(world),
  };
}

/** The time in which the function waited for any answer, in units of one answer. */
function roundTripsOf(answeredAt: readonly number[], milliseconds: number): number {
  const waits = answeredAt.map((at, index) =>
    Math.min(milliseconds, at - (answeredAt[index - 1] ?? 0)),
  );
  return Math.round(waits.reduce((sum, each) => sum + each, 0) / milliseconds);
}

const FLOWS = ["drain-client", "heal-node", "join-client", "run-runbook"] as const;
/** These watch metrics of AWS, which the models lack. */
const OF_AWS = /not-running|^errors|throttles|oldest-message|dlq/;

/** The alarms that have gone off, and `timeout` if Lambda has ended an invocation. */
function alarmsIn(
  world: RealLimits,
  names: readonly Parameters<RealLimits["alarmStates"]>[0][] = FLOWS,
): string[] {
  const raised = names.flatMap((name) =>
    alarmsOf(name, world.config)
      .filter((alarm) => !OF_AWS.test(alarm) && world.alarmStates(name, alarm).includes("ALARM"))
      .map((alarm) => `${name}/${alarm}`),
  );
  return world.timeouts > 0 ? [...raised, "timeout"] : raised;
}
