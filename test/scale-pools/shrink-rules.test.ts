import { expect, test, vi } from "vitest";
import { CODES } from "../../core/contracts/stored/table.ts";
import { ago, id, job, NOW, onePass } from "./one-pass.ts";

const web = job("web");
const api = job("api");
const big = job("big", { memory: 600 });
const agent = job("agent", { type: "system" });
const pin = job("pin", { memory: 1, Meta: { drover_keep_node: "true" } });
const wiki = job("wiki", { Count: 1 });
const WIKI = { namespace: "default", jobId: "wiki", group: "g" };
const db = job("db", { EphemeralDisk: { Sticky: true } });
const where = (Operand, RTarget, more) =>
  job("picky", { Constraints: [{ LTarget: `\${${"meta.rack"}}`, Operand, RTarget }], ...more });
const apart = job("apart", { Constraints: [{ Operand: "distinct_hosts" }] });
const twoPerRack = where("distinct_property", "2");
const perRack = where("distinct_property", "1");
const csi = (AccessMode) =>
  job("files", { Volumes: { v: { Type: "csi", Source: "vol", AccessMode } } });
const inZone = (zone) => new Map([["zone", zone]]);
const registered = (mode, ...zones) => ({
  ...csi(mode),
  csiVolumes: new Map([
    ["vol", { pluginId: "p", isSchedulable: true, topologies: zones.map(inZone) }],
  ]),
});
const PLUGIN_IN_B = { jobs: [pin], csiPlugins: new Map([["p", inZone("b")]]) };
const restart = { disruption: { singleReplica: "restart" } };
const rule = (each) => ({ disruption: { rules: [each] } });
const capacity = (each) => ({ capacity: { headroomPercent: 0, ...each } });
const scaleIn = { flow: "drain-client", intents: [{ key: "scale-in", scaleIn: true }] };
const replace = { flow: "drain-client", intents: [{ key: "asked", reason: "asked" }] };
const asked = (jobs, more) => ({ jobs, marked: { askedAt: ago(10) }, ...more });
const restarted = (seconds, more) => ({ restarted: [{ ...WIKI, at: ago(seconds), ...more }] });

/** The first node is the one in question. The second stays, and has capacity. */
const pair = (first, more, second = [pin]) => ({ nodes: [first, second], ...more });

