import { describe, expect, test } from "vitest";
import { plusSeconds, VirtualClock } from "../../local/clock.ts";
import { answerNomad } from "../../local/nomad/http.ts";
import { NomadModel } from "../../local/nomad/model.ts";
import type { JobInput, ModelNode } from "../../local/nomad/state.ts";
import {
  answerOf,
  type Exchange,
  exchanges,
  expectAlike,
  type Timeline,
  timeline,
} from "../helpers/nomad-recordings.ts";

/** The three clients of the recordings. */
const CLIENTS = [
  ["79baf8c1-754c-e2b5-5963-0458f648b7cd", "i-00000000000abc001"],
  ["e821c526-e5d5-d94a-ee06-4e396e350b4e", "i-00000000000abc002"],
  ["007de46b-6869-bc55-d7e3-f9321640a11b", "i-00000000000abc000"],
] as const;

function ask({ request }: Exchange) {
  const model = new NomadModel(new VirtualClock());
  for (const [id, instanceId] of CLIENTS) model.addNode({ id, instanceId });
  const tokens = { management: model.managementToken, scoped: "unknown", none: undefined };
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(request.query)) query.set(name, `${value}`);
  const { body } = request;
  return answerNomad(model, {
    method: request.method,
    url: `${request.path}?${query}`,
    token: tokens[request.token],
    body: typeof body === "string" ? body : body === null ? "" : JSON.stringify(body),
  });
}

// The text about a malformed filter is that of Nomad's parser, which the model does not have.
const entries = [...exchanges("reading"), ...exchanges("mistakes")].filter(
  ({ name }) => name !== "filter: malformed",
);

describe("the model's face answers as a real Nomad did", () => {
  test.each(entries.map((entry, number) => [number, entry.name, entry] as const))(
    "%i %s",
    (_number, _name, entry) => {
      expectAlike(ask(entry), answerOf(entry));
    },
  );
});

test("a Docker daemon that is dead, since before its client's start or after it, looks as on a real Nomad", async () => {
  const clock = new VirtualClock();
  const model = new NomadModel(clock);
  const dying = model.addNode({ name: "client-1" });
  model.addNode({ name: "client-0", withoutDocker: true });
  const dockerIn = (body: string) =>
    (JSON.parse(body) as { Name: string; Drivers: { docker: object } }[])
      .map(({ Name, Drivers: { docker } }) => ({ Name, docker }))
      .sort((a, b) => (a.Name < b.Name ? -1 : 1));
  const expectAsIn = (name: string) => {
    const seen = answerNomad(model, {
      method: "GET",
      url: "/v1/nodes",
      token: model.managementToken,
      body: "",
    });
    const real = exchanges("drivers").find((entry) => entry.name === name);
    if (!seen || !real) throw new Error(`nothing to compare with ${name}`);
    expect(dockerIn(answerOf(real).body)).toMatchObject(dockerIn(seen.body));
  };
  expectAsIn("list nodes, Docker healthy on client-1");
  model.setDocker(dying.id, false);
  await clock.advance(30);
  expectAsIn("list nodes, Docker unhealthy on client-1");
  expect(dying).toMatchObject({ status: "ready", eligible: true });
  model.setDocker(dying.id, true);
  await clock.advance(30);
  expectAsIn("list nodes, Docker healthy again");
});

/** The recorder looked at least once a second; more than that is not explained by its looking. */
const TOLERANCE_SECONDS = 1.5;

/** What changed, and how many seconds after the beginning. */
type Course = Map<string, number>;

/** Notes each change of a node's status, its drain and each job's allocations. */
class Observer {
  readonly course: Course = new Map();
  readonly #last = new Map<string, string>();

  see(subject: string, state: string, seconds: number): void {
    const before = this.#last.get(subject);
    this.#last.set(subject, state);
    // What was so at the first look happened before.
    if (before === state || (before === undefined && seconds === 0)) return;
    this.course.set(`${subject}: ${before ?? "none"} → ${state}`, seconds);
  }
}

