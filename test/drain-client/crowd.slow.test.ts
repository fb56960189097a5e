import { expect, it } from "vitest";
import { Scenario } from "../helpers/scenario.ts";

/** Ten of twelve instances are scaled in at once. @returns when all their nodes are ineligible. */
async function crowd(group = {}) {
  const reads: string[] = [];
  const onCall = (_system, request) =>
    /^GET \/v1\/node\/[^/]+$/.test(request) && reads.push(request);
  const scenario = await Scenario.atWork(
    { group: { instances: 12, ...group }, onCall },
    { id: "web", count: 12 },
  );
  const leaving = scenario.instances.slice(0, 10).map((id) => scenario.scaleIn(id));
  await scenario.until(() => leaving.every((id) => !scenario.node(id)?.eligible), 10);
  return { scenario, leaving, reads };
}

it("a crowd becomes ineligible before any node is read, and is then drained", async () => {
  const { scenario, leaving, reads } = await crowd();
  expect(reads).toEqual([]);
  for (const id of leaving) expect(await scenario.finished(id)).toBe("drained");
  expect(scenario.cluster.killed).toEqual([]);
});

it("a node at another address than its instance is not taken by its name alone", async () => {
  const { reads } = await crowd({ client: ({ id }) => ({ instanceId: id, address: "192.0.2.1" }) });
  expect(reads).toHaveLength(10);
});
