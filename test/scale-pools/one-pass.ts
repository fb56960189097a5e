import { JobBody, jobOf } from "../../core/clients/nomad/task-groups.ts";
import { scalePools } from "../../lambdas/scale-pools/flow.ts";
import { testConfig } from "../helpers/samples.ts";

// One pass of scale-pools over a cluster that is written down, without models. Nodes are named by their index.

export const NOW = new Date("2026-01-02T00:00:00Z");
export const ago = (seconds) => new Date(NOW.getTime() - seconds * 1_000);
export const id = (index) => `i-0000000${index.toString(36)}`;
const indexOf = (instanceId) => Number.parseInt(instanceId.slice(9), 36);

/** A task group whose allocations take a quarter of a node's memory. */
export function job(jobId, options = {}) {
  const {
    memory = 250,
    cpu = 10,
    type = "service",
    NodePool,
    namespace = "default",
    ...group
  } = options;
  const TaskGroups = [
    { Name: "g", Count: 3, Tasks: [{ Resources: { CPU: cpu, MemoryMB: memory } }], ...group },
  ];
  const body = JobBody.parse({ Datacenters: ["*"], NodePool, TaskGroups });
  return { ...jobOf({ namespace, jobId }, body).groups[0], type };
}

function nodeOf({ jobs = [], pool = "default", rack = "r1", ...more }, index) {
  return {
    ...{ id: `node-${index}`, name: id(index), instanceId: id(index), index: index + 1 },
    ...{ status: "ready", eligible: true, nodePool: pool, drivers: [], volumes: [] },
    properties: new Map([
      ["node.pool", pool],
      ["meta.rack", rack],
    ]),
    capacity: { cpu: 1_000, memory: 1_000, disk: 1_000 },
    allocations: jobs.map((each) => ({ ...each, group: each.name, jobType: each.type, ports: [] })),
    ...more,
  };
}

function groupOf(name, nodes, change) {
  const members = nodes.flatMap(({ group = "main", zone = "a", member }, index) => {
    const usual = { lifecycleState: "InService", healthy: true, protectedFromScaleIn: false };
    return group === name ? { instanceId: id(index), zone, ...usual, ...member } : [];
  });
  const sizes = { minSize: 0, maxSize: 99, desiredCapacity: members.length };
  return { name, members, ...sizes, zones: ["a"], launch: "", suspendedProcesses: [], ...change };
}

/**
 * @param cluster.nodes a list of jobs for each node, or an object with `jobs`.
 * @param cluster.namesPools whether blocked evaluations name their node pool.
 * @param cluster.since for how many seconds the nodes have been unneeded, if they are. @default they are new
 */
export async function onePass(cluster) {
  const {
    policies,
    others = [],
    work = {},
    waiting = [],
    mode = "act",
    kind = "scheduled",
  } = cluster;
  const written = cluster.nodes.map((each) => (Array.isArray(each) ? { jobs: each } : each));
  const main = { name: "main", capacity: { headroomPercent: 0 }, budget: { pool: "100%" } };
  const config = testConfig({ groups: [{ ...main, ...policies }, ...others] });
  const nodes = written.map(nodeOf).filter(({ isMissing }) => !isMissing);
  const groups = config.groups.map(({ name }, n) =>
    groupOf(name, written, n === 0 && cluster.group),
  );
  const known = [...written.flatMap(({ jobs = [] }) => jobs), ...waiting].filter(
    (each) => !each.isUnread,
  );
  const marked = written.flatMap(({ since = cluster.since, jobs = [], marked }, index) => {
    const isEmpty = jobs.every(({ type }) => type === "system");
    return since === undefined && !marked
      ? []
      : { instanceId: id(index), since: ago(since ?? 0), isEmpty, ...marked };
  });
  const seen = { journal: [], hints: [], sizes: [], protections: [], checks: [], counted: [] };
  let record = { version: 1, jobs: [], groups: [], unneeded: marked, kept: [], ...cluster.before };
  if (cluster.isFirst) record = undefined;
  const ports = {
    nomad: {
      blocked: async () =>
        waiting.map((each) => ({
          ...each,
          revision: each.jobId,
          createdAt: NOW,
          isBatch: each.type === "batch",
          failures: new Map(
            cluster.namesPools ? [["g", { nodePool: each.nodePool, reason: "" }]] : [],
          ),
        })),
      queued: async ({ count }) => new Map([["g", count]]),
      nodes: async () => nodes,
      jobs: async () => (ref) => {
        const groups = known.filter(
          (each) => each.jobId === ref.jobId && each.namespace === ref.namespace,
        );
        return groups[0] ? { version: 0, groups: [...new Set(groups)] } : "unread";
      },
      allocations: async () => [],
      hiddenNamespaces: async () => undefined,
      ...cluster.nomad,
    },
    groups: {
      read: async (names) => groups.filter(({ name }) => names.includes(name)),
      setSize: async (_name, size) => seen.sizes.push(size),
      protect: async (_name, ids, on) => seen.protections.push([ids.map(indexOf), on]),
      ...cluster.sizes?.(groups[0]),
    },
    templates: {
      outdated: async () =>
        new Set(written.flatMap(({ isOutdated }, n) => (isOutdated ? id(n) : []))),
    },
    inventory: { read: async () => new Map() },
    restarts: { recent: async () => cluster.restarts ?? [] },
    record: { get: async () => record, put: async (changed) => (record = changed) },
    journal: { write: async (lines) => seen.journal.push(...lines.map(({ text }) => text)) },
    hints: { send: async (_to, hints) => seen.hints.push(...hints) },
    checkIn: async (seconds) => seen.checks.push(seconds),
    failedScalings: async () => [],
    failingGroups: async () => [],
    readOperations: async () =>
      Object.entries(work).map(([index, each]) => ({
        nodeId: id(+index),
        intents: [],
        progress: {},
        ...each,
      })),
    rolling: async () => new Set(cluster.rolling),
    ...cluster.ports,
    control: { lastSweep: async () => ({}), modes: async () => () => mode },
    metrics: { count: (name) => seen.counted.push(name), seconds() {} },
    clock: { now: () => cluster.now ?? NOW },
    newId: () => "00000000-0000-4000-8000-000000000000",
  };
  await scalePools({ kind }, { config, ports });
  return {
    ...seen,
    record,
    log: seen.journal.join("\n"),
    unneeded: record.unneeded.map(({ instanceId }) => indexOf(instanceId)),
    asked: seen.hints.map(({ nodeId }) => indexOf(nodeId)),
    kept: record.kept.map(({ instanceId }) => indexOf(instanceId)),
  };
}
