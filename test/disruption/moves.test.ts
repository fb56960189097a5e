import { describe, expect, it } from "vitest";
import { rulesFor } from "../../core/cluster/job-rules.ts";
import { STICKY_DISK } from "../../core/cluster/ports/workloads.ts";
import { DisruptionPolicy } from "../../core/contracts/config/disruption.ts";
import { forecastMove } from "../../core/disruption/forecast.ts";
import {
  demandsOf,
  describeBlocker,
  leftDataBlockersOf,
  movesOf,
} from "../../core/disruption/moves.ts";
import { ruleThatAllows } from "../../core/disruption/strategy.ts";

const GROUP = {
  namespace: "default",
  jobId: "shop",
  name: "web",
  count: 1,
  disk: "plain",
  localData: [],
  overrides: {},
  volumes: [],
  needs: [],
  nodePool: "default",
  maxCount: Number.POSITIVE_INFINITY,
  constraints: [],
  maxParallel: 1,
  hasCanary: false,
};
const DATA = { localData: ["host path /srv"] };
const STICKY = { disk: "sticky", localData: [STICKY_DISK] };
const DISK = { disk: "migrate" };
const CANARY = { hasCanary: true };
const CSI = { volumes: [{ source: "db", isExclusive: true }] };

/**
 * @param replicas each as its node and its state, such as "here healthy". `unjudged` has no verdict, `failing` has a good
 *   one and fails its checks, and `unhealthy` has a bad one.
 */
function serviceOf(
  replicas,
  spec = {},
  { jobType = "service", clientStatus = "running", isPlugin = false, ...more } = {},
) {
  const all = replicas.map((text, index) => {
    const [nodeId, state = "healthy"] = text.split(" ");
    const healthy = { healthy: true, failing: true, canary: true, unhealthy: false }[state];
    return {
      id: `${index}`,
      name: `web[${index}]`,
      nodeId,
      state,
      version: 0,
      deploymentHealth: healthy,
      isPending: state === "pending",
      isCanary: state.endsWith("canary"),
    };
  });
  const here = all.filter(({ nodeId }) => nodeId === "here");
  return {
    group: { ...GROUP, count: all.filter(({ isCanary }) => !isCanary).length, ...spec },
    job: { version: 0 },
    replicas: all,
    siblings: [],
    healthy: all.filter(({ state }) => state === "healthy"),
    checks: "read",
    own: here.map(({ id }) => ({
      id,
      name: `shop.web[${id}]`,
      jobType,
      isPlugin,
      clientStatus,
      desiredStatus: "run",
    })),
    isSurgedByOther: false,
    mayScale: true,
    isBroken: false,
    ...more,
  };
}

function check(service, policy = {}, { unplaced = [], unverified = [], ...snapshot } = {}) {
  const about = (each) => ({ group: service.group, ...each });
  return movesOf(
    {
      nodeId: "here",
      services: [service],
      leaving: new Set(["leaving"]),
      placement: { unplaced: unplaced.map(about), unverified: unverified.map(about) },
      failing: [],
      ...snapshot,
    },
    DisruptionPolicy.parse(policy),
  );
}

const inWords = (moves) => moves.map((move) => move.blocker ?? move.how).join(" ");
const SURGE = { singleReplica: "surge" };
const RESTART = { singleReplica: "restart" };
const BROKEN = { isBroken: true };
const PAIR = ["here", "there"];
const DOUBT = { unverified: [{ what: "devices" }] };
const OTHER = { group: { ...GROUP } };

describe("a service with one replica", () => {
  it.each([
    // block, surge, restart, auto
    ["plain", {}, "last-replica surge restart restart"],
    ["with a canary", CANARY, "last-replica surge restart surge"],
    ["with a CSI volume", { ...CANARY, ...CSI }, "last-replica last-replica restart restart"],
    [
      "with a shared volume",
      { ...CANARY, volumes: [{ isExclusive: false }] },
      "last-replica surge restart surge",
    ],
    ["with a migrating disk", { ...CANARY, ...DISK }, "last-replica last-replica restart restart"],
    ["that may not scale", { ...CANARY, maxCount: 1 }, "last-replica last-replica restart restart"],
    ["that may scale to 2", { ...CANARY, maxCount: 2 }, "last-replica surge restart surge"],
    [
      "with a cache",
      { ...CANARY, ...DATA, overrides: { leaveData: true } },
      "last-replica surge restart restart",
    ],
    ["whose meta says restart", { overrides: RESTART }, "restart restart restart restart"],
  ])("%s moves by the policy", (_, spec, moves) => {
    const policies = ["block", "surge", "restart", "auto"].map((singleReplica) => ({
      singleReplica,
    }));
    const service = serviceOf(["here"], spec);
    expect(inWords(policies.flatMap((policy) => check(service, policy)))).toBe(moves);
    expect(
      inWords(
        policies.map((policy) => forecastMove(service.group, 1, DisruptionPolicy.parse(policy))),
      ),
    ).toBe(moves);
  });
});

