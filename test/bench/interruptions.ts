import { toNodeItem } from "../../core/clients/aws/records.ts";
import type { Nodes } from "../../core/cluster/ports/index.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { TABLE } from "../../core/contracts/stored/table.ts";
import type { Clock } from "../../core/engine/ports/index.ts";
import type { NodeRecord } from "../../core/nodes/record.ts";
import { queueHandler } from "../../lambdas/runtime/handler.ts";
import { plusSeconds, VirtualClock } from "../../local/clock.ts";
import { ModelCluster } from "../../local/cluster.ts";
import { createFlowQueues } from "../../local/stack/queues.ts";
import { BusyPoller, type Latencies } from "../helpers/busy-poller.ts";
import { ModelPorts, Witness } from "../helpers/model-ports.ts";
import { testConfig } from "../helpers/samples.ts";
import { percentile, round } from "./measure.ts";

const GROUP = "nomad-clients";
const NODES = 2_600;
const TAKEN = 2_000;
const WARNING_SECONDS = 120;
/** Services of as many allocations each as there are nodes, spread over all of them. */
const SERVICES = 4;

/** What a call takes in a region of AWS, roughly: describing calls are slow. In milliseconds. */
const LATENCIES: Latencies = {
  nodes: 8,
  control: 8,
  journal: 10,
  ticks: 12,
  hints: 12,
  nomad: 10,
  autoScaling: 120,
  compute: 120,
  outcomes: 30,
};

/**
 * Spot warnings for most of a big pool within a second, in virtual time: how many nodes are empty when EC2
 * takes their instances. Function instances are as few as a deployment has, and calls take their time.
 */
export async function interruptions(): Promise<Record<string, unknown>[]> {
  return [await measureStorm(0), await measureStorm(TAKEN)];
}

/** @param singleReplicas how many of the warned nodes also run a single replica that may surge. */
async function measureStorm(singleReplicas: number): Promise<Record<string, unknown>> {
  const clock = new VirtualClock();
  const cluster = new ModelCluster(clock);
  const witness = new Witness(cluster, clock);
  const ids = cluster.addGroup({
    name: GROUP,
    instances: NODES,
    hooks: [],
    template: { spot: true },
  });
  const { nomad, aws } = cluster;
  const config = testConfig({ groups: [{ name: GROUP, disruption: { singleReplica: "auto" } }] });
  const ports = new ModelPorts(cluster, config, witness);
  const { queue, deadLetters } = createFlowQueues(aws, "drain-client", "drover");
  const poller = new BusyPoller(queue, clock, config.functions.maxConcurrency, LATENCIES);
  const indexWrites = new IndexWrites(clock);
  const worker = await ports.worker("drain-client");
  const nodes = indexWrites.watch(worker.ports.nodes);
  const priced = poller.priced({ ...worker.ports, nodes });
  poller.start(queueHandler(() => ({ ...worker, ports: priced })));
  const taken = ids.slice(0, TAKEN);
  for (let n = 0; n < SERVICES; n++) {
    // Half of them stop within their kill timeout of 5 s, the others take longer.
    const stopTakesSeconds = 2 + 6 * n;
    const migrate = { maxParallel: 100, minHealthySeconds: 5 };
    nomad.registerJob({
      id: `s${n}`,
      count: NODES,
      stopTakesSeconds,
      killTimeoutSeconds: 30,
      migrate,
    });
  }
  await clock.advance(60);
  if (singleReplicas > 0) await placeSingleReplicas(cluster, clock, taken.slice(0, singleReplicas));
  const began = performance.now();
  const warnedAt = clock.now();
  for (const [i, id] of taken.entries()) {
    clock.at(plusSeconds(warnedAt, i / TAKEN), () => aws.ec2.interruptSpot(id));
  }
  await clock.advance(WARNING_SECONDS - 1);
  const atDeadline = taken.map((id) => cluster.running(id).length);
  await clock.advance(1_800);
  const records = await Promise.all(taken.map((id) => ports.nodes.get(NodeId.parse(id))));
  const since = (at: Date | undefined) => at && (at.getTime() - warnedAt.getTime()) / 1_000;
  const nodeIds = taken.map((id) => cluster.nodeId(id));
  const ineligible = nodeIds.map((id) => since(witness.ineligibleAt.get(id)) ?? Infinity);
  const drained = nodeIds.map((id) => since(witness.drainBegunAt.get(id)) ?? Infinity);
  const empty = nodeIds.map((id) => since(witness.lastStopAt.get(id)) ?? Infinity);
  return {
    nodes: NODES,
    warnings: TAKEN,
    singleReplicas,
    functionInstances: config.functions.maxConcurrency,
    assumedMilliseconds: LATENCIES,
    emptyByDeadline: atDeadline.filter((left) => left === 0).length,
    ...spread("ineligible", ineligible),
    ...spread("empty", empty),
    firstDrainAfterSeconds: round(Math.min(...drained)),
    messagesANode: round(poller.messages / TAKEN),
    callsANode: round(poller.calls / TAKEN),
    indexWritesASecondMax: indexWrites.mostOfPartition,
    indexWritesASecondLimit: WRITES_A_SECOND_A_PARTITION,
    indexWritesASecondOfAll: indexWrites.mostOfAll,
    lost: records.filter(isLost).length + deadLetters.bodies().length,
    secondsOfRealTime: round((performance.now() - began) / 1_000),
  };
}

