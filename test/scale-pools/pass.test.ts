import { expect, test } from "vitest";
import { inFullestZones } from "../../core/cluster/group-size.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { ago, id, job, NOW, onePass } from "./one-pass.ts";

const full = [job("full", { memory: 1_000, Meta: { drover_keep_node: "true" } })];
const waiting = [job("new", { Count: 4 })];
const failing = (system, kind) => () => Promise.reject(new PortError(system, kind, "it failed"));
const pauseOf = ({ record }) => (record.tick.at - NOW) / 1_000;

test("a message of another kind is an error", async () => {
  await expect(onePass({ nodes: [], kind: "hint" })).rejects.toThrow("does not handle hint");
});

test.each([
  [{}, [10, 20, 30, 40, 50]],
  [{ kind: "capacity-check" }, []],
  [{ policies: { capacity: undefined } }, []],
])(
  "checks are sent only by the schedule, and for groups with capacity: %j",
  async (more, checks) => {
    expect((await onePass({ nodes: [], ...more })).checks).toEqual(checks);
  },
);

const tick = (seconds) => ({ tick: { id: "t", at: ago(-seconds) } });

test.each([
  ["the schedule", { kind: "scheduled" }, tick(9), true],
  ["a check without news", {}, tick(9), false],
  ["a check that is due", {}, tick(0), true],
  ["a check after a crash", {}, { tick: undefined }, true],
  ["a check that finds a new job", { waiting }, tick(9), true],
  [
    "a check without Nomad",
    { nomad: { blocked: failing("nomad", "unavailable") } },
    tick(0),
    false,
  ],
  [
    "the schedule without Nomad",
    { kind: "scheduled", nomad: { blocked: failing("nomad", "unavailable") } },
    tick(9),
    true,
  ],
  [
    "the schedule during a pass",
    { kind: "scheduled" },
    { lease: { id: "l", until: ago(-9) } },
    false,
  ],
])("a pass runs or not for %s", async (_, more, stored, runs) => {
  const before = { ...(await onePass({ nodes: [full] })).record, waiting: undefined, ...stored };
  const { record } = await onePass({ nodes: [full], kind: "capacity-check", before, ...more });
  expect(record.waiting !== undefined).toBe(runs);
});

test.each([
  ["nothing happens", { nodes: [full] }, 60],
  ["a node becomes due", { nodes: [[]], since: 280 }, 20],
  ["it would only be observed", { nodes: [[]], since: 280, mode: "observe" }, 60],
  ["a group grows", { nodes: [full], waiting }, 1],
  [
    "it grows to its maximum",
    { nodes: [full], waiting, group: { maxSize: 2, desiredCapacity: 2 } },
    1,
  ],
  ["it may have to grow", { nodes: [[]], waiting }, 1],
  ["it is at its maximum", { nodes: [full], waiting, group: { maxSize: 1 } }, 60],
  ["it would grow", { nodes: [full], waiting, mode: "observe" }, 60],
])("the next pass is due in time when %s", async (_, cluster, seconds) => {
  expect(pauseOf(await onePass(cluster))).toBe(seconds);
});

test.each([
  ["auto-scaling", "denied", [METRICS.awsRefused]],
  ["auto-scaling", "invalid", [METRICS.awsRefused]],
  ["auto-scaling", "throttled", []],
  ["nomad", "denied", []],
])("a survey that fails at %s as %s changes nothing", async (system, kind, counted) => {
  const pass = await onePass({
    nodes: [[]],
    since: 999,
    sizes: () => ({ read: failing(system, kind) }),
  });
  expect(pass).toMatchObject({ counted, asked: [], sizes: [] });
  expect(pass.record.waiting.why).toBe("Drover can't scale any pool: it failed");
});

test("the journal says once that a job waits, and when it no longer does", async () => {
  const cluster = { nodes: [full], waiting, policies: { capacity: undefined } };
  const hiddenNamespaces = () => expect.unreachable("no group could shrink");
  const first = await onePass({ ...cluster, nomad: { hiddenNamespaces } });
  expect(first.log).toContain("4 allocations of new (group g) could not be placed");
  expect(first.log).not.toContain("does not shrink");
  expect(first.record.groups).toEqual([]);
  const before = { jobs: first.record.jobs };
  expect((await onePass({ ...cluster, before })).log).not.toContain("new (group g)");
  expect((await onePass({ ...cluster, before, waiting: [] })).log).toContain("no longer waits");
});

