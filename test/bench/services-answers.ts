import { hash } from "node:crypto";

// Nomad's answers about a cluster whose nodes are two thirds full. It has as many services as nodes: of each ten, five
// have one replica and five have 19. Entries have about the sizes of a real Nomad 2.0's, and the list of an
// allocation's task events is that of a task that has just started.

const NOW = Date.now() * 1e6;

const uuid = (of: string) => hash("md5", of).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
const instanceId = (n: number) => `i-${String(n).padStart(17, "0")}`;
const amounts = (MemoryMB: number) => ({ Cpu: { CpuShares: MemoryMB / 4 }, Memory: { MemoryMB } });

/** Fields that Drover does not read, of about 20 bytes each. */
function unread(count: number, value: unknown = "") {
  return Object.fromEntries(Array.from({ length: count }, (_, n) => [`AnotherField${n}`, value]));
}

export const UNREAD = {
  event: unread(20),
  allocation: unread(14),
  evaluation: unread(35),
  job: unread(110),
  node: unread(50),
};
export const ATTRIBUTES = Object.fromEntries(
  Array.from({ length: 60 }, (_, n) => [`platform.attribute-${n}`, `some value ${n}`]),
);
const driver = { Detected: true, Healthy: true, ...unread(10) };

const stub = (n: number) => ({
  ID: uuid(`node ${n}`),
  Name: instanceId(n),
  Address: "10.0.0.1",
  Datacenter: "dc1",
  NodePool: "default",
  Status: "ready",
  SchedulingEligibility: "eligible",
  Drain: false,
  Drivers: { docker: driver, exec: driver, java: driver, qemu: driver, raw_exec: driver },
  CreateIndex: n,
  ModifyIndex: n,
});

const node = (n: number) => ({
  ...stub(n),
  ...UNREAD.node,
  Attributes: { ...ATTRIBUTES, "platform.aws.placement.availability-zone": `zone-${n % 3}` },
  NodeResources: { ...amounts(15_000), Disk: { DiskMB: 100_000 } },
});

const countOf = (job: number) => (job % 2 ? 19 : 1);

const job = (n: number) => ({
  ...UNREAD.job,
  Datacenters: ["*"],
  TaskGroups: [
    {
      Name: "g",
      Count: countOf(n),
      Tasks: [{ Driver: "docker", Resources: { CPU: 250, MemoryMB: 1_000 } }],
    },
  ],
});

const deployment = (n: number) => ({
  ...unread(12),
  ...{ Namespace: "default", JobID: `job-${n}`, JobVersion: 0, Status: "successful" },
  ...{ CreateIndex: n, ModifyIndex: n },
  TaskGroups: { g: { HealthyAllocs: countOf(n), ...unread(9) } },
});

const Events = ["Received", "Task Setup", "Started"].map((Type) => ({
  ...{ Type, Time: NOW, DisplayMessage: "Task received by client", Details: {} },
  ...UNREAD.event,
}));

function allocation(n: number, nodes: number) {
  const JobID = `job-${2 * Math.floor(n / 20) + Math.min(1, n % 20)}`;
  // A prime, so that every node gets replicas of both kinds of service.
  const host = (n * 7_919 + Math.floor(n / nodes)) % nodes;
  return {
    ...UNREAD.allocation,
    ...{ ID: uuid(`allocation ${n}`), Name: `${JobID}.g[${n % 20}]`, TaskGroup: "g" },
    ...{ Namespace: "default", JobID, JobType: "service", JobVersion: 0 },
    ...{ NodeID: uuid(`node ${host}`), NodeName: instanceId(host) },
    ...{ ClientStatus: "running", DesiredStatus: "run", CreateTime: NOW, ModifyTime: NOW },
    DeploymentStatus: { Healthy: true, Canary: false },
    AllocatedResources: { Tasks: { t: amounts(1_000) }, Shared: { DiskMB: 300 } },
    TaskStates: { t: { State: "running", Restarts: 0, Events, ...unread(6) } },
  };
}

/** The bodies by their path, a blank, and the token of their page. */
export function answersOf(nodes: number): Map<string, { body: Buffer; next?: string }> {
  const answers = new Map<string, { body: Buffer; next?: string }>();
  const put = (key: string, value: unknown, next?: string) =>
    answers.set(key, { body: Buffer.from(JSON.stringify(value)), next });
  const putList = (path: string, size: number, perPage: number, item: (n: number) => object) => {
    for (let from = 0; from < size; from += perPage) {
      const page = Array.from({ length: Math.min(perPage, size - from) }, (_, n) => item(from + n));
      put(`${path} ${from || ""}`, page, from + perPage < size ? `${from + perPage}` : undefined);
    }
  };
  put("/v1/evaluations ", []);
  put("/v1/jobs/statuses ", []);
  put("/v1/acl/token/self ", { Type: "management" });
  putList("/v1/nodes", nodes, 1_000, stub);
  putList("/v1/deployments", nodes, 1_000, deployment);
  putList("/v1/allocations", 10 * nodes, 200, (n) => allocation(n, nodes));
  for (let n = 0; n < nodes; n++) {
    put(`/v1/node/${stub(n).ID} `, node(n));
    put(`/v1/job/job-${n} `, job(n));
  }
  return answers;
}
