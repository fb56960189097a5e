import type { Transport } from "../../core/clients/http/transport.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import type { CapacityItem } from "../../core/contracts/stored/capacity.ts";
import { createPoolsNomad } from "../../lambdas/scale-pools/clients/nomad.ts";
import { scalePools } from "../../lambdas/scale-pools/flow.ts";
import type { ScalePorts } from "../../lambdas/scale-pools/ports.ts";
import { testConfig } from "../helpers/samples.ts";
import { percentile, round } from "./measure.ts";

// Whole passes of scale-pools over a cluster with ten allocations a node, from Nomad's JSON to the decision. One of its
// pools has to grow by a tenth of the cluster, and the other is a third full. The answers are made up page by page, and
// the time for that is left out: the model of Nomad would take more time and memory than Drover.

const NODES = Number(process.argv[2]);
const POOLS = ["services", "batch"] as const;
const ZONES = ["a", "b", "c"];
const SERVICES = NODES / 2;
const WAITING = 20;

const nodeId = (n: number) => `${String(n).padStart(8, "0")}-0000-4000-8000-000000000000`;
const instanceId = (n: number) => InstanceId.parse(`i-${String(n).padStart(17, "0")}`);
const poolOf = (n: number) => POOLS[n % 2] ?? "";
const amounts = (memory: number) => ({
  Cpu: { CpuShares: memory / 4 },
  Memory: { MemoryMB: memory },
});
const memoryIn = (pool: string) => (pool === "batch" ? 3_200 : 1_000);

const stub = (n: number) => ({
  ID: nodeId(n),
  Name: instanceId(n),
  Address: "10.0.0.1",
  Datacenter: "dc1",
  NodePool: poolOf(n),
  Status: "ready",
  SchedulingEligibility: "eligible",
  Drain: false,
  Drivers: { docker: { Detected: true, Healthy: true } },
  CreateIndex: n + 1,
});

const node = (n: number) => ({
  ...stub(n),
  Attributes: Object.fromEntries(
    Array.from({ length: 80 }, (_, each) => [`platform.attribute-${each}`, `some value ${each}`]),
  ),
  NodeResources: { ...amounts(32_000), Disk: { DiskMB: 100_000 } },
});

function allocation(n: number) {
  const pool = poolOf(n % NODES);
  const JobID = `${pool}-${Math.floor(n / 20) % SERVICES}`;
  return {
    ID: nodeId(n),
    ModifyIndex: n,
    ClientStatus: "running",
    NodeID: nodeId(n % NODES),
    Name: `${JobID}.g[${n % 10}]`,
    Namespace: "default",
    JobID,
    JobType: pool === "batch" ? "batch" : "service",
    JobVersion: 0,
    TaskGroup: "g",
    AllocatedResources: { Tasks: { t: amounts(memoryIn(pool)) }, Shared: { DiskMB: 300 } },
    // A real entry has about 2 kB.
    Unread: "x".repeat(1_700),
  };
}

const evaluation = (n: number) => ({
  ID: `${n}`,
  Namespace: "default",
  JobID: `batch-waiting-${n}`,
  Type: "batch",
  CreateTime: 0,
  FailedTGAllocs: { g: { DimensionExhausted: { memory: 1 } } },
});

function job(id: string) {
  const [NodePool = ""] = id.split("-");
  const Resources = { CPU: memoryIn(NodePool) / 4, MemoryMB: memoryIn(NodePool) };
  const TaskGroups = [{ Name: "g", Count: 10, Tasks: [{ Driver: "docker", Resources }] }];
  return { NodePool, Datacenters: ["*"], TaskGroups };
}

const LISTS: Readonly<Record<string, readonly [number, (n: number) => object]>> = {
  nodes: [NODES, stub],
  allocations: [10 * NODES, allocation],
  evaluations: [WAITING, evaluation],
};