it.each([
  ["a pair", serviceOf(PAIR), {}, {}, "migrate"],
  ["a pair whose other node leaves", serviceOf(["here", "leaving"]), RESTART, {}, "last-replica"],
  ["a pair on this node", serviceOf(["here", "here"]), {}, {}, "migrate"],
  ["two here and one that leaves", serviceOf(["here", "here", "leaving"]), {}, {}, "last-replica"],
  [
    "a pair that Nomad stops at once",
    serviceOf(["here", "here"], { maxParallel: 2 }),
    RESTART,
    {},
    "last-replica",
  ],
  [
    "a pair whose canary lets Nomad stop both",
    serviceOf(["here", "here", "there canary"]),
    {},
    {},
    "last-replica",
  ],
  [
    "a pair whose canary has no verdict",
    serviceOf(["here", "here", "there new-canary"]),
    {},
    {},
    "migrate",
  ],
  [
    "a pair whose other replica fails",
    serviceOf(["here", "there failing"]),
    {},
    {},
    "last-replica degraded",
  ],
  ["the same for long", serviceOf(["here", "there failing"], {}, BROKEN), {}, {}, "last-replica"],
  ["three of which one starts", serviceOf([...PAIR, "there pending"]), {}, {}, "degraded"],
  [
    "three of which one is broken",
    serviceOf([...PAIR, "there pending"], {}, BROKEN),
    {},
    {},
    "migrate",
  ],
  [
    "a failed replica whose sibling leaves",
    serviceOf(["here unhealthy", "leaving"]),
    {},
    {},
    "migrate",
  ],
  ["a replica that has failed here", serviceOf(["here unhealthy", "there"]), {}, {}, "migrate"],
  [
    "a replica that passes again",
    {
      ...serviceOf(["here unhealthy", "there pending"]),
      get healthy() {
        return this.replicas.slice(0, 1);
      },
    },
    {},
    {},
    "last-replica degraded",
  ],
  ["the only replica, which fails its checks", serviceOf(["here failing"]), {}, {}, "degraded"],
  [
    "the only replica, without a verdict",
    serviceOf(["here unjudged"], {}, BROKEN),
    {},
    {},
    "last-replica",
  ],
  ["the only replica, which starts", serviceOf(["here pending"], {}, BROKEN), {}, {}, "migrate"],
  [
    "a canary of a broken service",
    serviceOf(["here new-canary", "there failing"]),
    {},
    {},
    "migrate",
  ],
  [
    "checks that can't be read",
    serviceOf(["here failing"], {}, { ...BROKEN, checks: "failed" }),
    RESTART,
    {},
    "unknown",
  ],
  ["a surge during a deployment", serviceOf(["here", "there canary"]), SURGE, {}, "last-replica"],
  [
    "a surge after a failed deployment",
    serviceOf(["here"], {}, { job: { version: 1 } }),
    SURGE,
    {},
    "last-replica deployment",
  ],
  [
    "a restart after a failed deployment",
    serviceOf(["here"], {}, { job: { version: 1 } }),
    RESTART,
    {},
    "deployment",
  ],
  [
    "an unhealthy replica of an earlier version",
    serviceOf(["here unhealthy", "there"], {}, { job: { version: 1 } }),
    {},
    {},
    "migrate",
  ],
  [
    "an ingress of an earlier version",
    serviceOf(PAIR, {}, { jobType: "system", job: { version: 1 } }),
    {},
    {},
    "migrate",
  ],
  [
    "a surge after a failed deployment of another group",
    serviceOf(["here"], {}, { siblings: [{ version: -1 }] }),
    SURGE,
    {},
    "last-replica",
  ],
  ["a CSI plugin on two nodes", serviceOf(PAIR, {}, { isPlugin: true }), {}, {}, "migrate"],
  [
    "a CSI plugin on this node",
    serviceOf(["here", "here"], {}, { isPlugin: true }),
    {},
    {},
    "last-replica",
  ],
  ["a pair that may not migrate", serviceOf(PAIR, { maxParallel: 0 }), {}, {}, "no-migration"],
  [
    "one that may restart and not migrate",
    serviceOf(["here"], { maxParallel: 0 }),
    RESTART,
    {},
    "no-migration",
  ],
  [
    "a CSI plugin that may not migrate",
    serviceOf(PAIR, { maxParallel: 0 }, { isPlugin: true }),
    {},
    {},
    "migrate",
  ],
  [
    "an ended replica that may not migrate",
    serviceOf(PAIR, { maxParallel: 0 }, { clientStatus: "failed" }),
    {},
    {},
    "migrate",
  ],
  [
    "a surge without the right",
    serviceOf(["here"], {}, { mayScale: false }),
    SURGE,
    {},
    "last-replica",
  ],
  [
    "a restart without that right",
    serviceOf(["here"], {}, { mayScale: false }),
    RESTART,
    {},
    "restart",
  ],
  [
    "the second replica of another drain",
    serviceOf(PAIR, {}, { isSurgedByOther: true }),
    {},
    {},
    "last-replica",
  ],
  [
    "the last Traefik",
    serviceOf(["here"], { ...DATA, needs: ["consul"] }, { jobType: "system" }),
    RESTART,
    { failing: ["consul"] },
    "last-replica",
  ],

  ["local data", serviceOf(PAIR, DATA), {}, {}, "local-data"],
  ["local data of a single replica", serviceOf(["here"], DATA), RESTART, {}, "local-data"],
  [
    "local data that a rule gives up",
    serviceOf(PAIR, DATA),
    { rules: [{ leaveData: true }] },
    {},
    "migrate",
  ],
  [
    "a replica's data on a failing node",
    serviceOf(PAIR, DATA),
    {},
    { isFailing: true },
    "local-data",
  ],
  [
    "a replica's sticky disk on a failing node",
    serviceOf(PAIR, STICKY),
    {},
    { isFailing: true },
    "migrate",
  ],
  ["a replica's sticky disk on a healthy node", serviceOf(PAIR, STICKY), {}, {}, "local-data"],
  [
    "the only data on a failing node",
    serviceOf(["here"], DATA),
    RESTART,
    { isFailing: true },
    "local-data",
  ],
  [
    "the disk of a replica that has failed",
    serviceOf(PAIR, DISK, { clientStatus: "failed" }),
    {},
    {},
    "local-data",
  ],
  ["a migrating disk", serviceOf(PAIR, DISK), {}, {}, "migrate"],
  [
    "a disk that the client would delete",
    serviceOf(PAIR, DISK),
    {},
    { diskCollection: "full" },
    "local-data",
  ],
  ["no disk on such a client", serviceOf(PAIR), {}, { diskCollection: "full" }, "migrate"],

  [
    "no capacity",
    serviceOf(["here"]),
    RESTART,
    { unplaced: [{ count: 1, why: "memory" }] },
    "no-capacity",
  ],
  [
    "no capacity for another service",
    serviceOf(PAIR, DISK),
    {},
    { unplaced: [OTHER], unverified: [OTHER], isRolling: true },
    "migrate",
  ],
  ["a doubt about a disk", serviceOf(PAIR, DISK), {}, DOUBT, "migrate"],
  [
    "a doubt about a disk in a roll",
    serviceOf(PAIR, DISK),
    {},
    { ...DOUBT, isRolling: true },
    "no-capacity",
  ],
  [
    "a doubt without a disk in a roll",
    serviceOf(PAIR),
    {},
    { ...DOUBT, isRolling: true },
    "migrate",
  ],
  [
    "a disk that may go to another pool",
    serviceOf(PAIR, { ...DISK, nodePool: "all" }),
    {},
    DOUBT,
    "unknown",
  ],

  [
    "a failing Vault that it needs",
    serviceOf(PAIR, { needs: ["vault"] }),
    {},
    { failing: ["vault"] },
    "dependency",
  ],
  [
    "a failing Vault that it does not need",
    serviceOf(PAIR, { needs: ["consul"] }),
    {},
    { failing: ["vault"] },
    "migrate",
  ],
])("the check of %s", (_, service, policy, snapshot, moves) => {
  expect(inWords(check(service, policy, snapshot))).toBe(moves);
});

