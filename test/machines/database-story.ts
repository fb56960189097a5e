import { execFileSync } from "node:child_process";
import { readFileSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeAll, expect, test } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { REPOSITORY } from "../e2e/machinery/processes.ts";
import { resources } from "./aws/assembly.ts";
import { imageOf, restoredId, SNAPSHOT } from "./aws/volumes.ts";
import { cutPower, runOn } from "./hosts/hosts.ts";
import { FOLDER, HUB, MACHINE_LOGS } from "./settings.ts";
import {
  addressOf,
  allocationOf,
  api,
  autoScaling,
  awaitCluster,
  inService,
  members,
  nodeOf,
  on,
  run,
  until,
  untilPrinted,
} from "./story/cluster.ts";
import { databaseDrill } from "./story/drills.ts";
import { awaitHistory } from "./story/replacements.ts";
import { awaitShop, openShop, stepUnderOrders } from "./story/shop.ts";
import { deploy, roll } from "./story/upgrade.ts";

// The shop's PostgreSQL, unedited, on a kept volume. The rest of the shop runs on another client.
beforeAll(awaitCluster);

const ORDERS = "/srv/volumes/orders";
/** The instances that the pool has had in service. */
const nodes: string[] = [];
let cluster: string;

/** PostgreSQL writes this file when it creates its data directory, and never again. */
const identityOn = (id: string) => on(id, `stat -c '%i %y' ${ORDERS}/postgres/PG_VERSION`);

/** Runs the block of commands on the manual's page that has a text. */
function fromManual(text: string, variables: Record<string, string> = {}) {
  const page = readFileSync(join(REPOSITORY, "docs/tasks/database.md"), "utf8");
  const blocks = [...page.matchAll(/```sh\n(.*?)```/gs)].map(([, commands]) => commands);
  const commands = blocks.find((each) => each.includes(text));
  const settings = Object.entries(variables).map(([name, value]) => `${name}=${value}`);
  const script = `cd "${FOLDER}"; ln -sfn "${REPOSITORY}/examples" examples\n${commands}`;
  return run("env", ...settings, "bash", "-ec", script);
}

/** Waits until the database runs on a new instance, with the same data directory. */
async function awaitReturn() {
  const id = await until(async () => {
    const [found] = await inService("database");
    expect([undefined, ...nodes]).not.toContain(found);
    return found;
  }, 600);
  nodes.push(id);
  await until(async () => expect(await allocationOf("database")).toMatchObject({ NodeName: id }));
  expect(await identityOn(id)).toBe(cluster);
  expect(await on(id, `stat -c %a ${ORDERS}`)).toBe("700");
  const everywhere = (await api("nomad", "job/database/allocations")).map((it) => it.NodeName);
  expect(nodes).toEqual(expect.arrayContaining(everywhere));
}

/** The volume `orders`: its device on the host, and its file and loop device outside. */
async function volumeOn(id: string) {
  const device = await on(id, `findmnt -no SOURCE ${ORDERS}`);
  const image = imageOf(device.split("_").at(-1));
  const [loop] = execFileSync("losetup", ["--associated", image], { encoding: "utf8" }).split(":");
  return { device, image, loop };
}

/** XFS stops without writing what it has in memory. An ended host alone would unmount it cleanly. */
async function losePower(id: string) {
  await on(id, `xfs_io -x -c shutdown ${ORDERS}`);
  await cutPower(id);
}

test("drover drill database refuses a volume with a file, and passes on empty ones", databaseDrill);

test("the shop opens, and Drover knows that its database's data is kept", async () => {
  await until(async () => expect(await inService("database")).toHaveLength(1));
  nodes.push(...(await inService("database")));
  expect(await on(nodes[0], `stat -c %a ${ORDERS} /srv/notes`)).toBe("1777\n1777");
  expect(await on(nodes[0], "systemctl show --value -p RequiresMountsFor nomad")).toContain(ORDERS);
  await openShop();
  await on(nodes[0], `chmod 700 ${ORDERS}; sync`);
  cluster = await identityOn(nodes[0]);
  await until(async () => expect(await fromManual("drover services")).toContain("await-node"));
});

test("a job with a volume on two nodes is warned of, and the manual copies its data to a kept volume", async () => {
  const [JOB, NODE] = ["host-example", ...(await inService())];
  const volume = readFileSync(join(REPOSITORY, "examples/storage/host.volume.hcl"), "utf8");
  const createOn = async (id: string) => {
    const text = `node_id = "${(await nodeOf(id)).ID}"\n${volume}`;
    await run("bash", "-c", 'nomad volume create - <<<"$0"', text);
  };
  await createOn(NODE);
  await run("nomad", "job", "run", "examples/storage/host.nomad.hcl");
  expect(await run("drover", "services", JOB)).not.toContain("data-may-stay");
  await createOn(nodes[0]);
  await untilPrinted(/data-may-stay/, "services", JOB);

  const fill = "head -c 20000000 /dev/urandom >/data/large && chown 70:70 /data/large";
  await run("nomad", "alloc", "exec", "-i=false", "-t=false", "-job", JOB, "sh", "-c", fill);
  await fromManual("copy.nomad.hcl", { JOB, NODE, FROM: JOB, TO: "notes" });
  // Nomad can break off an exec, so the manual says to repeat this step.
  await until(async () => expect(await fromManual("sha256sum")).toContain("The copy is complete."));
  expect(await on(nodes[0], "stat -c '%s %u' /srv/notes/large")).toBe("20000000 70");
});