test.each([
  ["the instance has no ready Nomad node", pair({ status: "down" })],
  ["the instance has no ready Nomad node", pair({ isMissing: true })],
  ["protected from scale-in", pair({ member: { protectedFromScaleIn: true } })],
  ["heal-node is in progress", pair([], { work: { 0: { flow: "heal-node" } } })],
  ["cordoned", pair({ eligible: false })],
  ["capacity.shrink is empty", pair([web], { policies: capacity({ shrink: "empty" }) })],
  [
    "cancelled within the last hour",
    pair([web], { before: { kept: [{ instanceId: id(0), until: ago(-1) }] } }),
  ],
  ["batch job cron runs", pair([job("cron", { type: "batch" })])],
  ["job web is stopping", pair([web], { nomad: { jobs: async () => () => "stopped" } })],
  ["has not read job web", pair([{ ...web, isUnread: true }])],
  ["job web has keepNode", pair([web], { policies: rule({ job: "w*", keepNode: true }) })],
  [
    'runs here: wiki (group g) (to allow it, add { namespace: "default", job: "wiki", singleReplica: restart }',
    pair([wiki]),
  ],
  [
    'a sticky disk without migrate (move it to a kept volume, EBS or EFS, or have it deleted with the node: add { namespace: "default", job: "db", leaveData: true }',
    pair([db]),
  ],
  [
    "capacity.restarts is never",
    pair([wiki], { policies: { ...restart, ...capacity({ restarts: "never" }) } }),
  ],
  [
    "restarted job wiki within the last 24 hours",
    pair([wiki], { policies: restart, before: restarted(86_399) }),
  ],
  [
    "Drover has restarted job wiki",
    pair([wiki], { policies: restart, restarts: [{ job: "wiki", group: "g" }] }),
  ],
  [
    "Drover has restarted job wiki",
    pair([wiki], {
      policies: restart,
      work: { 1: { flow: "drain-client", progress: { restarts: [{ job: "wiki", group: "g" }] } } },
    }),
  ],
  [
    "job web could move to an outdated node",
    { nodes: [[web], [pin], { jobs: [pin], isOutdated: true }] },
  ],
  [
    "job wiki could move to an outdated node",
    {
      nodes: [{ jobs: [wiki], isOutdated: true }, [pin], { jobs: [pin], isOutdated: true }],
      policies: restart,
    },
  ],
  [
    "less than 80% of the pool's memory",
    pair([web], { policies: capacity({ headroomPercent: 80 }) }),
  ],
  [
    "less than 50% of the pool's cpu",
    pair([job("hot", { cpu: 600 })], { policies: capacity({ headroomPercent: 50 }) }),
  ],
  [
    "less than 70% of the pool's memory",
    pair([agent, web], { policies: capacity({ headroomPercent: 70 }) }, [agent, pin]),
  ],
  ["job big fits on no other node (not enough memory)", { nodes: [[big], [big, pin], [big, pin]] }],
  [
    "job big fits on no other",
    { nodes: [[big], [big, pin], [big, pin], { eligible: false }, { pool: "other", group: "" }] },
  ],
  [
    "job wiki fits on no other",
    pair([wiki], { policies: { disruption: { singleReplica: "surge" } } }, [big, pin]),
  ],
  ["all replicas of job web would be on one node", pair([web], {}, [web, pin])],
  ["all replicas of job web would be on one node", pair([web, web], {}, [web, pin])],
  [
    "job big fits on no other node (not enough",
    { nodes: [[big], [big, pin], [big, pin], [big, pin]] },
  ],
  ["job big fits on no other node (not enough", { nodes: [[big], ...Array(250).fill([big, pin])] }],
  [
    "(no host volume certs)",
    pair([job("tls", { Volumes: { v: { Source: "certs", ReadOnly: true } } })]),
  ],
  ["fits on no other node (distinct_hosts)", { nodes: [[apart], [apart, pin], [apart, pin]] }],
  [
    "less than 80%",
    {
      nodes: [[web], [pin], { pool: "other", group: "" }],
      policies: capacity({ headroomPercent: 80 }),
    },
  ],
  [
    `stays at 3: ${id(0)}: cordoned; ${id(1)} and 1 more: job pin has keepNode`,
    {
      nodes: [{ eligible: false }, [pin], [pin], { member: { lifecycleState: "Terminating" } }],
      group: { desiredCapacity: 3 },
    },
  ],
  ["can't evaluate constraint", pair({ jobs: [where("regexp", "r.")], rack: "r2" })],
  ["CSI volume vol is in a", pair([registered("single-node-writer", "a")], {}, PLUGIN_IN_B)],
  ["can't evaluate CSI volume vol", pair([csi("single-node-writer")])],
  [
    "(distinct_property",
    { nodes: [{ jobs: [perRack], rack: "r2" }, [pin], { jobs: [perRack], eligible: false }] },
  ],
  [
    "can't evaluate distinct_property",
    pair({ jobs: [where("distinct_property", "1", { NodePool: "all" })], rack: "r2" }),
  ],
  [
    "another zone has more instances and has to shrink first",
    { nodes: [[], { jobs: [pin], zone: "b" }, { jobs: [pin], zone: "b" }] },
  ],
  [
    "another zone has more instances and has to shrink first",
    {
      nodes: [[], { jobs: [pin], zone: "b" }, { zone: "b", member: { lifecycleState: "Pending" } }],
    },
  ],
  ["the group's minimum is 2", pair([], { group: { minSize: 2, desiredCapacity: 3 } })],
  ["it is at its minimum of 2", pair([], { group: { minSize: 2 } })],
  ["it is at its minimum of 1", pair([], { group: { minSize: 1, desiredCapacity: 1 } })],
  ["capacity.shrink is never", pair([], { policies: capacity({ shrink: "never" }) })],
  ["it uses instance weights", pair([], { group: { hasWeights: true } })],
  ["Drover is paused", pair([], { mode: "pause" })],
  ["waits for capacity", pair([], { waiting: [job("new", { Count: 20 })] })],
  ["lacks read-job in ops", pair([], { nomad: { hiddenNamespaces: async () => "ops" } })],
  [
    "more jobs wait",
    pair([], { waiting: Array.from({ length: 201 }, (_, n) => job(`j${n}`, { memory: 2_000 })) }),
  ],
])("a node stays, and the journal says why: %s", async (why, cluster) => {
  const { unneeded, journal } = await onePass({ since: 600, ...cluster });
  expect(unneeded).toEqual([]);
  expect(journal.find((text) => text.includes("does not shrink"))).toContain(why);
  expect(journal.join()).not.toContain("undefined");
});

