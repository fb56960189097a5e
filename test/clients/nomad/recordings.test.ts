import { describe, expect, test } from "vitest";
import { createNomad } from "../../../core/clients/nomad/index.ts";
import type { Nomad } from "../../../core/cluster/ports/cluster.ts";
import { NomadNodeId } from "../../../core/contracts/ids.ts";
import { createSweepNomadClient } from "../../../lambdas/sweep/clients/cluster.ts";
import { VirtualClock } from "../../../local/clock.ts";
import { answerNomad } from "../../../local/nomad/http.ts";
import { NomadModel } from "../../../local/nomad/model.ts";
import {
  answerOf,
  type Exchange,
  exchange,
  exchanges,
  expectAlike,
  expectSameFields,
  replay,
} from "../../helpers/nomad-recordings.ts";

const ID = NomadNodeId.parse("79baf8c1-754c-e2b5-5963-0458f648b7cd");
const request = { deadlineNanoseconds: 1, ignoreSystemJobs: false, meta: {} };

function clientFor(entry: Exchange): Nomad {
  return createNomad({
    address: "recording:",
    token: async () => "a-token",
    transport: replay(entry),
    retry: { retries: 0 },
  });
}

describe("what a real Nomad answered", () => {
  test("a draining node", async () => {
    const node = await clientFor(exchange("drain-clean", "node while draining")).node(ID);
    expect(node).toEqual({
      id: ID,
      name: "client-1",
      hosts: ["127.0.0.1"],
      status: "ready",
      statusSince: new Date("2026-11-22T16:56:29Z"),
      eligible: false,
      drain: {
        deadlineNanoseconds: 60e9,
        forceAt: new Date("2026-11-22T16:57:29.788Z"),
        startedAt: new Date("2026-11-22T16:56:29.788Z"),
        ignoreSystemJobs: false,
      },
      lastDrain: {
        status: "draining",
        startedAt: new Date("2026-11-22T16:56:29Z"),
        meta: { workflow: "drain-1" },
      },
      instanceId: "i-00000000000abc001",
      datacenter: "dc1",
      nodePool: "default",
      version: "2.0.6-dev",
      drivers: {},
      hasDrainedItself: false,
      isAsRegistered: false,
      lastChange: "drain",
      eligibilitySince: new Date("2026-11-22T16:56:29.788Z"),
      createIndex: 9,
    });
  });

  test("a node that was drained, and a down one whose drain had no Meta", async () => {
    const drained = await clientFor(exchange("drain-clean", "node after the drain")).node(ID);
    expect(drained).toMatchObject({ drain: null, lastDrain: { status: "complete" } });
    const down = await clientFor(exchange("client-dies", "node a moment later")).node(ID);
    expect(down).toMatchObject({ status: "down", eligible: false, lastDrain: { meta: {} } });
  });

  test.each([
    ["reading", "read node", true],
    ["drain-clean", "node while draining", false],
  ])("whether a node's eligibility is what it registered with: %s, %s", async (file, name, is) => {
    const transport = replay(exchange(file, name));
    const options = { address: "recording:", token: async () => "a-token", transport };
    expect(await createSweepNomadClient(options).place(ID)).toMatchObject({ isAsRegistered: is });
  });

  test("allocations, with how long each may take to stop", async () => {
    const nomad = clientFor(exchange("drain-clean", "allocations before the drain"));
    const seen = (await nomad.allocations(ID)).map((a) => [
      a.name,
      a.jobType,
      a.desiredStatus,
      a.clientStatus,
      a.stopSeconds(),
    ]);
    expect(seen.sort()).toEqual([
      ["agent.g[0]", "system", "run", "running", 5],
      ["slow.g[0]", "service", "run", "running", 8],
      ["w.g[0]", "service", "run", "running", 5],
      ["web.g[0]", "service", "run", "running", 8],
    ]);
  });

  test("an introduction token", async () => {
    const recorded = exchange("client-introduction", "introduction token for any name");
    const { JWT } = recorded.response.body as { JWT: string };
    expect(await clientFor(recorded).introductionToken("", "default", 300)).toEqual({ jwt: JWT });
  });

  test.each<[string, string, (nomad: Nomad) => Promise<unknown>]>([
    ["reading", "read unknown node", (nomad) => nomad.node(ID)],
    ["mistakes", "drain an unknown node", (nomad) => nomad.drain(ID, request)],
    ["mistakes", "eligibility of an unknown node", (nomad) => nomad.setEligibility(ID, false)],
    ["mistakes", "purge an unknown node", (nomad) => nomad.purge(ID)],
    ["client-dies", "read the purged node", (nomad) => nomad.node(ID)],
  ])("%s, %s: not there", async (file, name, call) => {
    expect(await call(clientFor(exchange(file, name)))).toBeUndefined();
  });

  test.each<[string, string, string, (nomad: Nomad) => Promise<unknown>]>([
    ["reading", "no token", "denied", (nomad) => nomad.node(ID)],
    ["mistakes", "drain: no token", "denied", (nomad) => nomad.drain(ID, request)],
    ["reading", "read malformed node id", "invalid", (nomad) => nomad.node(ID)],
    ["reading", "filter: malformed", "invalid", (nomad) => nomad.allocations(ID)],
    ["mistakes", "drain: empty body", "invalid", (nomad) => nomad.drain(ID, request)],
    ["mistakes", "eligibility: bad value", "invalid", (nomad) => nomad.setEligibility(ID, true)],
    [
      "drain-clean",
      "eligible while draining",
      "invalid",
      (nomad) => nomad.setEligibility(ID, true),
    ],
  ])("%s, %s: %s", async (file, name, kind, call) => {
    const failure = expect(call(clientFor(exchange(file, name)))).rejects;
    await failure.toMatchObject({ name: "PortError", system: "nomad", kind });
  });
});