stepUnderOrders(
  "the volume fills, the owner is notified in time, and the volume grows without a restart",
  async () => {
    const id = nodes.at(-1);
    const { ID, TaskStates } = await allocationOf("database");
    const postmaster = () => on(id, `cat ${ORDERS}/postgres/postmaster.pid`);
    const before = await postmaster();
    await on(
      id,
      `fallocate -l $(($(df -m --output=avail ${ORDERS} | tail -1) - 40))MiB ${ORDERS}/ballast`,
    );
    await untilPrinted(/Kept volume orders of pool database is 9\d% full/, "status");
    expect(await run("drover", "nodes")).toMatch(/kept volume orders: 9\d% used/);
    expect(
      await run("drover", "run", "diagnose-nodes", id, "--reason", "full", "--follow"),
    ).toMatch(/kept volume orders: 9\d% used/);
    await until(async () =>
      expect(await (await fetch(`http://${HUB}/mails`)).text()).toContain(
        "cluster.pools.database.volumes",
      ),
    );
    await awaitShop();

    const { image, loop } = await volumeOn(id);
    truncateSync(image, 2 * 2 ** 30);
    execFileSync("losetup", ["--set-capacity", loop]);
    await untilPrinted(/kept volume orders: [45]\d% used/, "nodes");
    expect(await run("drover", "status")).not.toContain("Kept volume");
    expect(await allocationOf("database")).toMatchObject({ ID, TaskStates });
    expect(await postmaster()).toBe(before);
    // A later step shuts XFS down, which would undo an unwritten removal.
    await on(id, `rm ${ORDERS}/ballast; sync --file-system ${ORDERS}`);
  },
);

test("a dynamic volume that displaces a kept one is named", async () => {
  const { ID } = await nodeOf(nodes.at(-1));
  await api("nomad", "volume/host/create", {
    Volume: { Name: "notes", PluginID: "mkdir", NodeID: ID },
  });
  await untilPrinted(/Kept volume notes of pool database is hidden/, "status");
});

stepUnderOrders("the file system fails, and the database returns on another machine", async () => {
  const id = nodes.at(-1);
  await on(id, `xfs_io -x -c shutdown ${ORDERS}`);
  await untilPrinted(/Kept volume orders of pool database has failed/, "status");
  await awaitReturn();
  await awaitHistory(id, /volume-failed/);
});

// In a container, systemd makes no mount unit of fstab's line.
stepUnderOrders(
  "after a reboot without the mount, Nomad does not start, and the node is replaced",
  async () => {
    const id = nodes.at(-1);
    await on(id, "systemd-run --on-active=1 systemctl reboot");
    await until(() => on(id, "journalctl --boot --unit nomad | grep -i 'assertion failed'"));
    expect(await on(id, `systemctl is-active nomad || ls -A ${ORDERS}`)).toBe("inactive");
    await awaitReturn();
  },
);