test.each([
  ["has system jobs only", pair([agent], { policies: capacity({ shrink: "empty" }) })],
  [
    "is empty after a cancelled drain",
    pair([], { before: { kept: [{ instanceId: id(0), until: ago(-1) }] } }),
  ],
  [
    "is not the one whose drain was cancelled",
    pair([web], { before: { kept: [{ instanceId: id(1), until: ago(-1) }] } }),
  ],
  [
    "leaves just the headroom",
    pair([job("most", { memory: 499 })], { policies: capacity({ headroomPercent: 50 }) }),
  ],
  ["has data that a rule gives up", pair([db], { policies: rule({ job: "db", leaveData: true }) })],
  ["has a migrating disk", pair([job("disk", { EphemeralDisk: { Migrate: true } })])],
  ["has a shared CSI volume", pair([registered("multi-node-multi-writer")], {}, PLUGIN_IN_B)],
  [
    "has a CSI volume in the other's zone",
    pair([registered("single-node-writer", "b")], {}, PLUGIN_IN_B),
  ],
  [
    "has a service that may surge",
    pair([wiki], {
      policies: { disruption: { singleReplica: "surge" }, ...capacity({ restarts: "never" }) },
    }),
  ],
  [
    "has a service that was restarted a day ago",
    pair([wiki], { policies: restart, before: restarted(86_400) }),
  ],
  ...["namespace", "jobId", "group"].map((key) => [
    `has a service with another ${key} than the restarted one`,
    pair([wiki], { policies: restart, before: restarted(1, { [key]: "other" }) }),
  ]),
  ["has all replicas of a service anyway", pair([web, web])],
  [
    "has two replicas, of which one can join the third",
    {
      nodes: [
        [web, web],
        [web, pin],
        [big, pin],
      ],
    },
  ],
  ["has a replica whose siblings are on two nodes", { nodes: [[web], [web, pin], [web, pin]] }],
  [
    "has a replica for which a rack has one left",
    { nodes: [[twoPerRack], [twoPerRack, pin], [pin]] },
  ],
  ["shares a value that only Nomad can judge", pair([where("regexp", "r.")])],
  ["has a replica for which a rack is free", pair({ jobs: [perRack], rack: "r2" })],
  [
    "is in a zone that is as full as one with a terminating instance",
    {
      nodes: [
        [],
        { jobs: [pin], zone: "b" },
        { zone: "b", member: { lifecycleState: "Terminating" } },
      ],
    },
  ],
])("a node is removed that %s", async (_, cluster) => {
  const { asked, log } = await onePass({ since: 300, ...cluster });
  expect(asked).toEqual([0]);
  expect(log).not.toContain("does not shrink");
});

const one = { group: { minSize: 2 } };