/** Somebody changes the group after the survey. */
const changing = (change) => (group) => {
  let reads = 0;
  return { read: async () => (reads++ === 0 ? [group] : change ? [{ ...group, ...change }] : []) };
};

test.each([
  [{}, [2]],
  [{ desiredCapacity: 5 }, []],
  [undefined, []],
])("a group is raised only from the size that was surveyed: %j", async (change, sizes) => {
  expect((await onePass({ nodes: [full], waiting, sizes: changing(change) })).sizes).toEqual(sizes);
});

/** Passes over a group of one node that has lacked two instances for two minutes. */
async function lacking(more, passes = 2) {
  const cluster = { nodes: [full], ...more, group: { desiredCapacity: 3, ...more.group } };
  let pass = await onePass({ ...cluster, sizes: undefined, now: ago(120) });
  for (let n = 0; n < passes; n++) pass = await onePass({ ...cluster, before: pass.record });
  return pass;
}

const arrived = { members: [0, 1].map((n) => ({ instanceId: id(n), lifecycleState: "Pending" })) };

test.each([
  ["no job needs them", {}, [1]],
  ["the minimum allows one", { group: { minSize: 2 } }, [2]],
  ["the minimum allows none", { group: { minSize: 3 } }, []],
  ["a job needs them", { waiting }, []],
  ["the group does not shrink", { policies: { capacity: { shrink: "never" } } }, []],
  ["a namespace is hidden", { nomad: { hiddenNamespaces: async () => "ops" } }, []],
  ["the group is rolled", { rolling: ["main"] }, []],
  ["Drover is paused", { mode: "pause" }, []],
  ["another one terminates", { nodes: [full, { member: { lifecycleState: "Terminating" } }] }, [1]],
  ["the size has just changed", { sizes: changing({ desiredCapacity: 4 }) }, []],
  ["one has just come", { sizes: changing(arrived) }, []],
  ["the group has just gone", { sizes: changing(undefined) }, []],
])("instances that are not launched, when %s", async (_, more, sizes) => {
  const pass = await lacking(more);
  expect(pass.sizes).toEqual(sizes);
  expect(pass.protections).toEqual(sizes.map(() => [[0], true]));
  expect(pass.journal.filter((text) => text.includes("lowered the size"))).toHaveLength(
    sizes.length,
  );
});

test("the mode observe says what it would lower", async () => {
  const pass = await lacking({ mode: "observe" }, 1);
  expect(pass.log).toContain("would have lowered the size of group main from 3 to 1");
  expect(pass.record.groups[0].protection).toBeUndefined();
  expect((await lacking({}, 1)).log).not.toContain("would");
});

test.each([
  ["lasts for late launches", 29, 2, [], []],
  ["ends then, also during a pause", 30, 2, [[[0], false]], []],
  ["lasts while the group has a surplus", 3_599, 1, [], []],
  ["ends after an hour, and the size covers the surplus", 3_600, 1, [[[0], false]], [2]],
])("Drover's scale-in protection %s", async (_, seconds, desiredCapacity, protections, sizes) => {
  const member = { protectedFromScaleIn: true };
  const protection = { ids: [id(0)], loweredAt: ago(seconds) };
  const pass = await onePass({
    ...{ nodes: [{ member }, { member }], group: { desiredCapacity }, mode: "pause" },
    before: { groups: [{ name: "main", launch: "", outdatedIndex: 0, protection }] },
  });
  expect(pass).toMatchObject({ protections, sizes });
  expect(pauseOf(pass)).toBe(protections.length > 0 ? 60 : 1);
});

const planned = (ids) => ({
  groups: [{ name: "main", launch: "", outdatedIndex: 0, protection: { ids } }],
});

test("a lowering that was planned is not made once its reason is gone", async () => {
  const pass = await onePass({ nodes: [full], before: planned([id(0)]) });
  expect(pass).toMatchObject({ sizes: [], protections: [] });
  expect(pass.record.groups[0].protection.loweredAt).toEqual(NOW);
});

test("nor when an instance is in service that the record does not name", async () => {
  const { record } = await lacking({}, 1);
  record.groups[0].protection = { ids: [] };
  expect(
    (await onePass({ nodes: [full], group: { desiredCapacity: 3 }, before: record })).sizes,
  ).toEqual([]);
});

test("nothing is planned for a group that has just changed", async () => {
  const { record } = await lacking({ sizes: changing({ desiredCapacity: 4 }) }, 1);
  expect(record.groups[0].protection).toBeUndefined();
});