function recorded({ timeline: looks }: Timeline): Course {
  const observer = new Observer();
  const start = looks[0]?.at ?? 0;
  for (const { at, node, allocations, elsewhere = [] } of looks) {
    const see = (subject: string, state: string) => observer.see(subject, state, at - start);
    see("node", node.Status);
    see("drain", node.LastDrain ?? "none");
    for (const [job, , desired, status] of allocations) see(job, `${desired}, ${status}`);
    for (const [job, , desired, status] of elsewhere)
      see(`${job} elsewhere`, `${desired}, ${status}`);
  }
  return observer.course;
}

/** The same of the model, from now on. */
function follow(model: NomadModel, node: ModelNode, options: { elsewhere: boolean }): Course {
  const observer = new Observer();
  const start = model.state.now().getTime();
  const look = (at: Date) => {
    const see = (subject: string, state: string) =>
      observer.see(subject, state, (at.getTime() - start) / 1_000);
    see("node", node.status);
    see("drain", node.lastDrain?.status ?? "none");
    for (const { nodeId, job, desiredStatus, clientStatus } of model.state.allocations.values()) {
      const state = `${desiredStatus}, ${clientStatus}`;
      if (nodeId === node.id) see(job.id, state);
      else if (options.elsewhere) see(`${job.id} elsewhere`, state);
    }
  };
  look(model.state.now());
  model.onChange(({ at }) => look(at));
  return observer.course;
}

function expectSameCourse(model: Course, real: Course, tolerance = TOLERANCE_SECONDS): void {
  expect([...model.keys()].sort()).toEqual([...real.keys()].sort());
  for (const [fact, at] of real) {
    for (const [later, laterAt] of real) {
      if (at < laterAt)
        expect
          .soft(model.get(fact), `${fact} before ${later}`)
          .toBeLessThanOrEqual(model.get(later) ?? 0);
    }
    expect
      .soft(Math.abs((model.get(fact) ?? 0) - at), `${fact} after ${at} s`)
      .toBeLessThan(tolerance);
  }
}

/** The recordings' cluster with its jobs, all of them on the first node. */
async function cluster(options: {
  settleSeconds: number;
  late: readonly ("slow" | "web" | "w")[];
}) {
  const clock = new VirtualClock();
  const model = new NomadModel(clock);
  const node = model.addNode({ name: "client-0" });
  const others = [model.addNode({ name: "client-1" }), model.addNode({ name: "client-2" })];
  for (const other of others) model.writes.setEligibility(other, false);
  const migrate = { minHealthySeconds: 1 };
  const services = {
    w: () => model.registerJob({ id: "w" }),
    slow: () =>
      model.registerJob({ id: "slow", stopTakesSeconds: 4, killTimeoutSeconds: 8, migrate }),
    web: () =>
      model.registerJob({
        id: "web",
        stopTakesSeconds: 1,
        killTimeoutSeconds: 8,
        count: 1,
        migrate,
      }),
  };
  for (const name of ["w", "slow", "web"] as const)
    if (!options.late.includes(name)) services[name]();
  await clock.advance(60);
  model.registerJob({ id: "agent", type: "system", stopTakesSeconds: 1 });
  for (const name of options.late) services[name]();
  await clock.advance(options.settleSeconds);
  for (const other of others) model.writes.setEligibility(other, true);
  return { clock, model, node };
}

const by = { markEligible: false, meta: null, accessorId: "" };