/** Starts one job on each instance. A constraint would leave the jobs nowhere to move, so the model's spreading has to do it. */
async function placeSingleReplicas(
  cluster: ModelCluster,
  clock: VirtualClock,
  ids: readonly string[],
): Promise<void> {
  for (const id of ids)
    cluster.nomad.registerJob({ id: `single-${id}`, canaries: 1, warmUpSeconds: 30, check: true });
  await clock.advance(60);
  const without = ids.filter((id) => !cluster.running(id).some(({ job }) => job.count === 1));
  if (without.length > 0) throw new Error(`${without.length} nodes have no single replica`);
}

/** Its work has not come to an end, or something of it is left. */
function isLost(record: NodeRecord | undefined): boolean {
  return !record?.finished || record.progress.goneAt === undefined;
}

function spread(name: string, seconds: readonly number[]) {
  return {
    [`${name}SecondsP50`]: round(percentile(seconds, 0.5)),
    [`${name}SecondsP95`]: round(percentile(seconds, 0.95)),
    [`${name}SecondsMax`]: round(Math.max(...seconds)),
  };
}

/** What DynamoDB takes for one value of an index's partition key. */
const WRITES_A_SECOND_A_PARTITION = 1_000;

/**
 * Counts what writes of records make DynamoDB write into the index of overdue ticks: two to move an entry,
 * one to add, drop or change one, each of less than a kilobyte.
 */
class IndexWrites {
  readonly #clock: Clock;
  readonly #ofPartition = new Map<string, number>();
  readonly #ofAll = new Map<string, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The most within a second in one partition of the index. */
  get mostOfPartition(): number {
    return Math.max(0, ...this.#ofPartition.values());
  }

  /** The most within a second in all of them. */
  get mostOfAll(): number {
    return Math.max(0, ...this.#ofAll.values());
  }

  watch(nodes: Nodes): Nodes {
    return {
      get: (id) => nodes.get(id),
      put: async (record) => {
        const before = await nodes.get(record.nodeId);
        const stored = await nodes.put(record);
        if (stored) this.#count(before && entryOf(before), entryOf(stored));
        return stored;
      },
    };
  }

  #count(before: Entry | undefined, after: Entry): void {
    const second = Math.floor(this.#clock.now().getTime() / 1_000);
    for (const entry of writes(before, after)) {
      add(this.#ofPartition, `${entry.partition} ${second}`);
      add(this.#ofAll, String(second));
    }
  }
}

interface Entry {
  /** Undefined when the index holds none. */
  readonly partition: unknown;
  readonly at: unknown;
  readonly rest: string;
}

function entryOf(record: NodeRecord): Entry {
  const item = toNodeItem(record);
  return {
    partition: item[TABLE.unfinishedPartitionKey],
    at: item[TABLE.overdueSortKey],
    rest: JSON.stringify(TABLE.overdueAttributes.map((name) => item[name])),
  };
}

/** The entries of which DynamoDB writes one. */
function writes(before: Entry | undefined, after: Entry): Entry[] {
  const isMoved = before?.partition !== after.partition || before?.at !== after.at;
  if (!isMoved) return before?.rest === after.rest ? [] : [after];
  return [before, after].flatMap((entry) => (entry?.partition === undefined ? [] : [entry]));
}

function add(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
