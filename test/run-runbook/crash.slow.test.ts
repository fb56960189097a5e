import { expect, it } from "vitest";
import {
  type AroundCall,
  aroundPortCalls,
  type Crashes,
  crashAtAnyCall,
} from "../helpers/crash.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

/** Drains a node on request while run-runbook dies after given port calls; the end must be the same. */
async function drainThrough(crashes: Crashes): Promise<void> {
  const scenario = await Runbooks.atWork(
    {
      runPorts: (ports) => aroundPortCalls(ports as never, crashes.around) as never,
      invoke: crashes.invoke,
    },
    { id: "web", count: 3, stopTakesSeconds: 3 },
  );
  const id = scenario.ask("Drain Nodes", { nodes: [scenario.first], for: "20m" });
  expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
  expect(scenario.running()).toEqual([]);
  expect(scenario.witness.drainsBegun.get(scenario.cluster.nodeId(scenario.first))).toBe(1);
  await scenario.clock.advance(1_500);
  expect(scenario.node()?.eligible).toBe(true);
}

it("run-runbook dies after any single call, and the run ends as if it had not", () =>
  crashAtAnyCall(drainThrough));

// A death after a call that only reads is like one after the change before it. Most calls are looks.
const CHANGES = /^(runs\.(put|write)|ticks|hints|news)\b/;

it("run-runbook dies after any single change, and the group is rolled all the same", () =>
  crashAtAnyCall(async (crashes: Crashes) => {
    const around: AroundCall = (carryOut, args, name = "") =>
      CHANGES.test(name) ? crashes.around(carryOut, args, name) : carryOut();
    const scenario = await Runbooks.atWork(
      {
        group: { image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
        config: WHOLE_CLUSTER,
        runPorts: (ports) => aroundPortCalls(ports as never, around) as never,
        invoke: crashes.invoke,
      },
      { id: "web", count: 3, stopTakesSeconds: 3 },
    );
    scenario.cluster.releaseImage(GROUP, {});
    // It stays, and shows whether a cordon was left behind.
    const kept = scenario.instances[2];
    scenario.cluster.aws.autoScaling.protectInstances(GROUP, [kept]);
    const id = scenario.ask("Roll Group", { group: GROUP, settle: "10s" });
    expect((await scenario.ended(id))?.why).toMatch(/^2 instances were replaced/);
    expect(scenario.instances.filter((each) => scenario.lifecycleState(each))).toEqual([kept]);
    expect(scenario.node(kept)?.eligible).toBe(true);
    expect(scenario.cluster.killed).toEqual([]);
  }));

it("run-runbook dies after any single change, and the group is emptied all the same", () =>
  crashAtAnyCall(async (crashes: Crashes) => {
    const around: AroundCall = (carryOut, args, name = "") =>
      CHANGES.test(name) ? crashes.around(carryOut, args, name) : carryOut();
    const scenario = await Runbooks.atWork(
      {
        group: { instances: 1 },
        config: { groups: [{ name: GROUP }, { name: "apps" }] },
        runPorts: (ports) => aroundPortCalls(ports as never, around) as never,
        invoke: crashes.invoke,
      },
      { id: "web", count: 2, stopTakesSeconds: 3 },
    );
    const { cluster } = scenario;
    cluster.aws.autoScaling.updateGroup(GROUP, { min: 0 });
    cluster.addGroup({ name: "apps", instances: 1, hooks: [] });
    expect((await scenario.runToEnd("Empty Group", { group: GROUP }))?.why).toMatch(
      /^1 instance terminated, and the group is empty/,
    );
    const { desiredCapacity, members } = cluster.aws.autoScaling.group(GROUP);
    expect([desiredCapacity, members.size, cluster.killed]).toEqual([0, 0, []]);
    expect(cluster.nomad.serving("web")).toHaveLength(2);
  }));
