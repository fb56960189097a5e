import { expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { playRoll, ROLL_INVARIANTS } from "./rolls.ts";

const STORY = { of: "clients", size: 1, scenes: [] };

outsideGate(() => {
  it("a growing pool breaks no invariant about rolls", async () => {
    const scenes = [{ at: 120, name: "a batch job needs a node" }];
    expect((await playRoll({ ...STORY, scenes })).broken).toEqual([]);
  });
});

it("notices a roll that claims to be done while its group is short", async () => {
  const { broken } = await playRoll(STORY, ({ world, group, old }) => {
    world.aws.autoScaling.setLacksCapacity(group.name);
    world.clock.in(30, () => world.aws.autoScaling.terminateInstance(old[0], false));
    world.clock.in(60, () =>
      world.runs.push({ run: "ROLL-1", outcome: "done", at: world.clock.now() }),
    );
  });
  expect(broken).toEqual([ROLL_INVARIANTS.complete]);
});

outsideGate(() => {
  it("notices a fallback that ends although Drover has missed a new node's fault", async () => {
    const scenes = [{ at: 120, name: "the latest new node's disk fills" }];
    const { broken } = await playRoll({ ...STORY, scenes }, ({ world }) => {
      world.nomad.setDiskUsed = () => {};
    });
    expect(broken).toEqual([ROLL_INVARIANTS.fallback]);
  });

  it.each([
    ["at its maximum", { isAtMaximum: true }],
    ["without a cordon", { cordon: "none" }],
  ])("a roomy pool %s breaks no invariant about rolls", async (_, pool) => {
    expect((await playRoll({ ...STORY, size: 2, isRoomy: true, ...pool })).broken).toEqual([]);
  });

  it("notices a node of a sibling group that stays cordoned", async () => {
    const { broken } = await playRoll({ ...STORY, hasSibling: true }, ({ world, siblings }) => {
      const { nomad } = world;
      nomad.state.updateNode(nomad.node(world.nodeId(siblings[0])), { eligible: false });
    });
    expect(broken).toContain(ROLL_INVARIANTS.sibling);
  });

  it("notices an old node that ends before a service has run on the new node", async () => {
    const { broken } = await playRoll({ ...STORY, size: 2 }, ({ world, old }) =>
      world.clock.in(90, () => world.aws.autoScaling.terminateInstance(old[0], false)),
    );
    expect(broken).toEqual([ROLL_INVARIANTS.evidence]);
  });

  it("notices a roll that blames its image for a task", async () => {
    const { broken } = await playRoll(STORY, ({ world }) =>
      world.setImage("default", { failure: { kind: "tasks-fail", how: "crash", jobs: ["wiki"] } }),
    );
    expect(broken).toEqual([ROLL_INVARIANTS.blame]);
  });

  it("notices a victim of Auto Scaling if the protection has no effect", async () => {
    const scenes = [
      { at: 0, name: "new machines lack Consul" },
      { at: 120, name: "the owner stops the roll" },
    ];
    const { broken } = await playRoll({ ...STORY, of: "servers", scenes }, ({ world }) => {
      world.aws.autoScaling.protectInstances = () => {};
    });
    expect(broken).toEqual([ROLL_INVARIANTS.victim]);
  });
});
