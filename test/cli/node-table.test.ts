import { describe, expect, it } from "vitest";
import type { Reason } from "../../core/contracts/events/events.ts";
import { compareNodes, joinSourcesByNode } from "../../views/nodes.ts";
import type { Answer } from "../../views/sources/answer.ts";
import { statusRow } from "../../views/work.ts";
import {
  consulNode,
  type Heard,
  ID,
  instance,
  marks,
  nomadNode,
  OTHER,
  record,
  sources,
} from "../helpers/cli.ts";

const HOST = "ip-10-0-0-1";
const AT = "2026-01-01T00:00:00.000Z";

function intentOf(reason: Reason, more: object = {}) {
  const times = { occurredAt: AT, receivedAt: AT, deadlineAt: AT };
  return { key: reason, reason, eventId: "e", account: "111111111111", ...times, ...more };
}

/** Each node with the names under which Nomad and Consul know it. */
function together(heard: Heard): Record<string, string[]> {
  return Object.fromEntries(
    joinSourcesByNode(sources(heard)).map(({ node, nomad, consul }) => [
      node,
      [...nomad.map(({ name }) => `nomad ${name}`), ...consul.map(({ name }) => `consul ${name}`)],
    ]),
  );
}

describe("what is said of the same node stands in one row", () => {
  it.each<[string, Heard]>([
    ["the names are its instance id", { nomad: [nomadNode()], consul: [consulNode()] }],
    [
      "Nomad knows the instance of a host name, and Consul the host name",
      {
        nomad: [nomadNode(HOST, { instanceId: ID })],
        consul: [consulNode(HOST)],
      },
    ],
    [
      "a record knows both",
      {
        nomad: [nomadNode(HOST)],
        consul: [consulNode("another")],
        records: [
          record("joined", {
            nomadNodeId: nomadNode().id,
            consulNode: { name: "another", id: null },
          }),
        ],
      },
    ],
    [
      "Consul's metadata has the instance id",
      {
        nomad: [nomadNode()],
        consul: [consulNode(HOST, { meta: { instance_id: ID } })],
      },
    ],
  ])("when %s", (_, heard) => {
    const rows = Object.entries(together({ instances: [instance()], ...heard }));
    expect(rows).toHaveLength(1);
    expect(rows[0]).toEqual([
      ID,
      [expect.stringMatching(/^nomad /), expect.stringMatching(/^consul /)],
    ]);
  });

  it("an announced node under another name of its own", () => {
    const announced = {
      nodeId: "frankfurt-7",
      name: "edge-7",
      address: "192.0.2.7",
      provider: "datacenter-frankfurt",
      lifeCycle: "hybrid",
    };
    const intent = intentOf("announced", { announced });
    const records = [record("registered", { nodeId: "frankfurt-7", intents: [intent] })];
    expect(together({ consul: [consulNode("edge-7")], records })).toEqual({
      "frankfurt-7": ["consul edge-7"],
    });
  });
});

it("a Consul node belongs to the instance in its metadata, as it does for the sweep", () => {
  const consul = [consulNode(ID, { meta: { instance_id: OTHER } })];
  expect(together({ instances: [instance()], consul })).toEqual({
    [ID]: [],
    [OTHER]: [`consul ${ID}`],
  });
});

it("a host name that is used again belongs to the younger record", () => {
  const seen = { consulNode: { name: HOST, id: null } };
  const records = [
    record("joined", { ...seen, nodeId: OTHER, createdAt: "2026-02-01T00:00:00.000Z" }),
    record("drained", seen),
  ];
  expect(together({ consul: [consulNode(HOST)], records })).toEqual({
    [ID]: [],
    [OTHER]: [`consul ${HOST}`],
  });
});

it("of two Nomad nodes the newer stands first", () => {
  const nomad = [
    nomadNode(ID, { status: "down", createIndex: 5 }),
    nomadNode(ID, { id: "aaaaaaaa-6869-bc55-d7e3-f9321640a11b", createIndex: 9 }),
  ];
  const [row] = joinSourcesByNode(sources({ nomad }));
  expect(row?.nomad.map(({ status }) => status)).toEqual(["ready", "down"]);
});

