import { expect, it, vi } from "vitest";
import { SWEEP_ITEM } from "../../core/contracts/stored/table.ts";
import { Faults } from "../../lambdas/sweep/faults.ts";
import { checkSharedNames } from "../../lambdas/sweep/shared-names.ts";
import { VirtualClock } from "../../local/clock.ts";
import { outsideGate } from "../helpers/gate.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

/** The model names a tagged service after its job. */
const SERVICE = { check: "consul", tags: ["traefik.enable=true"], cpu: 10, memoryMb: 10 } as const;

async function twoTeams(names = ["api"]) {
  const world = await WholeCluster.deployed(SHIPPED.init());
  for (const namespace of ["blog", "shop"]) {
    world.nomad.state.namespaces.add(namespace);
    for (const id of names) world.nomad.registerJob({ ...SERVICE, id, namespace });
  }
  return {
    world,
    pass: (minutes: number) => world.clock.advance(minutes * 60),
  };
}

it("a shared name sends one mail after 30 minutes and one at its end, and pages nobody", async () => {
  const { world, pass } = await twoTeams();
  await pass(29);
  expect(world.mails).toEqual([]);

  await pass(40);
  expect(world.mails).toMatchObject([{ text: expect.stringContaining("blog/api, shop/api") }]);
  expect([world.alarmStates("service-down"), world.alarmStates("new-service-outage")]).toEqual([
    [],
    [],
  ]);

  world.nomad.stopJob("api", "blog");
  await pass(4);
  expect(world.mails.slice(1)).toMatchObject([{ subject: "[shop] api: the fault is over" }]);
});

it("a reported name gets no all-clear while there is no current list of services", async () => {
  const reported = [{ finding: "service-name-shared", subject: "api" }];
  const faults = new Faults(reported);
  const send = vi.fn(async () => true);
  checkSharedNames(undefined, { before: {}, faults });
  expect(await faults.report(false, { clock: new VirtualClock() }, send)).toEqual(reported);
  expect(send).not.toHaveBeenCalled();
});

outsideGate(() => {
  it("a job that moves to another namespace and back sends no mail", async () => {
    const { world, pass } = await twoTeams();
    await pass(20);
    world.nomad.stopJob("api", "blog");
    await pass(5);
    world.nomad.registerJob({ ...SERVICE, id: "api", namespace: "blog" });
    await pass(20);
    expect(world.mails).toEqual([]);
  });

  it("many shared names share a mail, and leave the sweep capacity for other faults", async () => {
    const { world, pass } = await twoTeams(Array.from({ length: 25 }, (_, n) => `s${n}`));
    await pass(35);
    expect(world.mails).toHaveLength(1);
    expect(world.table.get(SWEEP_ITEM).faults).toHaveLength(20);
  });
});
