// No caution protects a database that is already down.
import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { KEPT_VOLUME_FAILURE } from "../../core/contracts/stored/local-data.ts";
import { failHost, minutesUntil, refuseLaunches } from "../helpers/aws-outages.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { KeptCluster } from "../helpers/kept-cluster.ts";

it("a host with a full root disk is replaced within 20 minutes if its database fails its check", async () => {
  const cluster = await KeptCluster.started();
  const { world, first } = cluster;
  world.nomad.setDiskUsed(world.nodeId(first), 100);
  world.nomad.setFault(world.nodeId(first), { how: "check", hitsRunning: true, jobs: ["db"] });
  const isBack = () => cluster.host && cluster.host !== first;
  // Ten of these minutes are healing's tolerance.
  expect(await minutesUntil(world, isBack, 60)).toBeLessThanOrEqual(20);
});

describe("a dead host that stays in shutting-down", () => {
  async function stuck(minutes: number, pool = {}) {
    const cluster = await KeptCluster.started({ pool });
    const { world, first } = cluster;
    world.aws.ec2.shutdownSeconds.set(first, minutes * 60);
    await failHost(world, first);
    await cluster.until(
      () => world.aws.ec2.get(first).state === "shutting-down" && cluster.standby,
    );
    return cluster;
  }

  it("costs no replacement while it holds the volume, and its owner is notified once", async () => {
    const cluster = await stuck(40);
    const { world, first, standby } = cluster;
    refuseLaunches(world);
    await cluster.until(() => world.aws.ec2.get(first).state === "terminated");
    await cluster.until(() => cluster.host === standby, 20);
    expect(world.mails.filter(({ text }) => text.includes("jobs are down, since"))).toHaveLength(1);
    expect(world.alarmStates("volume-not-mounted")).toEqual(["ALARM"]);
  });

  outsideGate(() => {
    it.each([
      [10, {}],
      [21, { drain: { maxKillTimeoutSeconds: 1_200, timeoutSeconds: 2_400 } }],
    ])(
      "is taken over after %i minutes if its volume was detached by force",
      async (minutes, pool) => {
        const cluster = await stuck(180, pool);
        cluster.firstDisk.holder = undefined;
        expect(Math.floor(await minutesUntil(cluster.world, () => cluster.host, 30))).toBe(minutes);
      },
    );

    it("does not block a restore in its zone, whose outcome says that there is no proof", async () => {
      const cluster = await stuck(180);
      await cluster.world.clock.advance(900);
      const restored = cluster.restore();
      cluster.roll();
      await cluster.until(() => cluster.host, 900);
      await cluster.until(() => cluster.world.runs.length > 0, 600);
      expect(cluster.disk).toBe(restored);
      expect(cluster.world.runs[0].why).toContain(`without proof that ${cluster.first}`);
    });
  });
});

// No other pool mounts a kept volume, so only the database's own pool can find that an image breaks the mount.
it.each(
  gateRow([
    "can't be mounted",
    "can't be attached",
    "can't be described",
    "has not appeared as a device",
  ]),
)("an image whose volume %s stops the database only once", async (error) => {
  // Two windows on one day stand for two days.
  const windows = [
    { days: ["thu"], from: "00:20", to: "01:20" },
    { days: ["thu"], from: "01:30", to: "02:30" },
  ];
  const cluster = await KeptCluster.started({ pool: { patching: { maxAgeDays: 7, windows } } });
  const { aws, clock, counted } = cluster.world;
  const working = cluster.group.launchTemplate.imageOf();
  aws.ec2.images.set(working, { createdAt: new Date(+clock.now() - 20 * 86_400_000) });
  cluster.patch({
    mount: (id) =>
      aws.ec2.get(id).imageId === working
        ? cluster.firstDisk.mount(id)
        : `${KEPT_VOLUME_FAILURE}vol-1 for /srv/data ${error}`,
  });
  await clock.advance(125 * 60);
  expect(cluster.gaps).toHaveLength(1);
  expect(cluster.downSeconds).toBeLessThanOrEqual(20 * 60);
  expect([...counted]).toContain(METRICS.imageRejected);
  expect([...counted]).not.toContain(METRICS.joinBreakerOpen);
});