describe("drains take the course on the model that they took on a real Nomad", () => {
  test("a clean drain: the system task still stops when it is complete", async () => {
    const { clock, model, node } = await cluster({ settleSeconds: 1, late: ["slow", "web"] });
    model.writes.drain(node, { deadlineNanoseconds: 60e9, ignoreSystemJobs: false }, by);
    const seen = follow(model, node, { elsewhere: false });
    await clock.advance(40);
    const name = "drain until the node says complete and all is stopped";
    expectSameCourse(seen, recorded(timeline("drain-clean", name)));
  });

  test("a deadline: complete while a batch task runs its kill timeout", async () => {
    const { clock, model, node } = await cluster({ settleSeconds: 1, late: ["slow"] });
    // The other nodes take work by now, so the batch job is placed before they do again.
    const others = [...model.state.nodes.values()].filter((other) => other !== node);
    for (const other of others) model.writes.setEligibility(other, false);
    model.registerJob({
      id: "stubborn",
      type: "batch",
      stopTakesSeconds: 12,
      killTimeoutSeconds: 15,
    });
    await clock.advance(1);
    for (const other of others) model.writes.setEligibility(other, true);
    model.writes.drain(node, { deadlineNanoseconds: 3e9, ignoreSystemJobs: true }, by);
    const seen = follow(model, node, { elsewhere: false });
    await clock.advance(40);
    const name =
      "the drain is complete at its deadline while the batch task still runs its kill_timeout";
    expectSameCourse(seen, recorded(timeline("drain-deadline", name)));
  });

  test("a leader change while a task stops: the drain hangs until it is sent again", async () => {
    const file = "leader-changes-during-drain";
    const clock = new VirtualClock();
    const model = new NomadModel(clock);
    const node = model.addNode({ maxKillTimeoutSeconds: 60 });
    model.registerJob({ id: "slow", stopTakesSeconds: 15, killTimeoutSeconds: 60 });
    model.registerJob({ id: "agent", type: "system", stopTakesSeconds: 1 });
    await clock.advance(30);
    model.addNode();
    const drain = { deadlineNanoseconds: 600e9, ignoreSystemJobs: false };
    model.writes.drain(node, drain, by);
    const hanging = follow(model, node, { elsewhere: true });
    await clock.advance(5);
    model.changeLeader();
    await clock.advance(115);
    const name = "leadership moves 5 s after the drain began: all is stopped, the drain stays";
    for (const fact of [...hanging.keys()]) if (/^agent elsewhere/.test(fact)) hanging.delete(fact);
    expectSameCourse(hanging, recorded(timeline(file, name)));
    model.writes.drain(node, drain, by);
    const ending = follow(model, node, { elsewhere: true });
    await clock.advance(10);
    expectSameCourse(ending, recorded(timeline(file, "the same drain sent again: complete")));
  });

  test("a batch task that ends while another drain begins leaves its own one hanging", async () => {
    const clock = new VirtualClock();
    const model = new NomadModel(clock);
    const node = model.addNode();
    model.registerJob({ id: "report", type: "batch", runsSeconds: 20 });
    await clock.advance(1);
    const other = model.addNode();
    model.writes.setEligibility(node, false);
    model.registerJob({ id: "web" });
    await clock.advance(18.65);
    const drain = { deadlineNanoseconds: 60e9, ignoreSystemJobs: false };
    model.writes.drain(node, drain, by);
    model.writes.drain(other, drain, by);
    await clock.advance(50);
    expect(model.allocationsOn(node.id).map((each) => each.clientStatus)).toContain("complete");
    expect(node.drain).not.toBeNull();
    model.writes.drain(node, drain, by);
    await clock.advance(1);
    expect(node.drain).toBeNull();
  });

  test("a forced drain", async () => {
    const { clock, model, node } = await cluster({ settleSeconds: 20, late: [] });
    model.writes.drain(node, { deadlineNanoseconds: 60e9, ignoreSystemJobs: true }, by);
    await clock.advance(40);
    expect(node.lastDrain?.status).toBe("complete");
    model.writes.drain(node, { deadlineNanoseconds: -1, ignoreSystemJobs: false }, by);
    const seen = follow(model, node, { elsewhere: false });
    await clock.advance(10);
    expectSameCourse(seen, recorded(timeline("drain-deadline", "forced drain")));
  });

  test("a deadline of 600 is 600 ns: complete a second later", async () => {
    const { clock, model, node } = await cluster({ settleSeconds: 20, late: [] });
    const seen = follow(model, node, { elsewhere: false });
    model.writes.drain(node, { deadlineNanoseconds: 600, ignoreSystemJobs: false }, by);
    await clock.advance(2);
    expect(seen.get("drain: draining → complete")).toBe(1);
    expect(node.events.at(-1)).toMatchObject({
      message: "Node drain complete",
      details: { deadline_reached: "true" },
    });
  });

  test("a killed client: down within 13 to 30 s and everything on it lost", async () => {
    const { clock, model, node } = await cluster({ settleSeconds: 20, late: [] });
    const seen = follow(model, node, { elsewhere: false });
    const killedAt = clock.now();
    model.stopAgent(node.id);
    await clock.until(() => node.status === "down", 60);
    expect(clock.now().getTime()).toBeGreaterThanOrEqual(plusSeconds(killedAt, 13).getTime());
    expect(clock.now().getTime()).toBeLessThanOrEqual(plusSeconds(killedAt, 30).getTime());
    await clock.advance(1);
    const name = "client killed: until the node is down and its allocations are lost";
    const real = recorded(timeline("client-dies", name));
    const ends = (course: Course) =>
      [...course.keys()].map((key) => key.replace(/:.*→/, ":")).sort();
    expect(ends(seen)).toEqual(ends(real));
  });
});

