import { expect, test } from "vitest";
import { HostBody, hostOf } from "../../core/clients/nomad/hosts.ts";
import { JobBody, jobOf } from "../../core/clients/nomad/task-groups.ts";
import { free, simulatePlacement } from "../../core/disruption/placement.ts";

const task = (MemoryMB, more = {}) => ({
  Driver: "docker",
  Resources: { CPU: 100, MemoryMB },
  ...more,
});
const where = (name, Operand, RTarget = "") => ({
  Constraints: [{ LTarget: `\${${name}}`, Operand, RTarget }],
});
const sidecar = { Lifecycle: { Hook: "prestart", Sidecar: true } };
const volume = (Source, more = {}) => ({ Volumes: { v: { Type: "host", Source, ...more } } });

function demand(group = {}, job = {}) {
  const TaskGroups = [{ Name: "g", Tasks: [task(100)], ...group }];
  const body = JobBody.parse({ Datacenters: ["eu-*"], TaskGroups, ...job });
  return {
    name: "shop.g[1]",
    group: jobOf({ namespace: "default", jobId: "shop" }, body).groups[0],
  };
}

const host = (rack = "a,b") => ({
  properties: new Map([
    ["node.pool", "default"],
    ["node.datacenter", "eu-1"],
    ["meta.rack", rack],
    ["attr.nomad.version", "1.11.2"],
  ]),
  drivers: ["docker"],
  volumes: [
    { name: "data[1]", readOnly: false },
    { name: "certs", readOnly: true },
  ],
  capacity: { cpu: 1_000, memory: 1_000, disk: 1_000 },
  allocations: [],
});

test.each([
  ["not in pool gpu", {}, { NodePool: "gpu" }],
  ["not in datacenter us-*", {}, { Datacenters: ["us-*"] }],
  ["no healthy driver java", { Tasks: [task(1, { Driver: "java" })] }, {}],
  ["not enough memory", { Tasks: [task(600), task(401)] }, {}],
  ["not enough memory", { Tasks: [task(1, { Resources: { MemoryMB: 999, SecretsMB: 2 } })] }, {}],
  ["not enough memory", { Tasks: [task(600), task(401, sidecar)] }, {}],
  ["not enough disk", { EphemeralDisk: { SizeMB: 1_001 } }, {}],
  ["no host volume data", volume("data"), {}],
  ["no host volume certs", volume("certs"), {}],
  ["sticky host volume", volume("data[1]", { Sticky: true }), {}],
  ["= c", {}, where("meta.rack", "=", "c")],
  ["set_contains a,c", { Tasks: [task(1, where("meta.rack", "set_contains", "a,c"))] }, {}],
  ["semver >= 2.0.0", where("attr.nomad.version", "semver", ">= 2.0.0"), {}],
  ["version >= 1", where("attr.vault.version", "version", ">= 1"), {}],
])("an allocation fits nowhere: %s", (why, group, job) => {
  expect(simulatePlacement([demand(group, job)], [host()]).unplaced[0].why).toContain(why);
});

test.each([
  [{ Tasks: [task(1_000), task(900, { Lifecycle: { Hook: "prestart" } })] }],
  [{ Tasks: [task(400), task(600, sidecar), task(900, { Lifecycle: { Hook: "poststop" } })] }],
  [volume("data", { PerAlloc: true })],
  [volume("certs", { ReadOnly: true })],
  [where("meta.missing", "!=", "a")],
  [where("attr.nomad.version", "semver", ">= 1.7.0-a")],
  [where("meta.rack", "set_contains_any", "b, c")],
])("an allocation fits: %j", (group) => {
  expect(simulatePlacement([demand(group)], [host()])).toMatchObject({
    unplaced: [],
    unverified: [],
  });
});

test("allocations take capacity from each other, the choosiest first, and the hosts stay as they were", () => {
  const large = { Tasks: [task(600)] };
  const demands = [demand(large), demand(large), demand(large, where("meta.rack", "=", "a"))];
  const hosts = [host("a"), host("b")];
  expect(simulatePlacement(demands, hosts).unplaced).toEqual([
    { ...demands[1], count: 1, why: "not enough memory" },
  ]);
  expect(hosts).toEqual([host("a"), host("b")]);
});

test("what only Nomad can judge is said, unless the present node is alike", () => {
  const picky = [demand(where("meta.rack", "regexp", "^(a+)+$"))];
  expect(
    simulatePlacement(picky, [host("a")], { origin: host("aa") }).unverified[0].what,
  ).toContain("regexp");
  expect(simulatePlacement(picky, [host("a")], { origin: host("a") }).unverified).toEqual([]);
  expect(
    simulatePlacement([demand(volume("ebs", { Type: "csi" }))], [host()]).unverified[0].what,
  ).toBe("CSI volume ebs");
});

