import { describe, expect, it } from "vitest";
import type { GroupInput, HookInput } from "../../local/aws/auto-scaling/group.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { VirtualClock } from "../../local/clock.ts";

// What is claimed here of hooks is documented by AWS: "Lifecycle hooks" in the Auto Scaling guide.

const GROUP = "nomad-clients";
const NODE = "i-0000000000000000a";
const YOUNGER = "i-0000000000000000b";
const HOOK: HookInput = { name: "drain", transition: "terminating", heartbeatTimeoutSeconds: 300 };

function start(group: Partial<GroupInput> = {}) {
  const clock = new VirtualClock();
  const { autoScaling } = new AwsModel({ clock });
  autoScaling.createGroup({ name: GROUP, hooks: [HOOK], instances: [{ id: NODE }], ...group });
  return {
    clock,
    autoScaling,
    state: () => autoScaling.findMember(NODE)?.lifecycleState,
    references: () =>
      autoScaling
        .waitings(NODE)
        .map(({ group: name, hook, token }) => ({ group: name, hook: hook.name, token })),
    seconds: () => (clock.now().getTime() - Date.UTC(2026, 0, 1)) / 1_000,
  };
}

const NO_ACTION = /No active Lifecycle Action found/;

describe("a terminate hook", () => {
  it("runs out at its heartbeat timeout, with the default result", async () => {
    const { autoScaling, clock, state, references } = start();
    autoScaling.terminateInstance(NODE, true);
    await clock.advance(300);
    expect(state()).toBe("Terminating:Wait");
    const [reference] = references();
    if (!reference) throw new Error("nothing waits");
    await clock.advance(1);
    expect(state()).toBe("Terminating:Proceed");
    expect(() => autoScaling.complete(reference, "CONTINUE")).toThrow(NO_ACTION);
    expect(() => autoScaling.heartbeat(reference)).toThrow(NO_ACTION);
  });

  it("is held by heartbeats up to 100 times its timeout, and no longer", async () => {
    const { autoScaling, clock, state, references, seconds } = start({
      hooks: [{ ...HOOK, heartbeatTimeoutSeconds: 30 }],
    });
    autoScaling.terminateInstance(NODE, true);
    await clock.advance(1);
    while (state() === "Terminating:Wait") {
      for (const reference of references()) autoScaling.heartbeat(reference);
      await clock.advance(20);
    }
    expect(seconds()).toBeGreaterThanOrEqual(3_000);
    expect(seconds()).toBeLessThan(3_030);
  });

  it("is capped at 48 hours however long its heartbeat", () => {
    const { autoScaling } = start({ hooks: [{ ...HOOK, heartbeatTimeoutSeconds: 7_200 }] });
    expect(autoScaling.group(GROUP).hooks.get("drain")).toMatchObject({
      globalTimeoutSeconds: 172_800,
      defaultResult: "ABANDON",
    });
    expect(() => autoScaling.putHook(GROUP, { ...HOOK, heartbeatTimeoutSeconds: 29 })).toThrow(
      /between 30 and 7200/,
    );
  });

  it("ends with all others on its transition when one is abandoned", async () => {
    const hooks = [HOOK, { ...HOOK, name: "logs" }];
    const { autoScaling, clock, state, references } = start({ hooks });
    autoScaling.terminateInstance(NODE, true);
    await clock.advance(1);
    const [first, second] = references();
    if (!first || !second) throw new Error("two hooks should wait");
    autoScaling.complete(first, "ABANDON");
    expect(state()).toBe("Terminating:Proceed");
    expect(() => autoScaling.complete(second, "CONTINUE")).toThrow(NO_ACTION);
  });
});

describe("a group", () => {
  it("scales in the oldest instance, and replaces an instance that is terminated without a decrement", async () => {
    const { autoScaling, clock, state } = start({ hooks: [] });
    await clock.advance(10);
    autoScaling.setDesiredCapacity(GROUP, 2);
    await clock.advance(10);
    const members = () => [...autoScaling.group(GROUP).members.keys()];
    expect(members()).toHaveLength(2);
    autoScaling.updateGroup(GROUP, { max: 1 });
    expect(state()).toBe("Terminating");
    await clock.advance(60);
    const [left] = members();
    expect(members()).toEqual([expect.not.stringMatching(NODE)]);
    autoScaling.terminateInstance(left ?? "", false);
    await clock.advance(60);
    expect(members()).toEqual([expect.not.stringMatching(left ?? "")]);
    expect(autoScaling.members().map((member) => member.lifecycleState)).toEqual(["InService"]);
  });

  it("does not go below its smallest size", () => {
    const { autoScaling, state } = start({ minSize: 1 });
    expect(() => autoScaling.terminateInstance(NODE, true)).toThrow(/min size/);
    expect(() => autoScaling.setDesiredCapacity(GROUP, 0)).toThrow(/below min value 1/);
    expect(() => autoScaling.terminateInstance(YOUNGER, true)).toThrow(/Instance Id not found/);
    expect(state()).toBe("InService");
  });
});

describe("AZRebalance", () => {
  /** The group is at its maximum, and its oldest instance is not in the fullest zone. */
  function uneven() {
    const instances = [{ zone: "a" }, { id: NODE, zone: "b" }, { id: YOUNGER, zone: "b" }];
    const hooks: HookInput[] = [{ ...HOOK, transition: "launching", defaultResult: "CONTINUE" }];
    const world = start({ zones: ["a", "b", "c"], instances, hooks, maxSize: 3 });
    const zones = () =>
      world.autoScaling
        .members()
        .map(({ zone }) => zone)
        .join("");
    return { ...world, zones };
  }

  it("terminates in the fullest zone, once a new instance serves in the emptiest", async () => {
    const { autoScaling, clock, state, zones } = uneven();
    await clock.advance(300);
    autoScaling.setDesiredCapacity(GROUP, 3);
    expect([zones(), state()]).toEqual(["abbc", "InService"]);
    await clock.advance(3_600);
    expect([zones(), state()]).toEqual(["abc", undefined]);
  });

  it.each([
    [
      "it is suspended",
      (model, isOn) => model[isOn ? "suspendProcesses" : "resumeProcesses"](GROUP, ["AZRebalance"]),
    ],
    [
      "the fullest zone is protected",
      (model, isOn) => model.protectInstances(GROUP, [NODE, YOUNGER], isOn),
    ],
    [
      "the emptiest zone has no capacity",
      (model, isOn) => model.setExhaustedZones(GROUP, isOn ? ["c"] : []),
    ],
  ])("waits while %s", async (_, hinder) => {
    const { autoScaling, clock, zones } = uneven();
    hinder(autoScaling, true);
    await clock.advance(3_600);
    expect(zones()).toBe("abb");
    hinder(autoScaling, false);
    await clock.advance(3_600);
    expect(zones()).toBe("abc");
  });
});
