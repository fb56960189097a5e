import { expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { ask } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";
import { FROM_INIT } from "./convergence.ts";
import { deploymentDuringMove, systemUpdate } from "./deployments.ts";
import { play } from "./simulate.ts";

const setting = {
  ...FROM_INIT,
  seed: 1,
  instances: 5,
  jobs: [{ id: "web", count: 5, memoryMb: 14_000, check: true, shutdownDelaySeconds: 40 }],
  capacity: { minSize: 5, maxSize: 6 },
};

async function broken(...happenings) {
  const scenes = happenings.map((happening) => ({ at: 0, happening }));
  const { breaches } = await play({ setting, scenes }, 1_800);
  return breaches.map(({ invariant }) => invariant);
}

function roll(world) {
  world.group.launchTemplate.latest += 1;
  ask(world, "Roll Group", { group: GROUP, settle: "10s" });
}

it("a cordon that is lifted during a failed update breaks an invariant", async () => {
  const cordon = (world) => {
    const { nomad } = world.cluster;
    const node = [...nomad.state.nodes.values()].at(-1);
    world.later(60, () => nomad.writes.setEligibility(node, false));
    world.later(900, () => nomad.writes.setEligibility(node, true));
  };
  expect(await broken(systemUpdate(true, 1_200), cordon)).toContain(
    "no lifted cordon advances a failed update of a system job",
  );
});

outsideGate(() => {
  it("a roll's cordon keeps an updated system job away only if the roll can't see it", async () => {
    const blind = (world) => {
      world.nomadOfRuns = async (logIn) => ({ ...(await logIn()), systemJobs: async () => [] });
    };
    expect(await broken(systemUpdate(false, 0), roll)).toEqual([]);
    expect(await broken(blind, systemUpdate(false, 0), roll)).toContain(
      "no cordon keeps a healthy system job from its nodes",
    );
  });

  it("a deployment during a move finds a healthy replica only if the lowest index moves", async () => {
    const stopOther = ({ cluster: { nomad } }) => {
      const stop = nomad.stopAllocation.bind(nomad);
      nomad.stopAllocation = ({ id }) => stop(nomad.serving("pair").find((each) => each.id !== id));
    };
    expect(await broken(deploymentDuringMove(5))).toEqual([]);
    expect(await broken(stopOther, deploymentDuringMove(5))).toContain(
      "a deployment during a move finds a healthy replica",
    );
  });
});