const inPool = (pool, each = host()) => ({
  ...each,
  properties: new Map(each.properties).set("node.pool", pool),
});

test.each([
  ["a migrating disk", { Migrate: true }, [host(), inPool("gpu")], 1],
  ["a migrating disk within its pool", { Migrate: true }, [host()], 0],
  [
    "a migrating disk beside a full node",
    { Migrate: true },
    [host(), { ...inPool("gpu"), drivers: [] }],
    0,
  ],
  ["a plain disk", {}, [host(), inPool("gpu")], 0],
])(
  "Nomad may send a job of all node pools where its disk does not follow: %s",
  (_, EphemeralDisk, hosts, doubts) => {
    const demands = [demand({ EphemeralDisk }, { NodePool: "all" })];
    expect(simulatePlacement(demands, hosts, { origin: host() }).unverified).toHaveLength(doubts);
    expect(simulatePlacement(demands, hosts).unverified).toEqual([]);
  },
);

const readNode = (more) =>
  hostOf(HostBody.parse({ ID: "n", Name: "n", Datacenter: "eu-1", ...more }), []);

test("a dynamic host volume may belong to another namespace", () => {
  const { volumes } = readNode({ HostVolumes: { db: { ID: "0af2" }, logs: { ID: "" } } });
  const doubts = (source) =>
    simulatePlacement([demand(volume(source))], [{ ...host(), volumes }]).unverified;
  expect(doubts("db")).toMatchObject([{ what: "dynamic host volume db" }]);
  expect(doubts("logs")).toEqual([]);
});

test.each([
  [{ NodeResources: { Cpu: { CpuShares: 4_000 } } }, 3_900],
  [{ NodeResources: {}, Attributes: { "cpu.totalcompute": "2000" } }, 1_900],
  [{ NodeResources: {} }, -100],
])("a node's CPU is never unlimited: %j", (node, cpu) => {
  const ReservedResources = { Cpu: { CpuShares: 100 } };
  expect(readNode({ ...node, ReservedResources }).capacity.cpu).toBe(cpu);
});

const running = (more = {}, rack = "a") => ({
  ...host(rack),
  allocations: [
    {
      namespace: "default",
      jobId: "shop",
      group: "g",
      ports: [80],
      resources: { cpu: 0, memory: 100, disk: 0 },
      ...more,
    },
  ],
});
const distinct = { Constraints: [{ Operand: "distinct_hosts" }] };
const perRack = (limit = "") => where("meta.rack", "distinct_property", limit);
const port = (Value) => ({ Networks: [{ ReservedPorts: [{ Value }] }] });

test.each([
  ["distinct_hosts", distinct, {}, {}],
  [undefined, distinct, {}, { group: "other" }],
  ["distinct_hosts", {}, distinct, { group: "other" }],
  [undefined, {}, distinct, { jobId: "other" }],
  [undefined, {}, distinct, { namespace: "other" }],
  [
    "distinct_hosts with host volume certs",
    { ...distinct, ...volume("certs", { ReadOnly: true }) },
    {},
    {},
  ],
  ["distinct_hosts", { ...distinct, ...volume("efs", { Type: "csi" }) }, {}, {}],
  ["port 80 is taken", port(80), {}, {}],
  [undefined, port(81), {}, {}],
  [expect.stringMatching(/^distinct_property/), perRack(), {}, {}],
  [undefined, perRack("2"), {}, {}],
  [undefined, perRack(), {}, { group: "other" }],
  [expect.stringMatching(/^distinct_property/), {}, perRack(), { group: "other" }],
  [expect.stringContaining("meta.row"), where("meta.row", "distinct_property"), {}, { jobId: "x" }],
])("beside another allocation: %s for %j %j %j", (why, group, job, other) => {
  expect(simulatePlacement([demand(group, job)], [running(other)]).unplaced[0]?.why).toEqual(why);
});

test("distinct_property counts what is placed and what runs elsewhere, and is sure only of all nodes", () => {
  const three = [{ ...demand(perRack()), count: 3 }];
  const hosts = [host("a"), host("b"), host("b")];
  const judged = simulatePlacement(three, hosts, { otherNodes: [running()] });
  expect(judged).toMatchObject({ unplaced: [{ count: 2 }], unverified: [] });
  expect(simulatePlacement(three, hosts).unverified).toHaveLength(1);
  expect(simulatePlacement(three, [host("a")], { origin: host("a") }).unverified).toEqual([]);
});

