import type { Worker } from "../../core/nodes/work.ts";
import { bareLoop, handleAll, medians, openServer, type Turn } from "./measure.ts";
import { GROUP, type MakeWorkers, memoryWorkers, type Stage, stage, wireWorkers } from "./stage.ts";

const NODES = 1_000;
/** Function instances at once, and messages each gets. */
const INSTANCES = 10;
const BATCH = 10;
const TARGET_RATIO = 3;
const ROUNDS = 5;
const WARM_UP_NODES = 100;

/**
 * Terminate hooks of all nodes at once, through the real handler, until every node is ineligible;
 * beside a bare loop that writes the same eligibilities with the same concurrency.
 */
export async function storm(): Promise<Record<string, unknown>[]> {
  const inMemory = await measure("memory", memoryWorkers, ROUNDS);
  const onTheWire = await measure("dynalite, and all of AWS over HTTP", wireWorkers, 1);
  return [{ ...inMemory, targetRatio: TARGET_RATIO }, onTheWire];
}

/** The floor and the storm in turns, after a turn that warms both up; the medians are reported. */
async function measure(
  store: string,
  makeWorkers: MakeWorkers,
  rounds: number,
): Promise<Record<string, unknown>> {
  const turns: Turn[] = [];
  let about = {};
  for (let turn = 0; turn <= rounds; turn++) {
    const set = await stage(turn === 0 && rounds === 1 ? WARM_UP_NODES : NODES);
    const floorSeconds = await writeEligibilities(set);
    await set.makeEligible();
    const seconds = await drainAll(set, await makeWorkers(set, INSTANCES));
    await set.close();
    if (turn > 0) turns.push({ seconds, floorSeconds });
    about = { nodes: set.instanceIds.length, nomad: set.nomadKind };
  }
  return { ...about, store, concurrency: INSTANCES * BATCH, ...medians(turns) };
}

async function drainAll(set: Stage, workers: readonly Worker[]): Promise<number> {
  let ineligible = 0;
  let lastAt = 0;
  const counting = workers.map((worker): Worker => {
    const { nomad } = worker.ports;
    const setEligibility: typeof nomad.setEligibility = async (id, eligible) => {
      const done = await nomad.setEligibility(id, eligible);
      ineligible += 1;
      lastAt = performance.now();
      return done;
    };
    return { ...worker, ports: { ...worker.ports, nomad: { ...nomad, setEligibility } } };
  });
  const events = await terminateAll(set);
  const began = performance.now();
  await handleAll(counting, events, BATCH);
  if (ineligible !== events.length) {
    throw new Error(`${ineligible} of ${events.length} nodes became ineligible`);
  }
  return (lastAt - began) / 1_000;
}

/** Has Auto Scaling take every instance out. @returns the events, as a queue gets them. */
async function terminateAll({ cluster, queues, instanceIds }: Stage): Promise<string[]> {
  const { autoScaling, eventBridge } = cluster.aws;
  const { queue } = queues;
  const all = new Promise<void>((resolve) => {
    eventBridge.onEvent(() =>
      setImmediate(() => queue.bodies().length >= instanceIds.length && resolve()),
    );
  });
  autoScaling.setDesiredCapacity(GROUP, 0);
  await all;
  const bodies = queue.bodies();
  queue.purge();
  return bodies;
}

/** The floor: nothing but the eligibility writes. @returns seconds. */
function writeEligibilities({ nodeIds, nomad }: Stage): Promise<number> {
  const open = () => openServer(nomad, "X-Nomad-Token");
  const options = { clients: INSTANCES, atOnce: BATCH, open };
  return bareLoop(nodeIds, options, async (id, { call }) => {
    await call("POST", `/v1/node/${id}/eligibility`, { Eligibility: "ineligible" });
  });
}
