import { expect, it } from "vitest";
import { callsToTry } from "../helpers/crash.ts";
import { gateRow } from "../helpers/gate.ts";
import { HANDOVER_SECONDS, KeptCluster } from "../helpers/kept-cluster.ts";

/** SQS delivers the message of a dead invocation again after this time. */
const REDELIVERY_SECONDS = 90;

/** Each begins a story, and returns the volume on which the database has to end. */
const STORIES = {
  async "a replacement"(cluster: KeptCluster) {
    cluster.replace();
    return cluster.firstDisk;
  },
  async "a replacement that can't pull the image"(cluster: KeptCluster) {
    cluster.deploy({ failure: { kind: "tasks-fail", how: "pull" } });
    cluster.replace();
    return cluster.firstDisk;
  },
  async "a restore"(cluster: KeptCluster) {
    const restored = cluster.restore();
    cluster.roll();
    return restored;
  },
  async "a restore that is undone while its instance boots"(cluster: KeptCluster) {
    cluster.restore();
    cluster.roll();
    await cluster.until(() => cluster.standby);
    cluster.deploy({}, cluster.firstDisk);
    return cluster.firstDisk;
  },
  async "a change of zone, in which Auto Scaling ends the old instance"(cluster: KeptCluster) {
    const restored = cluster.restore("b");
    cluster.roll();
    await cluster.until(() => cluster.standby);
    cluster.world.aws.autoScaling.terminateInstance(cluster.first, false);
    return restored;
  },
};

/** @returns how many changes the functions have made outside their own table and queues. */
async function play(name: string, crashAt?: number): Promise<number> {
  const cluster = await KeptCluster.started({ neighbours: [{ id: "web", count: 2, check: true }] });
  const { crashes, nomad } = cluster.world;
  let changes = 0;
  crashes.diesAfter = (call) =>
    !/^(Put|Update|Delete|BatchWrite|SendMessage\w*)Command$/.test(call) && ++changes === crashAt;
  const disk = await STORIES[name](cluster);
  await cluster.ended();
  const where = `after a crash at change ${crashAt}:\n${cluster.journal.slice(-90).join("\n")}`;
  expect([cluster.disk === disk, cluster.hadTwoNodes, nomad.serving("web").length], where).toEqual([
    true,
    false,
    2,
  ]);
  expect(cluster.gaps, where).toHaveLength(name.includes("can't pull") ? 0 : 1);
  expect(cluster.downSeconds, where).toBeLessThanOrEqual(
    HANDOVER_SECONDS + crashes.deaths * REDELIVERY_SECONDS,
  );
  expect(crashes.deaths).toBe(crashAt ? 1 : 0);
  return changes;
}

it.each(gateRow(Object.keys(STORIES)))("a function dies after any change in %s", async (name) => {
  for (const change of callsToTry(await play(name))) await play(name, change);
});