test.each([
  ["empty nodes go before others", { nodes: [{ jobs: [web], since: 99 }, [], [pin]], ...one }, [1]],
  [
    "also those of a later group",
    { nodes: [[web], { group: "b" }, [pin]], others: [{ name: "b", capacity: {} }] },
    [1, 0],
  ],
  ["then the emptiest", { nodes: [[web, api], [web], [pin]], ...one }, [1]],
  ["by CPU, too", { nodes: [[job("hot", { cpu: 600, memory: 1 })], [web], [pin]], ...one }, [1]],
  [
    "but first the one that is unneeded longest",
    { nodes: [[web], { jobs: [web, api], since: 9 }, [pin]], ...one },
    [1],
  ],
  [
    "and before that one that was asked for",
    { nodes: [{ since: 99 }, asked([]), [pin]], ...one },
    [1],
  ],
  ["among equals the oldest", { nodes: [{ index: 9 }, [], [pin]], ...one }, [1]],
  ["the zones take turns", { nodes: [[], [], { zone: "b" }, { zone: "b" }], ...one }, [0, 2]],
  [
    "a node that is to take allocations stays",
    {
      nodes: [
        [web],
        [api, api],
        { jobs: [big, pin], capacity: { cpu: 1_000, memory: 2_000, disk: 0 } },
      ],
    },
    [0],
  ],
  [
    "capacity counts once",
    { nodes: [[big], [job("large", { memory: 600 })], [pin], [big, pin], [big, pin]] },
    [0],
  ],
  [
    "so does the headroom",
    { nodes: [[], [], [big, pin]], policies: capacity({ headroomPercent: 50 }) },
    [0],
  ],
  [
    "a draining node has its capacity first",
    {
      nodes: [
        [big],
        asked([job("large", { memory: 600 })], { eligible: false }),
        [pin],
        [big, pin],
        [big, pin],
      ],
    },
    [1],
  ],
  [
    "a draining node counts towards the minimum",
    { nodes: [[], asked([], { eligible: false }), [pin]], ...one },
    [1],
  ],
  [
    "another group's does not",
    {
      nodes: [[], asked([], { eligible: false, group: "b" }), [pin]],
      group: { minSize: 1 },
      others: [{ name: "b", capacity: {} }],
    },
    [1, 0],
  ],
  [
    "a draining node leaves its zone",
    {
      nodes: [
        asked([], { eligible: false }),
        [],
        { jobs: [pin], zone: "b" },
        { jobs: [pin], zone: "b" },
      ],
    },
    [0],
  ],
  ["and frees its rack", { nodes: [asked([perRack], { eligible: false }), []] }, [0]],
  ["a drain that waits has its capacity first", { nodes: [[big], []], work: { 0: replace } }, []],
  [
    "which other work on a node does not need",
    { nodes: [[big], []], work: { 0: { ...replace, flow: "heal-node" } } },
    [1],
  ],
  [
    "nor does a drain in another pool",
    {
      nodes: [{ jobs: [job("any", { NodePool: "all" })], group: "b", pool: "b" }, []],
      work: { 0: replace },
      others: [{ name: "b", join: { nodePool: "b" }, capacity: {} }],
    },
    [1],
  ],
  [
    "a node that waits for its drain takes nothing",
    { nodes: [[big], [], [big, pin], [big, pin]], work: { 1: replace } },
    [],
  ],
  [
    "a removal that has not begun is checked again",
    { nodes: [asked([web]), [pin]], work: { 0: scaleIn } },
    [0],
  ],
  ["two removals leave two nodes with replicas", { nodes: [[web], [web], [web, pin]] }, [0]],
  ["a planned replica keeps the last one apart", { nodes: [[web], [web], [pin]] }, [0]],
  [
    "a removed node frees its rack",
    {
      nodes: [
        { jobs: [perRack], rack: "r2" },
        { jobs: [perRack], rack: "r3" },
        [pin, big],
        { jobs: [pin], rack: "r2", capacity: { cpu: 1_000, memory: 2_000, disk: 0 } },
      ],
    },
    [0, 1],
  ],
])("%s", async (_, cluster, unneeded) => {
  expect((await onePass(cluster)).unneeded).toEqual(unneeded);
});

test("a pass tries to empty 30 nodes, besides the empty ones", async () => {
  const nodes = Array.from({ length: 34 }, (_, n) => (n < 2 ? [] : [job(`j${n}`, { memory: 1 })]));
  const roomy = { jobs: [pin, big] };
  expect((await onePass({ nodes: [...nodes, roomy] })).unneeded).toHaveLength(32);
});

