import { setTimeout as pause } from "node:timers/promises";
import type { Context, SQSEvent } from "aws-lambda";
import { METRICS } from "../../core/contracts/names.ts";
import { TIMINGS } from "../../core/contracts/util/time.ts";
import type { Worker } from "../../core/nodes/work.ts";
import { queueHandler } from "../../lambdas/runtime/handler.ts";
import { QueuePoller } from "../../local/stack/queues.ts";
import { bareLoop, type Call, openServer, round } from "./measure.ts";
import { type MakeWorkers, memoryWorkers, type Stage, stage, wireWorkers } from "./stage.ts";

/** The model's nodes, and how many of them are drained: the others take over what ran on them. */
const IN_MEMORY = { nodes: 3_000, drained: 2_000 };
const ON_THE_WIRE = { nodes: 1_500, drained: 1_000 };
/** As one drain has ended, the next one begins. */
const IN_WORK = 500;
/** Rounds go on until so much time was measured, since few nodes are drained in no time. */
const MEASURED_SECONDS = 60;
/** Services of as many allocations each as there are nodes, spread over all of them. */
const SERVICES = 3;
/** What is known from elsewhere. */
const KNOWN_PER_MINUTE = 110;

/**
 * Drains a minute in real time, sustained: from terminate events through the real handler, tick by tick, to
 * hooks completed; beside the bare calls of a drain, with as many nodes in work.
 */
export async function drains(): Promise<Record<string, unknown>[]> {
  return [
    await measure("memory", memoryWorkers, IN_MEMORY),
    await measure("dynalite, and all of AWS over HTTP", wireWorkers, ON_THE_WIRE),
  ];
}

async function measure(
  store: string,
  makeWorkers: MakeWorkers,
  { nodes, drained }: typeof IN_MEMORY,
): Promise<Record<string, unknown>> {
  const total = { drains: 0, seconds: 0, floorSeconds: 0, rounds: 0 };
  let about = {};
  do {
    const forFloor = await workingStage(nodes);
    total.floorSeconds += await drainFloor(forFloor, forFloor.nodeIds.slice(0, drained));
    await forFloor.close();

    const set = await workingStage(nodes);
    const instanceIds = set.instanceIds.slice(0, drained);
    const workers = await makeWorkers(set, set.config.functions.maxConcurrency);
    total.seconds += await drainRound(set, workers, instanceIds);
    total.drains += instanceIds.length;
    total.rounds += 1;
    await set.close();
    about = aboutOf(set, instanceIds.length);
  } while (total.seconds < MEASURED_SECONDS);
  const perMinute = (seconds: number) => (total.drains / seconds) * 60;
  return {
    ...about,
    store,
    rounds: total.rounds,
    drains: total.drains,
    seconds: round(total.seconds),
    drainsPerMinute: round(perMinute(total.seconds)),
    floorPerMinute: round(perMinute(total.floorSeconds)),
    ratio: round(total.seconds / total.floorSeconds),
    knownPerMinute: KNOWN_PER_MINUTE,
  };
}

function aboutOf({ nomadKind, nodeIds, config }: Stage, drained: number) {
  const inWork = Math.min(IN_WORK, drained);
  return {
    nomad: nomadKind,
    nodes: nodeIds.length,
    inWork,
    functionInstances: config.functions.maxConcurrency,
    ...(nomadKind === "real" && {
      boundBy: `${drained} ready nodes: a round drains all of them, and the next one waits for its last`,
    }),
  };
}

/** A real Nomad runs what it runs; on the model's nodes there is something to stop. */
async function workingStage(nodes: number): Promise<Stage> {
  const set = await stage(nodes);
  if (set.nomadKind === "real") return set;
  const { nomad } = set.cluster;
  const migrate = { maxParallel: IN_WORK, minHealthySeconds: 2 };
  for (let n = 0; n < SERVICES; n++) {
    nomad.registerJob({ id: `s${n}`, count: nodes, stopTakesSeconds: 1 + n, migrate });
  }
  nomad.registerJob({ id: "agent", type: "system", stopTakesSeconds: 1 });
  return set;
}

const LIMIT_SECONDS = 900;