describe("what is listed", () => {
  const strange = { ...instance(OTHER), group: "databases" };
  const heard = { instances: [instance(), strange], nomad: [nomadNode()], consul: [consulNode()] };
  const listed = (...args: Parameters<typeof compareNodes>) =>
    compareNodes(...args).nodes.map(({ node }) => node);

  it("leaves out groups that only Auto Scaling knows, and says which", () => {
    const { nodes, leftOut } = compareNodes(sources(heard));
    expect(nodes.map(({ node }) => node)).toEqual([ID]);
    expect(leftOut).toEqual(["databases"]);
  });

  it("leaves none out while Nomad or another may know them", () => {
    const failed = { kind: "failed", error: new Error("no answer") } as const;
    expect(listed(sources({ ...heard, instead: { nomad: failed } }))).toEqual([ID, OTHER]);
    expect(listed(sources({ ...heard, instead: { records: failed } }))).toEqual([ID, OTHER]);
  });

  it("a group that is asked for, and no other", () => {
    expect(listed(sources(heard), { groups: ["databases"] })).toEqual([OTHER]);
  });

  it("only disagreements, when asked", () => {
    const down = [nomadNode(ID, { status: "down" })];
    expect(listed(sources(heard), { onlyDisagreements: true })).toEqual([]);
    expect(listed(sources({ ...heard, nomad: down }), { onlyDisagreements: true })).toEqual([ID]);
  });

  it("an instance that is gone is listed only while its operation is in progress", () => {
    expect(listed(sources({ records: [record("drained")] }))).toEqual([]);
    expect(listed(sources({ records: [record()] }))).toEqual([ID]);
  });
});

/** A sound neighbour: its group has Nomad clients with Consul agents. */
const neighbour = {
  instances: [instance(OTHER)],
  nomad: [nomadNode(OTHER, { id: "ffffffff-6869-bc55-d7e3-f9321640a11b" })],
  consul: [consulNode(OTHER)],
};

const NOT_ASKED: Answer<never> = { kind: "not-asked", because: "it is not set" };
const FAILED: Answer<never> = { kind: "failed", error: new Error("no answer") };

/** What is marked about one node beside its sound neighbour. */
function marked({ instances = [], nomad = [], consul = [], ...heard }: Heard): string[] {
  const beside = {
    instances: [...neighbour.instances, ...instances],
    nomad: [...neighbour.nomad, ...nomad],
    consul: [...neighbour.consul, ...consul],
  };
  const { [OTHER]: ofNeighbour, ...others } = marks({ ...beside, ...heard });
  expect(ofNeighbour).toEqual([]);
  return Object.values(others).flat();
}

const sound = { instances: [instance()], nomad: [nomadNode()], consul: [consulNode()] };

describe("nothing is marked", () => {
  it.each<[string, Heard]>([
    ["a node in service that all know", sound],
    ["it joined", { ...sound, records: [record("joined")] }],
    ["it comes up", { instances: [instance(ID, "Pending:Wait")] }],
    ["it rests in the warm pool", { instances: [instance(ID, "Warmed:Stopped")] }],
    [
      "it drains",
      {
        ...sound,
        instances: [instance(ID, "Terminating:Wait")],
        nomad: [nomadNode(ID, { isEligible: false, isDraining: true })],
        records: [record()],
      },
    ],
    [
      "it is gone, and being cleared away",
      { nomad: [nomadNode(ID, { status: "down" })], consul: [consulNode()], records: [record()] },
    ],
    [
      "an operator drains it",
      {
        ...sound,
        nomad: [nomadNode(ID, { isEligible: false, isDraining: true })],
        records: [record("joined")],
      },
    ],
    ["an external node", { consul: [consulNode("frankfurt-7", { isExternal: true })] }],
    ["a hybrid node", { nomad: [nomadNode("mi-0123456789abcdef0")] }],
    ["a server without a group", { consul: [consulNode("consul-server-1")] }],
    [
      "let in unproven, ineligible",
      {
        ...sound,
        nomad: [nomadNode(ID, { isEligible: false })],
        records: [record("let-in-unproven")],
      },
    ],
  ])("when %s", (_, heard) => {
    expect(marked(heard)).toEqual([]);
  });
});

describe("a disagreement is marked", () => {
  const down = [nomadNode(ID, { status: "down" })];
  const two = [nomadNode(), nomadNode(ID, { id: "aaaaaaaa-6869-bc55-d7e3-f9321640a11b" })];
  const ineligible = [nomadNode(ID, { isEligible: false })];
  const registered = record("registered", { nodeId: "frankfurt-7", flow: "register-node" });
  const deregistered = record("deregistered", { nodeId: "frankfurt-7", flow: "register-node" });
  it.each<[string, Heard]>([
    ["in-service-without-nomad-node", { ...sound, nomad: [] }],
    ["in-service-but-not-ready", { ...sound, nomad: down }],
    ["several-nomad-nodes", { ...sound, nomad: two }],
    ["nomad-node-without-instance", { nomad: [nomadNode()] }],
    ["nomad-node-without-instance", { nomad: down, records: [record("drained")] }],
    ["in-service-without-consul-node", { ...sound, consul: [] }],
    ["in-service-but-critical", { ...sound, consul: [consulNode(ID, { health: "critical" })] }],
    [
      "several-consul-nodes",
      {
        ...sound,
        consul: [consulNode(), consulNode("ip-10-0-0-1", { meta: { instance_id: ID } })],
      },
    ],
    ["consul-node-without-instance", { consul: [consulNode()] }],
    ["unproven-but-eligible", { ...sound, records: [record("let-in-unproven")] }],
    ["joined-but-ineligible", { ...sound, nomad: ineligible, records: [record("joined")] }],
    ["leaving-but-eligible", { ...sound, instances: [instance(ID, "Terminating:Wait")] }],
    ["let-go-but-in-service", { ...sound, records: [record("abandoned")] }],
    ["registered-but-not-in-consul", { records: [registered] }],
    [
      "deregistered-but-in-consul",
      { consul: [consulNode("frankfurt-7")], records: [deregistered] },
    ],
  ])("%s", (kind, heard) => {
    expect(marked(heard)).toEqual([kind]);
  });
});