const budget = (pool) => ({ budget: { pool } });

test.each([
  ["not before its time", { nodes: [[]], since: 299 }, []],
  [
    "whose time began anew when it was emptied",
    { nodes: [{ since: 999, marked: { isEmpty: false } }] },
    [],
  ],
  ["within the budget", { nodes: [[], [], []], policies: budget(2) }, [0, 1]],
  ["less those that are down", { nodes: [[], [], { status: "down" }], policies: budget(2) }, [0]],
  ["less those that were asked for", { nodes: [[], [], asked([])], policies: budget(2) }, [0]],
  [
    "none if more are unavailable than may be",
    { nodes: [[], [], { status: "down" }, { status: "down" }], policies: budget(1) },
    [],
  ],
  [
    "in all groups together",
    {
      nodes: [[], { group: "b" }],
      policies: budget(1),
      others: [{ name: "b", capacity: {}, ...budget(1) }],
    },
    [0],
  ],
  [
    "whatever other pools lack",
    {
      nodes: [[], { group: "b", pool: "b", status: "down" }],
      policies: budget(1),
      others: [{ name: "b", capacity: {}, join: { nodePool: "b" } }],
    },
    [0],
  ],
  [
    "from each group its own",
    { nodes: [[], { group: "b" }], others: [{ name: "b", capacity: {}, ...budget(2) }] },
    [0, 1],
  ],
  ["only from the fullest zone", { nodes: [{ zone: "b" }, { since: 0 }, { since: 0 }] }, []],
  ["not during a roll", { nodes: [[]], rolling: ["main"] }, []],
  [
    "but during that of another pool",
    { nodes: [[]], rolling: ["b"], others: [{ name: "b", capacity: {}, join: { nodePool: "b" } }] },
    [0],
  ],
  [
    "not soon after a batch job",
    {
      nodes: [[]],
      nomad: { allocations: async () => [{ jobType: "batch", changedAt: ago(299) }] },
    },
    [],
  ],
  [
    "but soon after a system job",
    { nodes: [[]], nomad: { allocations: async () => [{ jobType: "system", changedAt: NOW }] } },
    [0],
  ],
  ["not in the mode observe", { nodes: [[]], mode: "observe" }, []],
])("nodes are removed: %s", async (_, cluster, removed) => {
  expect((await onePass({ since: 300, ...cluster })).asked).toEqual(removed);
});

test.each([
  ["the disruption budget", { nodes: [[], { status: "down" }], policies: budget(1) }],
  ["a roll", { nodes: [[]], rolling: ["main"] }],
])("the journal says that %s holds an unneeded node back", async (why, cluster) => {
  expect((await onePass({ since: 300, ...cluster })).log).toMatch(
    new RegExp(`does not shrink.*${why}`),
  );
  expect((await onePass({ since: 299, ...cluster })).log).not.toContain("does not shrink");
});

test.each([
  ["its hint is on its way", asked([web]), undefined],
  ["it drains", asked([web], { marked: { askedAt: ago(999) }, eligible: false }), scaleIn],
])("a removal goes on while %s", async (_, node, record) => {
  const pass = await onePass(pair(node, { since: 999, work: record && { 0: record } }));
  expect(pass).toMatchObject({ unneeded: [0], asked: [], kept: [] });
  expect(pass.log).not.toMatch(/stays|has left/);
});

