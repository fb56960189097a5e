// Drover's prediction of a placement, beside the plan that a real Nomad makes for the same job.
import { tmpdir } from "node:os";
import { afterAll, beforeAll, expect, it } from "vitest";
import { simulatePlacement } from "../../../core/disruption/placement.ts";
import { newHost, templateOf } from "../../../lambdas/scale-pools/node-template.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { clientOf, jobBody } from "../../contract-suites/nomad/jobs.ts";
import { type RealNomad, startRealNomad } from "../../contract-suites/nomad/real-nomad.ts";
import { until } from "../../helpers/wait.ts";
import { program } from "../machinery/programs.ts";

const LONG = "x".repeat(400);
const CLIENT = {
  memory_total_mb: 1_000,
  node_class: "web",
  meta: { rack: "a", disks: "ssd,hdd", level: "5", long: LONG },
  host_volume: [{ data: [{ path: tmpdir() }] }],
  host_network: [{ inner: [{ cidr: "127.0.0.1/32" }] }],
};
/** The replicas that each job asks for. */
const COUNT = 5;

const where = (name: string, Operand: string, RTarget = "") => ({
  group: { Constraints: [{ LTarget: `\${${name}}`, Operand, RTarget }] },
});
const resources = (more: object) => ({ task: { Resources: { MemoryMB: 20, ...more } } });
const port = (Value: number, more = {}) => ({
  Networks: [{ ReservedPorts: [{ Label: "http", Value, ...more }] }],
});
const beside = (Hook: string, Sidecar: boolean) => ({
  memoryMb: 300,
  moreTasks: [
    {
      ...jobBody({ id: "", memoryMb: 300 }).Job.TaskGroups[0].Tasks[0],
      Name: "other",
      Lifecycle: { Hook, Sidecar },
    },
  ],
});
const RELOADS = { DestPath: "local/a", EmbeddedTmpl: "a", ChangeMode: "signal" };
const CHECKS = [{ Type: "tcp", Interval: 1e9, Timeout: 1e9 }];
const RACK = `\${meta.rack}`;

/** The settings for which Drover is sure about the existing nodes, and about a new node. */
const CERTAIN = {
  kill_signal: { task: { KillSignal: "SIGTERM" } },
  "change_mode = signal": { task: { Templates: [{ ...RELOADS, ChangeSignal: "SIGHUP" }] } },
  "=": where("meta.rack", "=", "a"),
  "= with another value": where("meta.rack", "=", "b"),
  "!=": where("meta.rack", "!=", "a"),
  "!= on a node's name": where("node.unique.name", "!=", "client-0"),
  is_set: where("meta.rack", "is_set"),
  is_not_set: where("meta.rack", "is_not_set"),
  set_contains: where("meta.disks", "set_contains", "ssd,nvme"),
  set_contains_any: where("meta.disks", "set_contains_any", "ssd,nvme"),
  "a missing attribute": where("meta.row", "=", "a"),
  "a literal on the left": {
    group: { Constraints: [{ LTarget: "a", Operand: "=", RTarget: RACK }] },
  },
  "a Nomad service with a check": {
    group: {
      Networks: [{ DynamicPorts: [{ Label: "http" }] }],
      Services: [{ Name: "web", Provider: "nomad", PortLabel: "http", Checks: CHECKS }],
    },
  },
  "a Consul service without Consul": { group: { Services: [{ Name: "web", Provider: "consul" }] } },
  "a bridge without CNI plugins": { group: { Networks: [{ Mode: "bridge" }] } },
  distinct_hosts: { group: { Constraints: [{ Operand: "distinct_hosts", RTarget: "true" }] } },
  "distinct_hosts = false": {
    group: { Constraints: [{ Operand: "distinct_hosts", RTarget: "false" }] },
  },
  "distinct_property with a limit": where("meta.rack", "distinct_property", "3"),
  "distinct_property on a node's name": where("node.unique.name", "distinct_property"),
  spread: { group: { Spreads: [{ Attribute: RACK, Weight: 50 }] } },
  affinity: { group: { Affinities: [{ LTarget: RACK, Operand: "=", RTarget: "b", Weight: 50 }] } },
  "another datacenter": { job: { Datacenters: ["edge"] } },
  "a wildcard datacenter": { job: { Datacenters: ["dc*"] } },
  "the node pool all": { nodePool: "all" },
  "a node class": where("node.class", "=", "batch"),
  ignore_collision: { group: port(19_001, { IgnoreCollision: true }) },
  "a host network": { group: port(19_001, { HostNetwork: "inner" }) },
  "a missing host network": { group: port(19_001, { HostNetwork: "outer" }) },
  memory: { memoryMb: 490 },
  memory_max: resources({ MemoryMB: 400, MemoryMaxMB: 900 }),
  secrets: resources({ MemoryMB: 300, SecretsMB: 250 }),
  "a prestart task": beside("prestart", false),
  "a sidecar": beside("prestart", true),
  "a poststart task": beside("poststart", false),
  "a poststop task": beside("poststop", false),
  cores: resources({ Cores: 1 }),
  "too many cores": resources({ Cores: 1_000 }),
  "a missing driver": { task: { Driver: "java", Config: {} } },
  "a host volume": { group: { Volumes: { v: { Type: "host", Source: "data" } } } },
  "a missing host volume": { group: { Volumes: { v: { Type: "host", Source: "logs" } } } },
};

