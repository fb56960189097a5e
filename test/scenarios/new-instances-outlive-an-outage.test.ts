// October 2025 in small: a service that Drover needs is away, and EC2 launches nothing for longer than that. The instances that were
// booting when it began are the last ones to be had. A plain group would keep them.
import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import {
  delayEventBridge,
  failApis,
  failHost,
  minutesUntil,
  type Recover,
  refuseLaunches,
  stallLambda,
} from "../helpers/aws-outages.ts";
import { requireCertificates } from "../helpers/certify.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { KeptCluster } from "../helpers/kept-cluster.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const OUTAGES: Record<string, (world: WholeCluster) => Recover> = {
  Lambda: stallLambda,
  DynamoDB: (world) => failApis(world, ["dynamodb"]),
  "Parameter Store": (world) => failApis(world, ["ssm"]),
  EventBridge: (world) => delayEventBridge(world, () => 86_400),
};

/** @param isIntroduced whether the outage begins before Drover has heard of the launches, or while the machines boot. */
async function scaleUpInto(service: string, minutes: number, isIntroduced: boolean) {
  const world = await WholeCluster.deployed(SHIPPED.production());
  const { nomad, clock, aws } = world;
  await requireCertificates(world);
  // Nomad fails a deployment after ten minutes without progress. Drover retries that of a scaling, but no new version.
  nomad.registerJob({ id: "web", count: 3, distinctHosts: true });
  await clock.advance(60);
  nomad.scaleJob(nomad.job("web"), 5);
  await clock.until(() => world.pool().members.size === 5, 300);
  const launched = [...world.pool().members.keys()].filter((id) => !world.serving().includes(id));
  const hasIntroduction = (id: string) => world.record(id)?.progress.join?.introduced;
  if (isIntroduced) await clock.until(() => launched.every(hasIntroduction), 120);

  const recover = OUTAGES[service](world);
  refuseLaunches(world);
  await clock.advance(60 * minutes);
  expect(nomad.serving("web")).toHaveLength(3);
  recover();
  await minutesUntil(world, () => nomad.serving("web").length === 5, 10);
  const terminated = launched.filter((id) => aws.ec2.find(id)?.state !== "running");
  return { replicas: nomad.serving("web").length, terminated: terminated.length };
}

it.each(
  gateRow([
    ["Lambda", 20, false],
    ["Lambda", 20, true],
    // Nomad's token expires while the machine waits for its certificate, and later the parameter does.
    ["Lambda", 45, true],
    ["Lambda", 115, true],
    ["DynamoDB", 20, true],
    ["Parameter Store", 20, false],
    ["EventBridge", 20, true],
  ]),
)("new instances join when %s is back after %d minutes (introduced: %s)", async (...outage) => {
  expect(await scaleUpInto(...outage)).toEqual({ replicas: 5, terminated: 0 });
});

