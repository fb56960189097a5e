// Each fault strikes at each step of a handover.
import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { gateRow } from "../helpers/gate.ts";
import { HANDOVER_SECONDS, KeptCluster, PATCHING } from "../helpers/kept-cluster.ts";
import type { KeptDisk } from "../helpers/kept-volumes.ts";

const BOOT = { bootSeconds: 120 };
/** The model's time from a request to a running instance. */
const LAUNCH_SECONDS = 6;
const BACK_SECONDS = LAUNCH_SECONDS + BOOT.bootSeconds + 180;
const TOLD_SECONDS = 300;
/** For how long healing lets a failed volume recover. */
const TOLERANCE_SECONDS = 600;

/** Each returns the volume that the replacement mounts. */
const CAUSES: Record<string, (cluster: KeptCluster) => KeptDisk> = {
  "a patch"(cluster) {
    cluster.patch(BOOT);
    return cluster.firstDisk;
  },
  "a restore"(cluster) {
    const restored = cluster.restore();
    cluster.deploy(BOOT);
    cluster.roll();
    return restored;
  },
};

const stateOf = ({ group, first }: KeptCluster) => group.members.get(first)?.lifecycleState;

const STEPS: Record<string, (cluster: KeptCluster) => unknown> = {
  "the standby boots": ({ standby }) => standby,
  "the standby is ready": ({ world, first }) => world.record(first)?.progress.standby?.isReady,
  "the job stops": ({ host }) => !host,
  "the old instance is at its hook": (cluster) => stateOf(cluster) !== "InService",
  "the old instance shuts down": ({ world, first }) => world.aws.ec2.get(first).state !== "running",
  "the old instance has ended": ({ world, first }) =>
    world.aws.ec2.get(first).state === "terminated",
};

const STUCK = "the dead host stays in shutting-down";
const STUCK_SECONDS = 600;

const FAULTS: Record<string, (cluster: KeptCluster, disk: KeptDisk) => unknown> = {
  "the old host dies": (cluster) => cluster.kill(cluster.first),
  "the old host is cut off": (cluster) => cluster.cutOff(cluster.first),
  [STUCK](cluster) {
    cluster.world.aws.ec2.shutdownSeconds.set(cluster.first, 3 * 3_600);
    return cluster.kill(cluster.first);
  },
  "the old volume fails": ({ world, first, firstDisk }) =>
    world.aws.ec2.get(first).state === "running" && firstDisk.setFailed("/srv/volumes/data"),
  "the standby dies": (cluster) => cluster.kill(cluster.standby),
  "the mount fails": (_, disk) => Object.assign(disk, { isDamaged: true }),
  "Drover is paused": ({ world }) => world.turn("pause"),
  "Drover only observes": ({ world }) => world.turn("observe"),
};

describe.each(gateRow(Object.keys(CAUSES), "a restore"))("in %s", (cause) => {
  describe.each(gateRow(Object.keys(FAULTS), "the old host is cut off"))("%s", (fault) => {
    it.each(Object.keys(STEPS))("when %s", async (step) => {
      const cluster = await KeptCluster.started({
        pool: cause === "a patch" ? { patching: PATCHING } : {},
        job: { killTimeoutSeconds: 30, stopTakesSeconds: 20 },
      });
      const { world, gaps } = cluster;
      const disk = CAUSES[cause](cluster);
      await cluster.until(() => STEPS[step](cluster));
      await FAULTS[fault](cluster, disk);

      const isMounted = disk.holder !== undefined && disk.holder !== cluster.first;
      if (disk.isDamaged && !isMounted) {
        await cluster.until(() => cluster.mailed.includes("has no readable file system"), 600);
        expect(secondsBetween(gaps[0].at, world.clock.now())).toBeLessThanOrEqual(TOLD_SECONDS);
      } else if (fault === STUCK) {
        await world.clock.advance(BACK_SECONDS + STUCK_SECONDS);
        if (disk.holder === cluster.first) {
          expect([cluster.host, cluster.mailed.includes("volume-not-mounted")]).toEqual([
            undefined,
            true,
          ]);
          // The owner detaches the volume by force.
          disk.holder = undefined;
          await world.clock.advance(HANDOVER_SECONDS);
        }
        expect([undefined, cluster.first]).not.toContain(cluster.host);
      } else {
        // A host that is cut off still runs the job, but nobody finds it.
        if (fault.includes("old host"))
          await cluster.until(() => cluster.host && cluster.host !== cluster.first, BACK_SECONDS);
        const limit = BACK_SECONDS + (fault === "the old volume fails" ? TOLERANCE_SECONDS : 0);
        await world.clock.advance(BACK_SECONDS + limit);
        const journal = cluster.journal.slice(-90).join("\n");
        expect(cluster.host, journal).toBeDefined();
        expect(cluster.downSeconds, journal).toBeLessThanOrEqual(limit);
      }
      expect([cluster.hadTwoNodes, cluster.hadTwoWriters]).toEqual([false, false]);
      expect([...world.counted]).not.toContain(METRICS.imageRejected);
    });
  });
});