for (const [part, what, why] of [
  ["registry", "a registry that is away", /can't pull \S+shop:1/],
  ["boot", "an image that does not boot", /did not come up/],
] as const) {
  stepUnderOrders(
    `${what} costs no order and no downtime`,
    async () => {
      const { ID, TaskStates } = await allocationOf("database");
      await fetch(`http://${HUB}/break/${part}`);
      await deploy("database", "new");
      await expect(roll("database")).rejects.toThrow(why);
      await fetch(`http://${HUB}/break/nothing`);
      await until(async () =>
        expect(await members("database")).toMatchObject([
          { InstanceId: nodes.at(-1), ProtectedFromScaleIn: false },
        ]),
      );
      expect(await allocationOf("database")).toMatchObject({ ID, TaskStates });
    },
    { staysOpen: true },
  );
}

stepUnderOrders(
  "a roll replaces the node, and every confirmed order is there",
  async ({ annotate }) => {
    await deploy("database", "new");
    const [downtime] = /down for \d+ s/.exec(await roll("database")) ?? [];
    expect(downtime).toBeDefined();
    await annotate(`the database was ${downtime}`);
    await awaitReturn();
  },
);

stepUnderOrders("so it is after the manual's command for a replacement", async ({ annotate }) => {
  const [downtime] =
    /down for \d+ s/.exec(await fromManual("replace-nodes", { INSTANCE: nodes.at(-1) })) ?? [];
  expect(downtime).toBeDefined();
  await annotate(`the database was ${downtime}`);
  await awaitReturn();
});

stepUnderOrders(
  "the node loses its power, and every confirmed order is there",
  async ({ annotate }) => {
    const id = nodes.at(-1);
    await until(() =>
      on(id, `find ${ORDERS}/postgres/pg_wal -newermt '2 seconds ago' | grep -q .`),
    );
    const lostAt = Date.now();
    await losePower(id);
    await awaitReturn();
    await annotate(`the database ran again after ${Math.round((Date.now() - lostAt) / 1_000)} s`);
    await awaitHistory(id, /restarted: database/);
  },
);

/** Only the volume from before the restore has this file. */
const AFTER_SNAPSHOT = `${ORDERS}/after-the-snapshot`;

test("a restore serves the snapshot's data, and the run names the new volume", async ({
  annotate,
}) => {
  const id = nodes.at(-1);
  const { device, image } = await volumeOn(id);
  const volume = device.split("_").at(-1);
  await on(id, `fsfreeze --freeze ${ORDERS}`);
  execFileSync("cp", ["--sparse=always", image, imageOf(restoredId(volume))]);
  await on(id, `fsfreeze --unfreeze ${ORDERS}; touch ${AFTER_SNAPSHOT}; sync`);
  await fetch(`http://${HUB}/restore/${volume}`);
  await renewUuid(id, restoredId(volume));
  await deploy("database", "new");

  const outcome = await roll("database");
  expect(outcome).toContain(`${restoredId(volume)} (from ${SNAPSHOT})`);
  await annotate(`the database was ${/down for \d+ s/.exec(outcome)}`);
  await awaitReturn();
  expect(await on(nodes.at(-1), `ls ${ORDERS}`)).toBe("postgres");
  await awaitShop();
});

/** All hosts share a kernel, which would refuse to mount the copy beside its original, and so hide a second database. */
async function renewUuid(id: string, volume: string) {
  const [loop] = execFileSync("losetup", ["--associated", imageOf(volume)], {
    encoding: "utf8",
  }).split(":");
  const numbers = execFileSync("stat", ["--format=0x%t 0x%T", loop], { encoding: "utf8" });
  await on(id, `mknod /dev/copy b ${numbers}`);
  // The mount replays the log.
  await on(id, "mount -o nouuid /dev/copy /mnt; umount /mnt; xfs_admin -U generate /dev/copy");
}

test("the restore is undone while its host is cut off, and two databases never run at once", async ({
  annotate,
}) => {
  const id = nodes.at(-1);
  const server = await addressOf((await inService("servers"))[0]);
  await fetch(`http://${HUB}/restore/`);
  await deploy("database", "new");
  await on(id, `iptables -I INPUT -s ${server} -j DROP; iptables -I OUTPUT -d ${server} -j DROP`);
  await until(async () => expect((await nodeOf(id)).Status).toBe("down"));
  const runsDatabase = async (host: string) =>
    (await runOn(host, "pgrep -x postgres")).exitStatus === 0;
  expect(await runsDatabase(id)).toBe(true);

  const endedAt = Date.now();
  await autoScaling.terminateInstanceInAutoScalingGroup({
    InstanceId: id,
    ShouldDecrementDesiredCapacity: false,
  });
  await until(async () => {
    const [next] = (await members("database")).filter(({ InstanceId }) => InstanceId !== id);
    expect(await runsDatabase(next.InstanceId)).toBe(true);
  });
  expect(await runsDatabase(id), "the former host still runs its database").toBe(false);
  await annotate(
    `the next database ran ${Math.round((Date.now() - endedAt) / 1_000)} s after the termination`,
  );
  await awaitHistory(id, /only the end of its instance frees the kept volume/);
  await awaitReturn();
  await on(nodes.at(-1), `rm ${AFTER_SNAPSHOT}`);
  await awaitShop();
});

test("with a damaged superblock the device stays unchanged, no node joins, and a mail, the history and an alarm say why", async () => {
  const id = nodes.at(-1);
  const { image, loop } = await volumeOn(id);
  await losePower(id);
  // The kernel refuses the write until the host's mount has ended.
  await until(async () => writeFileSync(loop, Buffer.alloc(4_096), { flag: "r+", flush: true }));
  const next = await until(async () => {
    const found = (await members("database")).find(({ InstanceId }) => !nodes.includes(InstanceId));
    return found.InstanceId;
  });
  const checksum = () => execFileSync("sha256sum", [image], { encoding: "utf8" });
  const before = checksum();

  await until(async () =>
    expect(await (await fetch(`http://${HUB}/mails`)).text()).toContain(
      "has no readable file system",
    ),
  );
  await until(async () => {
    const metrics = readFileSync(join(MACHINE_LOGS, "join-client.log"), "utf8");
    expect(metrics).toContain(`"${METRICS.keptVolumeFailed}":1`);
  }, 420);
  expect(resources("CloudWatch::Alarm")).toContainEqual(
    expect.objectContaining({
      AlarmName: "test-join-client-volume-not-mounted",
      MetricName: METRICS.keptVolumeFailed,
    }),
  );
  await awaitHistory(next, /has been in use, and has no readable file system/);
  expect(checksum()).toBe(before);
  expect((await api("nomad", "nodes")).map(({ Name }) => Name)).not.toContain(next);
  expect(await allocationOf("database")).toBeUndefined();
});