test.each([
  ["=", "meta.rack", "a,b", true],
  ["==", "meta.rack", "a,b", true],
  ["is", "meta.rack", "a", false],
  ["!=", "meta.rack", "a,b", false],
  ["not", "meta.rack", "a,b", false],
  ["is_set", "meta.rack", "", true],
  ["is_set", "meta.row", "", false],
  ["is_not_set", "meta.rack", "", false],
  ["is_not_set", "meta.row", "", true],
  ["set_contains_all", "meta.rack", "b,a", true],
  ["set_contains_any", "meta.rack", "c", false],
  ["regexp", "meta.rack", `\${${"meta.row"}}`, false],
])("the constraint %s on %s with %s holds: %s", (operator, name, value, holds) => {
  const { unplaced, unverified } = simulatePlacement(
    [demand(where(name, operator, value))],
    [host()],
  );
  expect([unplaced.length === 0, unverified]).toEqual([holds, []]);
});

test("a constraint is unverified if either of its sides differs from the origin", () => {
  const demands = [demand(where("node.pool", ">", `\${${"meta.rack"}}`))];
  expect(simulatePlacement(demands, [host("a")], { origin: host("b") }).unverified).toHaveLength(1);
});

test.each([
  [["eu-1"], true],
  [["eu"], false],
  [["us-1", "*"], true],
])("a job for the datacenters %j fits: %s", (Datacenters, fits) => {
  expect(simulatePlacement([demand({}, { Datacenters })], [host()]).unplaced.length === 0).toBe(
    fits,
  );
});

const needing = (Resources) => demand({ Tasks: [task(1, { Resources })] });
const gpus = (Name, ...healthy) => ({
  ...{ Vendor: "nvidia", Type: "gpu", Name },
  Instances: healthy.map((Healthy) => ({ Healthy })),
});

test.each([
  ["gpu", 1, 3],
  ["nvidia/gpu", 2, 1],
  ["nvidia/gpu", 3, 0],
  ["nvidia/gpu/A10", 1, 1],
  ["amd/gpu", 1, 0],
])("of the replicas that need the device %s %i times, %i fit", (Name, Count, fit) => {
  const Devices = [gpus("T4", true, true, false), gpus("A10", true)];
  const { devices } = readNode({ NodeResources: { Devices } });
  const demands = [{ ...needing({ Devices: [{ Name, Count }] }), count: 5 }];
  expect(simulatePlacement(demands, [{ ...host(), devices }])).toMatchObject({
    unplaced: [{ count: 5 - fit, why: `no free device ${Name}` }],
    unverified: [],
  });
});

test.each([
  [200, 1, "not enough cores"],
  [400, 2, "not enough cpu"],
])("of three cores with %i MHz, four replicas lack %i: %s", (mhz, count, why) => {
  const cpu = { "attr.cpu.frequency": `${mhz}`, "attr.cpu.reservablecores": "3" };
  const properties = new Map([...host().properties, ...Object.entries(cpu)]);
  const demands = [{ ...needing({ Cores: 1 }), count: 4 }];
  expect(simulatePlacement(demands, [{ ...host(), properties }])).toMatchObject({
    unplaced: [{ count, why }],
    unverified: [],
  });
});

test.each([
  ["reserved cores", { Cores: 1 }, undefined],
  ["device gpu", { Devices: [{ Name: "gpu" }] }, undefined],
  ["device gpu", { Devices: [{ Name: "gpu", Constraints: [{}] }] }, ["nvidia/gpu/T4"]],
])("Nomad has to judge %s for %j on a host with the devices %j", (what, resources, devices) => {
  const { unverified } = simulatePlacement([needing(resources)], [{ ...host(), devices }]);
  expect(unverified).toMatchObject([{ what }]);
});

test.each([
  ["v1.2.3", true],
  ["v0.3.1", false],
  ["2.0.6-dev", true],
  ["0.4.0-rc1", "unverified"],
])("the version %s is at least 0.4.0: %s", (version, expected) => {
  const demands = [demand(where("meta.rack", "semver", ">= 0.4.0"))];
  const { unplaced, unverified } = simulatePlacement(demands, [host(version)]);
  expect(unverified.length > 0 ? "unverified" : unplaced.length === 0).toBe(expected);
});

test("without a host nothing fits", () => {
  const demands = [demand()];
  expect(simulatePlacement(demands, []).unplaced).toMatchObject([{ why: "no eligible node" }]);
});

