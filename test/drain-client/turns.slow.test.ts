// Nomad moves a task group's replicas one at a time. Each is healthy after 130 s, so eight of them take longer than 15 minutes.
import { expect, it } from "vitest";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { AS_FOUND, attachedWorld, runToEnd } from "../helpers/attached.ts";
import { GROUP } from "../helpers/scenario.ts";
import { onPlaced } from "../helpers/untidy.ts";

const SMALL = { check: true, cpu: 20, memoryMb: 50 };
const WORKER = { ...SMALL, id: "worker", count: 9, warmUpSeconds: 40 };

async function withEightReplicas(policies = {}) {
  const config = { groups: [{ name: GROUP, ...AS_FOUND.policies, ...policies }] };
  const world = await attachedWorld(
    { instances: 2, group: { maxSize: 6 }, sweeps: false, config },
    { ...WORKER, migrate: { minHealthySeconds: 90, healthyDeadlineSeconds: 3_600 } },
  );
  await world.clock.advance(60);
  expect(world.running()).toHaveLength(8);
  const { nomad } = world.cluster;
  return {
    world,
    nomad,
    replace: (more = {}) => runToEnd(world, "Replace Nodes", { nodes: [world.first], ...more }),
    /** The job's replacement of this number never passes its check. */
    failReplacement(id: string, number: number) {
      const placed = [];
      const isNew = (each) => each.previous && placed.push(each) === number;
      onPlaced(
        { nomad, clock: world.clock },
        [id],
        (each) => isNew(each) && nomad.setFailing(each),
      );
      return () => placed[number - 1];
    },
  };
}

it("a drain goes on while every replacement becomes healthy", async () => {
  const { replace } = await withEightReplicas();
  expect(await replace()).toMatchObject({ outcome: "done", why: "1 of 1 nodes" });
});

it.each([1, 3, 8])("replacement %i gets the whole timeout, and no more", async (number) => {
  const { world, replace, failReplacement } = await withEightReplicas();
  const stuck = failReplacement("worker", number);
  const { outcome, why, at } = await replace();
  expect(outcome).not.toBe("done");
  expect(why).toContain("timed out waiting for worker");
  expect(secondsBetween(stuck().createdAt, new Date(at))).toBeGreaterThanOrEqual(899);
  expect(secondsBetween(stuck().createdAt, new Date(at))).toBeLessThan(980);
  expect(world.running()).toHaveLength(8 - number);
});

it("the progress of another job gives a stuck replacement no further time", async () => {
  const { world, nomad, replace, failReplacement } = await withEightReplicas();
  await world.startWork({ ...SMALL, id: "api", count: 3, healthyDeadlineSeconds: 3_600 });
  const stuck = failReplacement("api", 1);
  const { why, at } = await replace();
  expect(secondsBetween(stuck().createdAt, new Date(at))).toBeLessThan(980);
  expect(why).toMatch(/not become healthy: api(?!, worker)/);
  expect(nomad.serving("api")).toHaveLength(2);
});

it("a drain that outlasts Drover's patience is cancelled, and blames no replica", async () => {
  const { world, replace } = await withEightReplicas({
    events: { patienceSeconds: 600 },
    drain: { timeoutSeconds: 300 },
  });
  const { outcome, why } = await replace();
  expect(outcome).not.toBe("done");
  expect(why).toContain("timed out waiting for worker");
  expect((await world.record()).progress.harm ?? []).toEqual([]);
  expect(world.running()).toHaveLength(3);
});

it("a job whose downtime is accepted is stopped after one timeout", async () => {
  const { world, replace } = await withEightReplicas({ drain: { timeoutSeconds: 300 } });
  const node = world.node();
  await replace({ acceptDowntime: ["worker"] });
  expect(secondsBetween(node.lastDrain.startedAt, node.lastDrain.updatedAt)).toBeLessThan(330);
});