const rule = (setting) =>
  `(to allow it, add { namespace: "default", job: "shop", ${setting} } to disruption.rules)`;
const LAST = "the last healthy allocation of a service runs here: shop (group web)";

it.each([
  [serviceOf(["here"]), {}, {}, `${LAST} ${rule("singleReplica: restart")}`],
  [
    serviceOf(["here"], CSI),
    SURGE,
    {},
    `${LAST}, and a second replica can't share its volume db ${rule("singleReplica: restart")}`,
  ],
  [serviceOf(["here", "leaving"]), {}, {}, LAST],
  [
    serviceOf(PAIR, DATA),
    {},
    {},
    `shop (group web) would leave its data behind in host path /srv (move it to a kept volume, EBS or EFS, or have it deleted with the node: add { namespace: "default", job: "shop", leaveData: true } to the pool's or group's disruption.rules)`,
  ],
  [
    serviceOf(PAIR),
    {},
    { unplaced: [{ count: 1, why: "memory" }] },
    "shop (group web) has no capacity on other nodes for 1 allocation: memory",
  ],
  [
    serviceOf(PAIR),
    {},
    { unplaced: [{ count: 2, why: "memory" }] },
    "shop (group web) has no capacity on other nodes for 2 allocations: memory",
  ],
  [
    serviceOf(PAIR, { needs: ["vault"] }),
    {},
    { failing: ["vault"] },
    "a replacement of shop (group web) needs Vault, which is failing",
  ],
  [
    serviceOf(PAIR, { needs: ["consul"] }),
    {},
    { failing: ["consul"] },
    "a replacement of shop (group web) needs Consul, which is failing",
  ],
])("a blocker names its repair (%#)", (service, policy, snapshot, sentence) => {
  expect(check(service, policy, snapshot).map(describeBlocker)).toEqual([sentence]);
});