test.each([
  [
    "stays: the drain was cancelled",
    asked([web], { marked: { askedAt: ago(60) } }),
    undefined,
    [0],
  ],
  [
    "stays: the drain was cancelled",
    asked([web]),
    { intents: [{ key: "spot", reason: "spot" }] },
    [0],
  ],
  [
    "stays: job web is degraded",
    asked([web]),
    { ...scaleIn, waiting: { code: CODES.blockedByJob, why: "job web is degraded" } },
    [0],
  ],
  [
    "stays: new allocations have arrived",
    asked([web], { marked: { askedAt: NOW, isEmpty: true } }),
    scaleIn,
    [],
  ],
  ["has left its group", asked([], { member: { lifecycleState: "Terminating" } }), scaleIn, []],
])("a removal ends: the node %s", async (why, node, record, kept) => {
  const pass = await onePass(pair(node, { work: record && { 0: record } }));
  expect(pass).toMatchObject({ unneeded: [], kept });
  expect(pass.journal).toContain(`${id(0)} ${why}`);
});

test("a node that is needed again before it was asked for is not held back, and an hour ends", async () => {
  const before = { kept: [{ instanceId: id(1), until: NOW }] };
  const pass = await onePass(pair({ jobs: [pin], since: 10 }, { before }));
  expect(pass.kept).toEqual([]);
  expect(pass.log).not.toContain(`${id(0)} stays`);
});

test("a restart is named for the drain and remembered for a day, once it is asked for", async () => {
  const cluster = pair([wiki, web], { policies: restart, before: restarted(86_400) });
  const { record, log } = await onePass({ ...cluster, since: 300 });
  expect(record).toMatchObject({
    unneeded: [{ restarts: [WIKI] }],
    restarted: [{ ...WIKI, at: NOW }],
  });
  expect(log).toContain("that restarts wiki");
  const observed = await onePass({ ...cluster, since: 300, mode: "observe" });
  expect(observed.record).toMatchObject({ unneeded: [{ restarts: undefined }], restarted: [] });
  expect(observed.log).toContain("its services fit on other nodes; that restarts wiki");
});

test.each([
  ["the same reason", 86_399, false, [pin]],
  ["the same reason", 86_400, true, [pin]],
  ["a new reason", 299, false, [wiki]],
  ["a new reason", 300, true, [wiki]],
])("%s after %i s is written again: %s", async (_, seconds, isWritten, jobs) => {
  const { groups } = (await onePass({ nodes: [[pin]] })).record;
  const policies = { capacity: {} };
  const { log } = await onePass({
    nodes: [jobs],
    policies,
    before: { groups },
    now: ago(-seconds),
  });
  expect(log.includes("does not shrink")).toBe(isWritten);
});

test.each([
  [[], "act", /: it has been empty since [^;]*$/],
  [[web], "act", /: it is 25% full, and its services have fitted on other nodes since [^;]*$/],
  [[], "observe", /: it is empty$/],
])("the journal says why a node with %j goes in the mode %s", async (jobs, mode, why) => {
  expect((await onePass(pair(jobs, { since: 300, mode }))).journal[0]).toMatch(why);
});

test("the journal says why a group stays while another shrinks", async () => {
  const others = [{ name: "b", capacity: {} }];
  const { log } = await onePass({ nodes: [[pin], { group: "b" }], others, since: 300 });
  expect(log).toContain("group main does not shrink");
});

test("the runs are read only when a node is due", async () => {
  const rolling = vi.fn(async () => new Set());
  await onePass({ nodes: [[]], since: 299, ports: { rolling } });
  expect(rolling).not.toHaveBeenCalled();
});

test("an outdated node goes before a current one, even an empty one", async () => {
  const nodes = [[], { jobs: [web], isOutdated: true }];
  expect((await onePass({ nodes, group: { minSize: 1 } })).unneeded).toEqual([1]);
});

test("a current node goes if no outdated node has capacity for its services", async () => {
  const nodes = [[big], [pin], { jobs: [pin, web, api], isOutdated: true }];
  expect((await onePass({ nodes })).unneeded).toEqual([0]);
});

test("in a large pool, a service finds the only node that it fits on", async () => {
  const [picky, small] = [where("=", "r2"), job("small", { memory: 10 })];
  const nodes = [
    { jobs: [picky], rack: "r2" },
    ...Array(250).fill([big, pin]),
    { jobs: [small, pin], rack: "r2" },
    [pin],
  ];
  expect((await onePass({ since: 600, nodes })).unneeded).toHaveLength(1);
});