const FIRST = "0f61b85e-081b-e38f-701e-67071df50b48";
const SECOND = "db2077c3-6b16-a6d1-f256-b927c9fbc3f3";
const ZONE = "platform.aws.placement.availability-zone";

/** What the model answers where it has the recordings' two clients. */
function ask(model: NomadModel, { request }: Exchange) {
  const { method, path, query } = request;
  const words = Object.entries(query).map(([key, value]): [string, string] => [key, `${value}`]);
  const url = `${path}?${new URLSearchParams(words)}`;
  return answerNomad(model, { method, url, token: model.managementToken, body: "" });
}

/** Checks that the model answers as a real Nomad did in an exchange of that file. */
const sameAs = (file: string, model: NomadModel) => (name: string) => {
  const entry = exchange(file, name);
  expectSameFields(ask(model, entry), answerOf(entry));
};

function twoClients(): { clock: VirtualClock; model: NomadModel } {
  const clock = new VirtualClock();
  const model = new NomadModel(clock, { servers: 3 });
  model.addNode({ id: FIRST, attributes: { [ZONE]: "eu-central-1a" } });
  model.addNode({ id: SECOND, attributes: { [ZONE]: "eu-central-1b" } });
  return { clock, model };
}

describe("a pool", () => {
  const node = { status: "ready", eligible: true, draining: false, drained: false };

  test.each([
    ["filter by node pool", [FIRST, SECOND]],
    ["filter by another node pool", []],
    ["filter by node pool and zone", [SECOND]],
    ["filter by node pool and a zone of nobody", []],
  ])("%s", async (name, ids) => {
    const seen = await clientFor(exchange("pools", name)).pool("default");
    expect(seen).toMatchObject(ids.map((id) => ({ ...node, id })));
  });

  test.each(exchanges("pools").map((entry) => [entry.name, entry] as const))(
    "%s: the model answers so",
    (_, entry) => expectAlike(ask(twoClients().model, entry), answerOf(entry)),
  );
});

test("task drivers: one that is not detected is missing, and one whose daemon has died is unhealthy", async () => {
  const docker = async (name: string) => {
    const nodes = await clientFor(exchange("drivers", name)).pool("default");
    return Object.fromEntries(nodes.map((node) => [node.name, node.drivers.docker]));
  };
  expect(await docker("list nodes, Docker healthy on client-1")).toEqual({ "client-1": true });
  expect(await docker("list nodes, Docker unhealthy on client-1")).toEqual({ "client-1": false });
});

describe("the allocations of a service", () => {
  const job = { jobId: "any", namespace: "default" };
  const on = (nodeId: string, healthy?: boolean) => ({
    nodeId,
    group: "g",
    deploymentHealth: healthy,
  });

  test.each([
    ["allocations of a healthy service", [on(SECOND, true), on(FIRST, true)]],
    ["allocations of an unhealthy service", [on(SECOND, false), on(FIRST, false)]],
    ["allocations of a service whose health is not known yet", [on(SECOND), on(FIRST)]],
    ["allocations of a stopped service", []],
    ["allocations of no job", []],
  ])("%s", async (name, seen) => {
    expect(await clientFor(exchange("services", name)).copies(job)).toMatchObject(seen);
  });

  test("are what the model has: not known, then healthy or not, then stopped", async () => {
    const { clock, model } = twoClients();
    model.registerJob({ id: "web", count: 2 });
    model.registerJob({ id: "ill", count: 2, neverHealthy: true, healthyDeadlineSeconds: 12 });
    const expectSame = sameAs("services", model);
    await clock.advance(2);
    expectSame("allocations of a service whose health is not known yet");
    await clock.advance(12);
    expectSame("allocations of a healthy service");
    expectSame("allocations of an unhealthy service");
    expectSame("allocations of no job");
    model.stopJob("web");
    await clock.advance(10);
    expectSame("allocations of a stopped service");
  });
});

describe("the servers", () => {
  test.each([
    ["autopilot health, all healthy", [true, true, true]],
    ["autopilot with operator policy", [true]],
    // Autopilot says so with a 429.
    ["autopilot health, one of three died", [true, true, false]],
  ])("%s", async (name, healthy) => {
    const servers = await clientFor(exchange("servers", name)).servers();
    expect(servers.map((server) => server.healthy)).toEqual(healthy);
    expect(servers[0]).toMatchObject({ leader: true, voter: true, term: 2 });
  });

  test("without a leader can't be had", async () => {
    const asked = clientFor(exchange("servers", "one of three left: autopilot health")).servers();
    await expect(asked).rejects.toMatchObject({ system: "nomad", kind: "unavailable" });
  });

  test("answer in the model as they did: well, one dead, and one alone", async () => {
    const { clock, model } = twoClients();
    const expectSame = sameAs("servers", model);
    expectSame("autopilot health, all healthy");
    expectSame("leader");
    model.servers.kill("server-2.global");
    await clock.advance(38.5);
    expectSame("autopilot health, one of three died");
    await clock.advance(10);
    model.servers.kill("server-1.global");
    await clock.advance(10);
    for (const what of ["autopilot health", "leader"]) expectSame(`one of three left: ${what}`);
  });
});