it.each([
  ["a replica", serviceOf(PAIR), {}, [1]],
  ["a surge", serviceOf(["here"]), SURGE, [2]],
  ["a pair under the policy surge", serviceOf(PAIR), SURGE, [1]],
  ["a replica that does not serve", serviceOf(["here unhealthy", "there"]), {}, []],
  ["its migrating disk", serviceOf(["here unhealthy", "there"], DISK), {}, [1]],
  ["its local data", serviceOf(["here unhealthy", "there"], DATA), {}, [1]],
  ["one that has ended", serviceOf(PAIR, DATA, { clientStatus: "failed" }), {}, []],
  ["a system job", serviceOf(PAIR, {}, { jobType: "system" }), {}, []],
])("the demand for %s", (_, service, policy, counts) => {
  expect(demandsOf(service, DisruptionPolicy.parse(policy)).map(({ count }) => count)).toEqual(
    counts,
  );
});

it("shrinking sees local data before the number of replicas", () => {
  expect(forecastMove({ ...GROUP, ...DATA, count: 2 }, 1, DisruptionPolicy.parse({})).blocker).toBe(
    "local-data",
  );
});

describe("rules", () => {
  it("are only proposed for what they can lift", () => {
    expect(ruleThatAllows(GROUP, "no-capacity")).toBe(undefined);
  });

  it.each([
    ["shop", true],
    ["sho", false],
    ["*", true],
    ["sh*", true],
    ["x*", false],
    ["*op", true],
    ["*x", false],
    ["s*h*p", true],
    ["s*x*p", false],
    ["*o*h*", false],
    ["sho*hop", false],
    ["sh.p", false],
  ])("the pattern %s matches shop: %s", (job, matches) => {
    const policy = DisruptionPolicy.parse({ rules: [{ job, keepNode: true }] });
    expect(rulesFor(GROUP, policy).keepNode).toBe(matches);
  });

  it("count in their order for each setting, and after the job's meta", () => {
    const rules = [
      { namespace: "ci", singleReplica: "block" },
      { job: "shop", leaveData: false },
      { singleReplica: "restart", leaveData: true, keepNode: true },
    ];
    const group = { ...GROUP, overrides: { keepNode: false } };
    expect(rulesFor(group, DisruptionPolicy.parse({ singleReplica: "auto", rules }))).toEqual({
      singleReplica: "restart",
      leaveData: false,
      keepNode: false,
      mayBeDown: false,
    });
  });
});

it("shrinking leaves a task group that may not migrate where it is", () => {
  const group = { ...GROUP, count: 2, maxParallel: 0 };
  expect(forecastMove(group, 1, DisruptionPolicy.parse({}))).toMatchObject({
    blocker: "no-migration",
  });
});

it("shrinking leaves a pair where it is if Nomad would stop both replicas at once", () => {
  const move = (replicas) =>
    forecastMove({ ...GROUP, count: 2, maxParallel: 2 }, replicas, DisruptionPolicy.parse({}));
  expect([move(1), move(2)]).toMatchObject([{ how: "migrate" }, { blocker: "last-replica" }]);
});

it.each(["left", "moved"])("a replica's %s data keeps its node", (state) => {
  const data = { jobId: "db", localData: ["host path /srv"], isReplicated: true, state };
  expect(leftDataBlockersOf([data], [])).toMatchObject([{ blocker: "local-data" }]);
});