function answer({ pathname, searchParams }: URL): { value: unknown; next?: number } {
  const [, , kind = "", id = "", part] = pathname.split("/");
  const [size, item] = LISTS[kind] ?? [];
  if (size && item) {
    const from = Number(searchParams.get("next_token"));
    const to = Math.min(size, from + Number(searchParams.get("per_page")));
    const value = Array.from({ length: to - from }, (_, n) => item(from + n));
    return { value, ...(to < size && { next: to }) };
  }
  if (kind === "node") return { value: part ? [] : node(Number.parseInt(id, 10)) };
  if (kind === "jobs") {
    const ids = /\((.*)\)/.exec(searchParams.get("filter") ?? "")?.[1]?.split("|") ?? [];
    // A real entry has about 200 bytes for each allocation.
    const Unread = "x".repeat(2_500);
    const entry = { Namespace: "default", ModifyIndex: 0, Unread };
    const typeOf = (ID: string) => (ID.startsWith("batch") ? "batch" : "service");
    return { value: ids.map((ID) => ({ ...entry, ID, Type: typeOf(ID) })) };
  }
  if (kind === "acl") return { value: { Type: "management" } };
  return { value: part ? { Summary: { g: { Queued: NODES / WAITING } } } : job(id) };
}

let answering = 0;
const transport: Transport = {
  address: "bench:",
  close() {},
  async send({ path }) {
    const began = process.cpuUsage();
    const { value, next } = answer(new URL(path, "http://nomad"));
    const body = JSON.stringify(value);
    answering += secondsSince(began);
    return { status: 200, body, headers: next ? { "x-nomad-nexttoken": `${next}` } : {} };
  },
};

function secondsSince(began: NodeJS.CpuUsage): number {
  const { user, system } = process.cpuUsage(began);
  return (user + system) / 1e6;
}

const config = testConfig({
  groups: POOLS.map((name) => ({ name, join: { nodePool: name }, capacity: {} })),
});
const groups = config.groups.map(({ name }, pool) => ({
  name,
  minSize: 0,
  maxSize: NODES,
  desiredCapacity: NODES / 2,
  zones: ZONES,
  launch: "",
  hasWeights: false,
  suspendedProcesses: [],
  members: Array.from({ length: NODES / 2 }, (_, n) => ({
    instanceId: instanceId(2 * n + pool),
    lifecycleState: "InService",
    zone: ZONES[n % 3] ?? "",
    healthy: true,
    protectedFromScaleIn: false,
  })),
}));

let stored: CapacityItem | undefined;
let added = 0;
const nothing = async () => {};
const ports: ScalePorts = {
  nomad: createPoolsNomad({ address: "bench:", token: async () => "token", transport }),
  groups: {
    read: async (names) => groups.filter(({ name }) => names.includes(name)),
    async setSize(_name, size) {
      added = size - NODES / 2;
    },
    protect: nothing,
  },
  suspendProcess: nothing,
  templates: { outdated: async () => new Set() },
  restarts: { recent: async () => [] },
  inventory: { read: async () => new Map() },
  record: {
    get: async () => stored,
    async put(record) {
      stored = record;
      return record;
    },
  },
  journal: { write: nothing },
  hints: { send: nothing },
  checkIn: nothing,
  failedScalings: async () => [],
  failingGroups: async () => [],
  readOperations: async () => [],
  rolling: async () => new Set(),
  control: {
    lastSweep: async () => ({}),
    mode: async () => "act",
    modes: async () => () => "act",
    set: async () => undefined,
  },
  metrics: { count() {}, seconds() {} },
  clock: { now: () => new Date(0) },
  newId: () => nodeId(0),
};

/** @returns its processor time, which other programs on the machine do not change. */
async function pass(): Promise<number> {
  const began = process.cpuUsage();
  answering = 0;
  await scalePools({ kind: "scheduled" }, { config, ports });
  return secondsSince(began) - answering;
}

/** A pass that has to reach its decision, since a pass that fails early would look fast. */
async function decision(): Promise<number> {
  added = 0;
  const seconds = await pass();
  if (added !== NODES / 10 || !stored?.unneeded.length) {
    throw new Error(`the decision is wrong: ${added} added, ${stored?.waiting?.why}`);
  }
  return seconds;
}

// A new instance of the function may need several passes to read all nodes and jobs.
const firstPassSeconds = await pass();
for (let read = 1_000; read < NODES + SERVICES; read += 1_000) await pass();
const seconds = percentile([await decision(), await decision(), await decision()], 0.5);
console.log(
  JSON.stringify({
    by: "a decision",
    nodes: NODES,
    allocations: 10 * NODES,
    waiting: NODES,
    added,
    unneeded: stored?.unneeded.length,
    seconds: round(seconds),
    firstPassSeconds: round(firstPassSeconds),
    peakMegabytes: Math.round(process.resourceUsage().maxRSS / 1_024),
  }),
);