test("the largest goes first, each to the fullest host, and the others stay the same objects", () => {
  const hosts = [host(), host(), running()];
  const demands = [300, 900].map((memory) => demand({ Tasks: [task(memory)] }));
  const placed = simulatePlacement(demands, hosts).hosts;
  expect(placed.map((each) => free(each, "memory"))).toEqual([700, 1_000, 0]);
  expect(placed[1]).toBe(hosts[1]);
});

test("reserved capacity is taken first, and never reported", () => {
  const reserved = {
    ...demand({ Tasks: [task(600)], ...volume("efs", { Type: "csi" }) }),
    isReserved: true,
  };
  const own = demand({ Tasks: [task(700)] });
  const { unplaced, unverified } = simulatePlacement([own, reserved, reserved], [host()]);
  expect([unplaced, unverified]).toEqual([[{ ...own, count: 1, why: "not enough memory" }], []]);
});

test("what leaves a node has to fit wherever Nomad puts the small allocations", () => {
  const large = demand({ Tasks: [task(500)] });
  const small = demand({ Name: "small", Tasks: [task(100)] });
  const [withSibling] = simulatePlacement([{ ...small, count: 8 }], [host()]).hosts;
  const unplaced = (hosts) =>
    simulatePlacement([large, large, small], hosts, { origin: host() }).unplaced;
  expect(unplaced([withSibling, host()])).toMatchObject([{ group: large.group, count: 1 }]);
  expect(unplaced([withSibling, host(), host()])).toEqual([]);
});

test.each([
  ["private", ["default"], "no host network private"],
  ["private", ["default", "private"], undefined],
  ["$" + "{meta.network}", ["default", "private"], undefined],
  ["private", [], undefined],
])("a port in host network %s, on a node that reports %j: %s", (HostNetwork, aliases, why) => {
  const NodeResources = {
    NodeNetworks: [{ Addresses: null }, { Addresses: aliases.map((Alias) => ({ Alias })) }],
  };
  const node = {
    ID: "1",
    Name: "a",
    Datacenter: "eu-1",
    Meta: { network: "private" },
    NodeResources,
  };
  const { properties } = hostOf(HostBody.parse(node));
  const asking = demand({ Networks: [{ DynamicPorts: [{ HostNetwork }] }] });
  expect(simulatePlacement([asking], [{ ...host(), properties }]).unplaced[0]?.why).toBe(why);
});

test("the verdict on a drain does not depend on how its allocations are listed", () => {
  const sized = (name, size, count = 1) => ({
    ...demand({ Name: name, Tasks: [task(size)] }),
    name,
    count,
  });
  const node = (id, memory) => ({
    ...host(),
    properties: new Map([...host().properties, ["node.unique.id", id]]),
    capacity: { cpu: 9_000, memory, disk: 9_000 },
  });
  const hosts = [node("a", 6_444), node("b", 795), node("c", 585)];
  const [api, shop, wiki] = ["api", "shop", "wiki"].map((name) => sized(name, 627));
  const others = [
    sized("grafana", 768),
    sized("prometheus", 1_152),
    sized("web", 837, 3),
    api,
    wiki,
  ];
  const fits = (demands, on = hosts) =>
    simulatePlacement(demands, on, { origin: host() }).unplaced.length === 0;
  const verdict = fits([...others, shop, shop]);
  expect(fits([...others, { ...shop, count: 2 }])).toBe(verdict);
  expect(fits([shop, ...others.toReversed(), shop], hosts.toReversed())).toBe(verdict);
});

test.each([
  ["one rack", { a: "r1", b: "r2", b2: "r2" }, true],
  ["several racks", { a: "r1", b: "r2", b2: "r3" }, undefined],
])(
  "a distinct_property on racks waits for a zone only if each has one: %s",
  (_, racks, needsZone) => {
    const sibling = { namespace: "default", jobId: "shop", group: "g", resources: {}, ports: [] };
    const [origin, ...hosts] = Object.entries(racks).map(([name, rack]) => {
      const { properties, ...rest } = host(rack);
      const zone = ["attr.platform.aws.placement.availability-zone", name[0]];
      return { ...rest, properties: new Map([...properties, zone]), allocations: [sibling] };
    });
    const wanted = demand(where("meta.rack", "distinct_property"));
    const [unplaced] = simulatePlacement([wanted], hosts, { origin }).unplaced;
    expect([unplaced.why, unplaced.needsZone]).toEqual([
      expect.stringContaining("distinct_property"),
      needsZone,
    ]);
  },
);