test("an instance that somebody has protected is not Drover's to release", async () => {
  const nodes = [full, { jobs: full, member: { protectedFromScaleIn: true } }];
  expect((await lacking({ nodes }, 1)).record.groups[0].protection).toEqual({ ids: [id(0)] });
});

test("a terminating instance is no surplus", async () => {
  const before = planned([id(0)]);
  before.groups[0].protection.loweredAt = ago(30);
  const nodes = [full, { member: { lifecycleState: "Terminating" } }];
  expect((await onePass({ nodes, group: { desiredCapacity: 1 }, before })).protections).toEqual([
    [[0], false],
  ]);
});

test("the first pass makes the record, which says what Drover does", async () => {
  const { record, log } = await onePass({
    nodes: [full],
    waiting: [job("one", { Count: 1 })],
    isFirst: true,
  });
  expect(log).toContain("1 allocation of one");
  expect(record.waiting.why).toContain("watches for jobs");
  const nomad = { hiddenNamespaces: async () => "ops" };
  expect((await onePass({ nodes: [full], nomad })).record.waiting.why).toContain("no pool shrinks");
});

test("only the fullest zones can do without an instance", () => {
  const members = ["a", "b", "b", "c", "c"].map((zone) => ({ zone }));
  expect(inFullestZones(members)).toEqual(members.slice(1));
});

test("the mode observe raises nothing", async () => {
  const { sizes, log } = await onePass({ nodes: [full], waiting, mode: "observe" });
  expect(sizes).toEqual([]);
  expect(log).toContain("would have raised the size");
});

test.each([
  [["no-capacity"], [2]],
  [["no-capacity", "local-data"], []],
  [["last-replica", "no-capacity"], []],
])("a drain that is blocked by %j gets the sizes %j", async (kinds, sizes) => {
  const progress = { blockers: kinds.map((blocker) => ({ blocker })) };
  const work = {
    0: { intents: [{ key: "asked" }], waiting: { code: CODES.blockedByJob }, progress },
  };
  expect((await onePass({ nodes: [[job("web")]], work })).sizes).toEqual(sizes);
});

const many = (length, name, options) =>
  Array.from({ length }, (_, n) => job(`${name}-${n}`, { Count: 1, ...options }));

test.each([
  ["another pool", "other", true, [0]],
  ["its own pool", "default", true, []],
  ["a pool that Nomad does not name", "other", false, []],
])(
  "shrinking beside more jobs than a pass examines, in %s",
  async (_, NodePool, namesPools, asked) => {
    const queue = many(220, "build", { type: "batch", NodePool, memory: 9_000 });
    const pass = await onePass({ nodes: [[]], since: 900, waiting: queue, namesPools });
    expect([pass.record.moreJobs, pass.asked]).toEqual([20, asked]);
  },
);

test.each([
  ["service", 150, "batch", "other"],
  ["service", 150, "batch", "default"],
  ["batch", 100, "batch", "other"],
  ["batch", 10, "service", "other"],
])(
  "%s jobs (%i) are examined behind a queue of %s jobs in pool %s",
  async (type, count, ahead, NodePool) => {
    const queue = [...many(220, "old", { type: ahead, NodePool }), ...many(count, "new", { type })];
    const { record } = await onePass({ nodes: [full], waiting: queue, namesPools: true });
    expect(record.jobs.filter(({ jobId }) => jobId.startsWith("new"))).toHaveLength(count);
  },
);

test.each([
  [500, [], 1],
  [501, [], 60],
  [501, waiting, 1],
])("the pause while a pool grows for %i runs (case %#)", async (runs, services, seconds) => {
  const queue = [...many(runs, "ci/dispatch", { type: "batch" }), ...services];
  expect(pauseOf(await onePass({ nodes: [full], waiting: queue }))).toBe(seconds);
});

test("no pool grows for a long queue that has emptied since it was read", async () => {
  const queue = many(501, "ci/dispatch", { type: "batch" });
  const stale = queue.map((each) => ({
    ...each,
    isBatch: true,
    createdAt: NOW,
    failures: new Map(),
  }));
  const nomad = { blocked: async (batch) => (batch === "recent" ? stale : []) };
  const pass = await onePass({ kind: "capacity-check", nodes: [full], waiting: queue, nomad });
  expect([pass.record.checkedAt, pass.sizes]).toEqual([NOW, []]);
});