describe("a source that gave no answer disagrees with nobody", () => {
  it.each<[string, Answer<never>]>([
    ["not asked", NOT_ASKED],
    ["failed", FAILED],
  ])("%s", (_, silent) => {
    const alone = { instances: [instance()], records: [record("joined")] };
    const silentServers = { nomad: silent, consul: silent };
    expect(marks({ ...alone, instead: silentServers })).toEqual({ [ID]: [] });
    const ghosts = { nomad: [nomadNode()], consul: [consulNode()] };
    expect(marks({ ...ghosts, instead: { autoScaling: silent } })).toEqual({ [ID]: [] });
    expect(marks({ ...sound, instead: { records: silent } })).toEqual({ [ID]: [] });
  });

  it("although a record names a node there", () => {
    const known = record("joined", {
      nomadNodeId: nomadNode().id,
      consulNode: { name: ID, id: null },
    });
    const heard = { instances: [instance()], records: [known] };
    expect(marks({ ...heard, instead: { nomad: NOT_ASKED, consul: FAILED } })).toEqual({
      [ID]: [],
    });
    expect(marks(heard)).toEqual({
      [ID]: ["in-service-without-nomad-node", "in-service-without-consul-node"],
    });
  });
});

const NOW = new Date("2025-12-31T23:58:00Z");

function row(reasons: readonly Reason[], change: object = {}) {
  const intents = reasons.map((reason) => intentOf(reason));
  const cells = statusRow(record(undefined, { intents, ...change }), NOW);
  const { node, group, flow, step: phase, reasons: reason, type: how, deadline, waitsFor } = cells;
  return { node, group, flow, phase, reason, how, deadline, waitsFor };
}

const waits = (step: string, why: string, detail?: string) => ({
  waiting: { step, why, since: AT, ...(detail && { detail }) },
});

it("says who, why, until when, and what it waits for", () => {
  const budget = waits("wait for the budget", "the budget of pool default is used up", "2 of 20");
  expect(row(["rebalance"], { group: "clients", ...budget })).toEqual({
    node: ID,
    group: "clients",
    flow: "drain-client",
    phase: "wait for the budget",
    reason: "rebalance",
    how: "voluntary",
    deadline: "in 120 s",
    waitsFor: "the budget of pool default is used up: 2 of 20",
  });
});

it.each([
  ["2025-12-31T23:58:59Z", "in 59 s"],
  ["2025-12-31T23:00:01Z", "3479 s ago"],
  ["2026-01-01T05:58:00Z", "in 360 min"],
  ["2026-01-14T23:58:00Z", "in 14 d"],
  ["2025-10-03T00:00:00Z", "90 d ago"],
])("has a deadline of %s at an hour that can be read: %s", (deadlineAt, deadline) => {
  expect(row(["health"], { deadlineAt })).toMatchObject({ deadline });
});

it("says of a node that was not looked at yet that it is starting", () => {
  const starting = { phase: "starting", group: "-", waitsFor: "-" };
  expect(row(["spot-interruption"])).toMatchObject(starting);
});

it("adds what heal-node has found, and since when", () => {
  const heal = { condition: { verdict: "Nomad's agent is dead", since: AT, seenAt: AT } };
  const cells = row(["unhealthy"], {
    flow: "heal-node",
    progress: { heal },
    ...waits("wait", "it may yet recover"),
  });
  expect(cells).toMatchObject({
    flow: "heal-node",
    how: "voluntary",
    waitsFor: "it may yet recover; Nomad's agent is dead, since 2026-01-01 00:00:00 UTC",
  });
});

it.each<[Reason[], string]>([
  [["terminate-hook"], "forced"],
  [["spot-interruption"], "forced"],
  [["rebalance", "spot-interruption", "terminate-hook"], "forced"],
  [["replace"], "voluntary"],
  [["health"], "voluntary, forced at the last moment"],
  [["rebalance", "health"], "voluntary, forced at the last moment"],
  [["health", "state-change"], "forced"],
])("what is forced: %j is %s", (reasons, how) => {
  expect(row(reasons)).toMatchObject({ how, reason: reasons.join(", ") });
});