outsideGate(() => {
  it("an instance that does not boot is still abandoned, when its own time is over", async () => {
    const world = await WholeCluster.deployed(SHIPPED.production());
    world.setImage("ingress", { failure: { kind: "never-boots" } });
    world.aws.autoScaling.updateGroup(world.pool("ingress").name, { max: 4, desired: 4 });
    await world.clock.advance(5 * 60);
    const recover = stallLambda(world);
    await world.clock.advance(20 * 60);
    recover();
    const minutes = await minutesUntil(
      world,
      () => world.metricValues(METRICS.joinAbandoned)[0],
      20,
    );
    expect(minutes).toBeCloseTo(15 - 5, -0.5);
  });

  // June 2023 had deliveries 801 s late. The launch's event is late, and then that of the certificate request.
  it("a late EventBridge costs the database's new host at most twice its delay", async () => {
    async function minutesDown(lateSeconds: number): Promise<number> {
      const world = await WholeCluster.deployed(SHIPPED.production());
      const { nomad, clock } = world;
      await requireCertificates(world);
      const placement = { nodePool: "database", hostVolume: "database" };
      nomad.registerJob({ id: "database", check: true, warmUpSeconds: 20, ...placement });
      await clock.advance(90);
      delayEventBridge(world, () => lateSeconds);
      await failHost(world, world.serving("database")[0]);
      return minutesUntil(world, () => nomad.serving("database").length > 0, 60);
    }
    // In time, Drover finds the dead host before Auto Scaling does. A plain group needs eight minutes.
    expect(await minutesDown(30)).toBeLessThanOrEqual(8 + 1);
    expect(await minutesDown(801)).toBeLessThanOrEqual(8 + (2 * 801) / 60);
  });

  describe("a kept pool's new instance, which its launch hook has let in after two hours", () => {
    async function outlast(kept: KeptCluster, meanwhile?: () => Promise<void>): Promise<string> {
      const { world, standby } = kept;
      const recover = stallLambda(world);
      refuseLaunches(world);
      await meanwhile?.();
      await world.clock.advance(2.1 * 3_600);
      expect(kept.group.members.get(standby).lifecycleState).toBe("InService");
      recover();
      return standby;
    }

    const isStandingBy = ({ world, standby }: KeptCluster) =>
      standby && world.record(standby)?.progress.join?.standby;

    it.each([
      ["that Drover did not know yet", ({ standby }: KeptCluster) => standby],
      ["that stood by", isStandingBy],
    ])("takes over from a host that has died, as one %s", async (_, isReached) => {
      const kept = await KeptCluster.started();
      kept.replace();
      await kept.until(() => isReached(kept));
      const standby = await outlast(kept, () => failHost(kept.world, kept.first));
      await kept.until(() => kept.host === standby, 600);
      await kept.until(() => !kept.unrest);
      expect([kept.host, kept.hadTwoNodes]).toEqual([standby, false]);
    });

    async function afterHostDied() {
      const kept = await KeptCluster.started();
      kept.replace();
      await kept.until(() => isStandingBy(kept));
      return { kept, standby: await outlast(kept, () => failHost(kept.world, kept.first)) };
    }

    it("notifies the owner of why the volume can't be mounted", async () => {
      const { kept } = await afterHostDied();
      kept.firstDisk.isDamaged = true;
      await kept.world.clock.advance(600);
      expect(kept.mailed).toContain("has no readable file system");
    });

    it("is replaced if it dies before it has joined", async () => {
      const { kept, standby } = await afterHostDied();
      kept.world.aws.autoScaling.setLacksCapacity(kept.group.name, false);
      await kept.kill(standby);
      await kept.until(() => kept.host && kept.host !== kept.first, 600);
      expect(kept.group.members.get(standby)?.lifecycleState).not.toBe("InService");
      expect(kept.hadTwoNodes).toBe(false);
    });

    it("gets no new token once it has failed to join, since its replacement does not wait for that instance", async () => {
      const { kept, standby } = await afterHostDied();
      const { world } = kept;
      kept.firstDisk.isDamaged = true;
      kept.group.members.get(standby).protectedFromScaleIn = true;
      await kept.until(() => world.record(standby).progress.join.verdict, 1_800);
      const before = world.history(standby).length;
      await world.clock.advance(50 * 60);
      expect(world.history(standby).slice(before).join("\n")).not.toContain("renewed");
    });

    it("does not wait for a second new instance that waits for it", async () => {
      const kept = await KeptCluster.started();
      const { world, group } = kept;
      const recover = stallLambda(world);
      world.aws.autoScaling.updateGroup(group.name, { desired: 2 });
      await world.clock.advance(60);
      await failHost(world, kept.first);
      world.aws.ec2.terminate(kept.first);
      await world.clock.advance(4.5 * 3_600);
      const states = [...group.members.values()].map((each) => each.lifecycleState);
      expect(states).toEqual(["InService", "InService"]);
      recover();
      await kept.until(() => kept.host && kept.host !== kept.first, 600);
      expect(kept.hadTwoNodes).toBe(false);
    });

    it("waits for a predecessor that still serves, and then takes over", async () => {
      const kept = await KeptCluster.started();
      kept.replace();
      await kept.until(() => isStandingBy(kept));
      const standby = await outlast(kept);
      expect(kept.downSeconds).toBe(0);
      await kept.ended();
      expect([kept.host, kept.hadTwoNodes], kept.journal.join("\n")).toEqual([standby, false]);
    });
  });
});