/**
 * Takes instances out of service, the next one as soon as the hook of one before is completed, and has
 * function instances follow their events and ticks in real time.
 * @returns seconds until all hooks are completed.
 * @throws when a message fails, a task is killed, or it takes too long.
 */
async function drainRound(
  { cluster, queues }: Stage,
  workers: readonly Worker[],
  instanceIds: readonly string[],
): Promise<number> {
  const { aws } = cluster;
  const { promise: allDrained, resolve, reject } = Promise.withResolvers<void>();
  const left = [...instanceIds];
  let open = left.length;
  const takeNext = () => {
    const id = left.shift();
    if (id) aws.autoScaling.terminateInstance(id, true);
  };
  const drained = () => {
    open -= 1;
    if (open === 0) resolve();
    else takeNext();
  };
  const count = (name: string) => void (name === METRICS.hookCompleted && drained());
  const free = workers.map((worker) => {
    const metrics = { ...worker.ports.metrics, count };
    return queueHandler(() => ({ ...worker, ports: { ...worker.ports, metrics } }));
  });
  const handle = async (event: SQSEvent) => {
    const handler = free.pop();
    if (!handler) throw new Error("more batches in work than function instances");
    const answer = await handler(event, {} as Context);
    free.push(handler);
    if (answer.batchItemFailures.length > 0) throw new Error("a message failed");
    return answer;
  };
  const poller = new QueuePoller(queues.queue, handle, {
    region: aws.region,
    batchSize: TIMINGS.batchSize,
    maxConcurrency: workers.length,
    onError: reject,
  });
  const tooLate = new Error(`not all of them are drained after ${LIMIT_SECONDS} s`);
  const limit = setTimeout(() => reject(tooLate), LIMIT_SECONDS * 1_000);
  const began = performance.now();
  for (let n = 0; n < IN_WORK; n++) takeNext();
  await allDrained.finally(() => clearTimeout(limit));
  const seconds = (performance.now() - began) / 1_000;
  await poller.stop();
  const [killed] = cluster.killed;
  if (killed) throw new Error(`tasks of ${killed.instanceId} were killed: it was not empty`);
  return seconds;
}

const DRAIN = {
  DrainSpec: { Deadline: 3_600e9, IgnoreSystemJobs: false },
  MarkEligible: false,
};
const STOPPED: ReadonlySet<string> = new Set(["complete", "failed", "lost"]);

/**
 * The floor: the calls without which no node is drained, and nothing else. It is made ineligible, its drain
 * begins, and it is looked at until Nomad drains it no more and every allocation on it has stopped.
 * @returns seconds.
 */
function drainFloor({ nomad, config }: Stage, nodeIds: readonly string[]): Promise<number> {
  const clients = config.functions.maxConcurrency;
  const pollSeconds = config.groups[0]?.drain.pollSeconds ?? 0;
  const atOnce = Math.ceil(Math.min(IN_WORK, nodeIds.length) / clients);
  const open = () => openServer(nomad, "X-Nomad-Token");
  return bareLoop(nodeIds, { clients, atOnce, open }, async (id, { call }) => {
    await call("POST", `/v1/node/${id}/eligibility`, { Eligibility: "ineligible" });
    await call("POST", `/v1/node/${id}/drain`, DRAIN);
    while (!(await isEmpty(id, call))) await pause(pollSeconds * 1_000);
  });
}

async function isEmpty(id: string, call: Call): Promise<boolean> {
  const node: { DrainStrategy?: unknown } = JSON.parse(await call("GET", `/v1/node/${id}`));
  const answer = await call("GET", `/v1/node/${id}/allocations`);
  const allocations: { ClientStatus: string; Job: { Type: string } }[] = JSON.parse(answer);
  const running = allocations.filter(({ ClientStatus }) => !STOPPED.has(ClientStatus));
  if (!node.DrainStrategy) return running.length === 0;
  // A busy drainer misses the end of the last allocation, and waits for the deadline unless it is asked again.
  if (running.every(({ Job }) => Job.Type === "system")) {
    await call("POST", `/v1/node/${id}/drain`, DRAIN);
  }
  return false;
}
