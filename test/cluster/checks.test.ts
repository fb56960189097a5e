import { describe, expect, it } from "vitest";
import {
  checkedOn,
  readCurrentChecks,
  sampleCurrentChecks,
} from "../../core/health/node-checks.ts";
import { RealLimits } from "../helpers/real-limits.ts";

/** A cluster with a replica of `web` and of `api` on each node, and the ports of the sweep. */
async function cluster(nodes: number, check: true | "consul" = true) {
  const world = new RealLimits({ nodes });
  const { nomad } = world.cluster;
  for (const id of ["web", "api"])
    nomad.registerJob({ id, count: nodes, check, distinctHosts: true });
  nomad.registerJob({ id: "unchecked" });
  await world.clock.advance(60);
  const { ports: own } = await world.ports.sweeper({ metrics: undefined, logger: undefined });
  const asked: string[] = [];
  const checkResult = (job, id) => asked.push(id) && own.nomad.checkResult(job, id);
  const ports = { ...own, nomad: { ...own.nomad, checkResult } };
  const { byNode } = await ports.nomad.serviceAllocations();
  const replicas = [...byNode].flatMap(([id, all]) => checkedOn(id, all));
  return { clock: world.clock, nomad, ports, replicas, asked, nodeIds: [...byNode.keys()] };
}

const that = (kind, all) => all.filter(({ checks }) => checks.kind === kind);

describe.each([true, "consul"] as const)("the current checks of services (check: %s)", (check) => {
  it("fail on one node although Nomad has called its replicas healthy, and pass again", async () => {
    const { nomad, ports, replicas, nodeIds } = await cluster(3, check);
    nomad.setFault(nodeIds[1], { how: "check", hitsRunning: true });
    const read = await readCurrentChecks(ports, replicas);
    expect(that("failing", read)).toMatchObject(
      Array(2).fill({ nodeId: nodeIds[1], isUnhealthy: false }),
    );
    expect(that("passing", read)).toHaveLength(4);
    nomad.setFault(nodeIds[1], undefined);
    expect(that("passing", await readCurrentChecks(ports, replicas))).toHaveLength(6);
  });

  it("fail for one job on all nodes", async () => {
    const { nomad, ports, replicas } = await cluster(3, check);
    nomad.setJobFault("web", { how: "check", hitsRunning: true });
    const kindsOf = async (jobId) => {
      const ofJob = replicas.filter((each) => each.jobId === jobId);
      return (await readCurrentChecks(ports, ofJob)).map(({ checks }) => checks.kind);
    };
    expect(await kindsOf("web")).toEqual(Array(3).fill("failing"));
    expect(await kindsOf("api")).toEqual(Array(3).fill("passing"));
    expect(await kindsOf("unchecked")).toEqual([]);
  });
});

it("the checks of a client that does not answer are unknown, and hide no others", async () => {
  const { nomad, ports, replicas, nodeIds } = await cluster(3);
  nomad.stopAgent(nodeIds[0]);
  const read = await readCurrentChecks(ports, replicas);
  expect(that("unknown", read)).toMatchObject(
    Array(2).fill({ nodeId: nodeIds[0], checks: { why: expect.stringMatching(/No path/) } }),
  );
  expect(that("passing", read)).toHaveLength(4);
});

it("without Consul, the checks that it runs are unknown", async () => {
  const { ports, replicas } = await cluster(2, "consul");
  const read = await readCurrentChecks({ ...ports, consul: undefined }, replicas);
  expect(that("unknown", read)).toHaveLength(4);
});

it("samples reach each of 200 nodes within 20 minutes, with ten requests a minute", async () => {
  const { clock, ports, replicas, asked } = await cluster(200);
  const passing = [];
  for (let minute = 0; minute < 40; minute++) {
    const now = new Date(clock.now().getTime() + minute * 60_000);
    const read = await sampleCurrentChecks({ ...ports, clock: { now: () => now } }, replicas);
    passing.push(...that("passing", read));
  }
  expect(asked).toHaveLength(400);
  expect(new Set(passing.slice(0, 200).map(({ nodeId }) => nodeId)).size).toBe(200);
  expect(new Set(asked).size, "replicas in two rounds").toBe(400);
});

it("a failing sample has its node read first, and the requests stay bounded", async () => {
  const { nomad, ports, replicas, asked } = await cluster(100);
  const [sampled] = that("passing", await sampleCurrentChecks(ports, replicas));
  nomad.setFault(sampled.nodeId, { how: "check", hitsRunning: true });
  asked.length = 0;
  const read = await sampleCurrentChecks(ports, replicas);
  expect(that("failing", read)).toMatchObject(Array(2).fill({ nodeId: sampled.nodeId }));
  expect(asked).toHaveLength(60);
  expect(that("unknown", read)).toHaveLength(140);
});

it("a slow Nomad leaves checks unknown, and does not hold the caller up", async () => {
  const { clock, ports, replicas } = await cluster(30);
  let seconds = 0;
  const slow = { now: () => new Date(clock.now().getTime() + seconds * 1_000) };
  const checkResult = (job, id) => {
    seconds += 0.5;
    return ports.nomad.checkResult(job, id);
  };
  const read = await readCurrentChecks({ nomad: { checkResult }, clock: slow }, replicas);
  expect(that("passing", read).length).toBeGreaterThan(0);
  expect(that("unknown", read).length).toBeGreaterThanOrEqual(48);
});