describe("a client that misses its heartbeats behaves on the model as on a real Nomad", () => {
  const disconnect = { lostAfterSeconds: 120 };

  /** A client with jobs on it and another one that takes over, as in the recordings. */
  async function clients(jobs: readonly JobInput[], downAfterSeconds: number) {
    const clock = new VirtualClock();
    const downAfter = { least: downAfterSeconds, most: downAfterSeconds };
    const model = new NomadModel(clock, { downAfter });
    const node = model.addNode({ maxKillTimeoutSeconds: 60 });
    for (const job of jobs) model.registerJob(job);
    await clock.advance(30);
    model.addNode();
    await clock.advance(1);
    return { clock, model, node };
  }

  test("back after 80 s: its allocations were unknown and go on, one replacement stops", async () => {
    const { clock, model, node } = await clients(
      [
        { id: "replaced", disconnect, stopTakesSeconds: 1 },
        { id: "kept", disconnect: { ...disconnect, replace: false } },
        { id: "plain", stopTakesSeconds: 1 },
      ],
      12.2,
    );
    const seen = follow(model, node, { elsewhere: true });
    model.stopAgent(node.id);
    await clock.advance(80);
    model.startAgent(node.id);
    await clock.advance(30);
    expectSameCourse(
      seen,
      recorded(timeline("client-disconnected", "client silent for 80 s, then back")),
    );
  });

  test("gone for good: lost after its jobs' time, and down at the next heartbeat", async () => {
    const { clock, model, node } = await clients(
      [
        { id: "replaced", disconnect },
        { id: "kept", disconnect: { ...disconnect, replace: false } },
      ],
      11.2,
    );
    const seen = follow(model, node, { elsewhere: true });
    model.stopAgent(node.id);
    await clock.until(() => node.status === "down", 180);
    const name = "client-1 killed: disconnected, and down when lost_after has passed";
    expect([...seen.keys()]).toEqual(
      expect.arrayContaining([...recorded(timeline("client-disconnected", name)).keys()]),
    );
    const [lost = 0, down = 0] = [
      "kept: run, unknown → stop, lost",
      "node: disconnected → down",
    ].map((key) => seen.get(key));
    expect(lost).toBeCloseTo(11.2 + 120);
    expect(down - lost).toBeLessThan(21);
  });

  test("frozen while it drains: the drain is complete, and its tasks run on", async () => {
    const { clock, model, node } = await clients(
      [
        { id: "agent", type: "system", stopTakesSeconds: 1 },
        { id: "quick", stopTakesSeconds: 15, killTimeoutSeconds: 60 },
        { id: "slow", stopTakesSeconds: 55, killTimeoutSeconds: 60 },
        { id: "work", type: "batch", stopTakesSeconds: 10, killTimeoutSeconds: 10 },
      ],
      15.3,
    );
    model.writes.drain(node, { deadlineNanoseconds: 300e9, ignoreSystemJobs: false }, by);
    const seen = follow(model, node, { elsewhere: true });
    await clock.advance(5.25);
    model.stopAgent(node.id);
    await clock.advance(29.9);
    model.startAgent(node.id);
    await clock.advance(30);
    const name =
      "client silent for 30 s from 5 s after the drain began, until every task has ended";
    // The real clients took 2 s longer to start the replacements.
    expectSameCourse(seen, recorded(timeline("client-silent-during-drain", name)), 3);
  });
});
