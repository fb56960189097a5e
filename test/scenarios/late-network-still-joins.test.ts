// October 2025: new instances got their network late. The breaker lets them into service. When their network comes, they
// should join as they do in a plain group, since EC2 may launch no others.
import { expect, it } from "vitest";
import { refuseLaunches, stallLambda } from "../helpers/aws-outages.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { KeptCluster } from "../helpers/kept-cluster.ts";
import { Launches } from "../helpers/launches.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const NO_NETWORK = "no route to host";

it.each(gateRow([20, 35, 70], 70))(
  "instances join whose network comes after %d minutes",
  async (minutes) => {
    const world = await WholeCluster.deployed(SHIPPED.production());
    const { aws, clock, nomad } = world;
    const { name, members } = world.pool("ingress");
    let hasNetwork = false;
    world.setImage("ingress", { install: () => (hasNetwork ? undefined : NO_NETWORK) });
    aws.autoScaling.updateGroup(name, { max: 9, desired: 9 });
    await clock.advance(60);
    aws.autoScaling.setLacksCapacity(name);

    await clock.advance(60 * (minutes - 1));
    hasNetwork = true;
    await clock.advance(15 * 60);
    const inService = [...members.values()].filter((each) => each.lifecycleState === "InService");
    const nodes = [...nomad.state.nodes.values()].filter(({ eligible }) => eligible);
    const useless = inService.filter(
      ({ instanceId }) => !nodes.some((node) => node.name === instanceId),
    );
    expect({ hasGrown: inService.length > 3, useless }).toEqual({ hasGrown: true, useless: [] });
  },
);

outsideGate(() => {
  it("an introduction with a Vault secret id is not renewed", async () => {
    const scenario = new Launches({
      image: { install: () => NO_NETWORK },
      join: { breaker: { abandons: 1 } },
      policies: { heal: { replace: false } },
    });
    scenario.launch(2);
    await scenario.clock.advance(3_600);
    const ids = scenario.cluster.aws.ec2.list().map(({ id }) => id);
    const lines = (await Promise.all(ids.map((id) => scenario.history(id)))).flat().join("\n");
    expect(lines).toContain("becomes eligible once it passes");
    expect(lines).not.toContain("renewed");
  });

  it("a standby takes over although its introduction has expired unread", async () => {
    const kept = await KeptCluster.started();
    const { world } = kept;
    let hasNetwork = false;
    kept.deploy({ install: () => (hasNetwork ? undefined : NO_NETWORK) });
    kept.replace();
    await kept.until(() => kept.standby && world.record(kept.standby)?.progress.join?.standby);
    const { standby } = kept;
    const recover = stallLambda(world);
    refuseLaunches(world);
    await world.clock.advance(90 * 60);
    hasNetwork = true;
    recover();
    await kept.ended();
    expect(kept.host, kept.journal.join("\n")).toBe(standby);
  });
});
