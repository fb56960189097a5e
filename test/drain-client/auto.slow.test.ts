import { expect, it } from "vitest";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { Services } from "../helpers/services.ts";

const disruption = { singleReplica: "auto" };
const TWO = { group: { instances: 2 }, policies: { disruption } };
const GROWING = { disruption, capacity: {} };
const SHOP = { id: "shop", canaries: 1 };
const PORT = { staticPort: 8080 };
const NO_SCALING = { ...DROVER_NOMAD_TOKEN, namespaces: { "*": ["read-job"] } };

const planned = (world) => world.moves(world.askFor("Drain", { dryRun: true }));

it.each([
  ["only one other node has its port", PORT, {}],
  ["the pool is at its maximum", PORT, { group: { instances: 2, maxSize: 2 }, policies: GROWING }],
  ["an autoscaler owns its count", { maxCount: 5, scalingPolicy: { cooldown: "1m" } }, {}],
  ["its second replica would get the live tags", { check: true, canaryTags: ["held-back"] }, {}],
  ["the token may not scale", {}, { nomadToken: NO_SCALING }],
])("a job that can't surge is restarted, as planned: %s", async (_, job, options) => {
  const world = await Services.atWork({ ...TWO, ...options }, { ...SHOP, ...job });
  expect(await planned(world)).toMatchObject([{ job: "shop", how: "restart" }]);
  expect(await world.ended(world.askFor("Drain"))).toMatchObject({
    outcome: "done",
    why: expect.stringContaining("restarted: shop"),
  });
  expect([world.hostsOf("shop"), world.nomad.job("shop").version]).toEqual([
    [world.instances[1]],
    0,
  ]);
});

it.each([
  ["the pool can grow", GROWING],
  ["the policy asks for a surge", { disruption: { singleReplica: "surge" } }],
])("a surge waits for its capacity if %s", async (_, policies) => {
  const world = await Services.atWork({ ...TWO, policies }, { ...SHOP, ...PORT });
  expect(await planned(world)).toMatchObject([
    { blocker: "no-capacity", cause: expect.stringContaining("(surge) needs capacity too") },
  ]);
});

it.each([
  ["=", "FIRST", "pinned"],
  ["regexp", "FIRST", "pinned"],
  ["regexp", "^FIRST$", "pinned"],
  ["regexp", "^(FIRST|gone)$", "no-capacity"],
])("a job whose node's name has to be %s %s is not stopped", async (operator, pattern, blocker) => {
  const world = await Services.atWork(TWO, { id: "web", count: 2 });
  const value = pattern.replace("FIRST", world.first);
  await world.startWork({
    id: "wiki",
    constraints: [{ attribute: "node.unique.name", operator, value }],
  });
  expect(await planned(world)).toContainEqual(expect.objectContaining({ job: "wiki", blocker }));
  const fewest = world.watch("wiki");
  world.askFor("Drain");
  await world.clock.advance(60);
  expect(fewest()).toBe(1);
});