/** Nomad hands a port out once for each address of a node, and the loopback may have two. Drover counts it once for each node. */
const PORTS = {
  "a static port": { group: port(19_001) },
  "a static port that a task has taken": { group: port(19_000) },
  "a port in a task's resources": resources(port(19_001)),
  "a taken port in a task's resources": resources(port(19_000)),
};

/** Drover's picture of a new node lacks what these settings refer to. */
const UNKNOWN_ON_A_NEW_NODE = {
  "a regexp on a node's name": where("node.unique.name", "regexp", "^client-"),
  "is_set on a unique property": where("attr.unique.hostname", "is_set"),
  "a long value of meta": where("meta.long", "=", LONG),
  "is_not_set on a long value of meta": where("meta.long", "is_not_set"),
  "a device": resources({ Devices: [{ Name: "nvidia/gpu", Count: 1 }] }),
};

const ONLY_NOMAD_KNOWS = {
  regexp: where("meta.rack", "regexp", "^[b-z]+$"),
  version: where("attr.nomad.version", "version", "~> 1.0"),
  "<": where("meta.level", "<", "10"),
  ">": where("meta.level", ">", "10"),
};

const PINNED = {
  "= on a node's name": where("node.unique.name", "=", "client-1"),
  "a regexp that lists nodes": where("node.unique.name", "regexp", "^(client-0|client-1)$"),
};

let real: RealNomad;
let addresses: number;

// The first node runs an allocation with a port. The second is as empty as a new node. Jobs with `cores` are only planned: all
// clients of a machine share Nomad's cgroups, and a reserved core fails the allocations of the other clients.
beforeAll(async () => {
  const clients = [0, 1].map((n) => ({ instanceId: `i-00000000000abc00${n}`, client: CLIENT }));
  real = await startRealNomad({ bin: program("nomad"), clients });
  const settings = {
    ...where("node.unique.name", "=", "client-0"),
    ...resources({ MemoryMB: 100, ...port(19_000) }),
  };
  await operator(real, "POST", "/v1/jobs", jobBody({ id: "neighbour", ...settings }));
  await until(async () => (await clientOf(real).hosts(real.nodeIds))[0].allocations.length > 0);
  const { NodeResources } = await operator(real, "GET", `/v1/node/${real.nodeIds[0]}`);
  addresses = NodeResources.Networks.filter(({ IP }) => IP).length;
});

afterAll(() => real?.stop());

let jobs = 0;

/** How many replicas Nomad would place, and what Drover predicts for the existing nodes and for a new node. */
async function compare({ job: more = {}, ...settings }) {
  const id = `planned-${jobs++}`;
  const bodyOf = (count: number) => ({
    Job: { ...jobBody({ id, count, ...settings }).Job, ...more },
  });
  // Only a stored job has the constraints that Nomad adds.
  await operator(real, "POST", "/v1/jobs", bodyOf(0));
  const { FailedTGAllocs } = await operator(real, "POST", `/v1/job/${id}/plan`, bodyOf(COUNT));
  const planned = FailedTGAllocs ? COUNT - 1 - FailedTGAllocs.g.CoalescedFailures : COUNT;

  const [group] = (await clientOf(real).job({ namespace: "default", jobId: id })).groups;
  const hosts = await clientOf(real).hosts(real.nodeIds);
  const predict = (nodes, count: number) => {
    const demand = { name: `${id}.g[0]`, group, count };
    const { unplaced, unverified } = simulatePlacement([demand], nodes, { otherNodes: [] });
    return unverified.length > 0 ? "unverified" : count - (unplaced[0]?.count ?? 0);
  };
  const onNewNode = predict([newHost(templateOf([hosts[1]]))], 1);
  return { planned, predicted: { onNodes: predict(hosts, COUNT), onNewNode } };
}

const rowsOf = (table: object, expected: (planned: number) => [unknown, unknown]) =>
  Object.entries(table).map(([name, settings]) => [name, settings, expected] as const);

it.each([
  ...rowsOf(CERTAIN, (planned) => [planned, Math.min(planned, 1)]),
  ...rowsOf(PORTS, (planned) => [Math.floor(planned / addresses), 1]),
  ...rowsOf(UNKNOWN_ON_A_NEW_NODE, (planned) => [planned, "unverified"]),
  ...rowsOf(ONLY_NOMAD_KNOWS, () => ["unverified", "unverified"]),
  ...rowsOf(PINNED, (planned) => [planned, 0]),
])(
  "Drover agrees with nomad job plan, or says that it can't verify: %s",
  async (_, settings, expected) => {
    const { planned, predicted } = await compare(settings);
    const [onNodes, onNewNode] = expected(planned);
    expect(predicted).toEqual({ onNodes, onNewNode });
  },
);
