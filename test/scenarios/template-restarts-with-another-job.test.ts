// A template with the addresses of `api` restarts every replica of `shop` whenever one replica of `api` moves.
import { expect, it } from "vitest";
import { SERVICES_ITEM } from "../../core/contracts/stored/services.ts";
import { gateRow } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";
import { API, readingApi } from "../helpers/templates.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

async function withShop(changeMode: string) {
  const world = await observedCluster({ edit: withHealing });
  world.nomad.registerJob({ ...API, count: 3 });
  world.nomad.registerJob({ id: "shop", count: 3, check: true, templates: readingApi(changeMode) });
  await world.clock.advance(180);
  const print = async (...args: string[]) =>
    (await world.printed(...args)).stdout.replace(/\s+/g, " ");
  async function dryRun(): Promise<string> {
    const { id } = await world.run(
      "Drain Nodes",
      { nodes: [world.instances[0]], dryRun: true },
      20,
    );
    return print("runs", id);
  }
  return { ...world, print, dryRun };
}

it("the list of services and a dry run name the restart, and nobody is alerted", async () => {
  const { print, dryRun, clock, aws, alarms } = await withShop("restart");
  const mails = aws.mails.length;
  expect(await print("services", "--problems")).toMatch(
    /shop, group g: - a template restarts all its replicas at once whenever a replica of api moves: .*change_mode/,
  );
  expect(await dryRun()).toContain(
    "restart shop.g (all replicas at once, for a template with the addresses of api)",
  );
  await clock.advance(1_800);
  expect([alarms(), aws.mails.slice(mails)]).toEqual([[], []]);
  expect(await print("status")).not.toContain("shop");
});

it("a template that only sends a signal restarts nothing", async () => {
  const { print, dryRun } = await withShop("signal");
  expect(await print("services", "--problems")).not.toContain("shop");
  expect(await dryRun()).toContain("migrate api.g, shop.g");
});

it("without a list of services, a dry run says that it can't tell", async () => {
  const { table, dryRun } = await withShop("restart");
  table.put({ ...table.get(SERVICES_ITEM), list: undefined, version: 1_000 });
  expect(await dryRun()).toContain("can't tell which jobs the moves would restart");
});

it("a drain moves the replica all the same", async () => {
  const { run, instances, nomad, cluster } = await withShop("restart");
  await run("Drain Nodes", { nodes: [instances[0]] });
  const hosts = nomad.serving("api").map(({ nodeId }) => nodeId);
  expect(hosts).toHaveLength(3);
  expect(hosts).not.toContain(cluster.nodeId(instances[0]));
});

it.each(
  gateRow([
    ["stays if a service restarts with it", { templates: readingApi("restart") }, false],
    ["stays if a system job does", { type: "system", templates: readingApi("restart") }, false],
    ["moves if nothing does", { templates: readingApi("noop") }, true],
  ]),
)("when a pool with `restarts: never` shrinks, a replica %s", async (_, shop, moves) => {
  const { nomad, clock } = await WholeCluster.deployed(SHIPPED.init());
  nomad.registerJob({ id: "shop", check: true, ...shop });
  nomad.registerJob({ id: "peak", count: 3, distinctHosts: true });
  await clock.until(() => nomad.serving("peak").length === 3, 1_200);
  nomad.registerJob({ ...API, count: 3 });
  await clock.advance(60);
  const before = nomad.serving("api");
  nomad.stopJob("peak");
  await clock.advance(1_200);
  expect(before.some((each) => !nomad.serves(each))).toBe(moves);
});

it.each(
  gateRow([
    ["stay if they were deployed just before the pool grew", 0, "restart", 0],
    ["stay if they are ten minutes older", 600, "restart", 0],
    ["move if their template restarts nothing", 0, "signal", 1],
  ]),
)("in rebalancing, replicas that list each other %s", async (_, ageSeconds, changeMode, moves) => {
  const { nomad, clock } = await WholeCluster.deployed(SHIPPED.init());
  nomad.registerJob({ ...API, count: 3, templates: readingApi(changeMode) });
  await clock.advance(ageSeconds);
  nomad.registerJob({ id: "peak", count: 3, distinctHosts: true });
  await clock.advance(900);
  expect(nomad.state.ofJob("default/api")).toHaveLength(3 + moves);
});
