import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, test } from "vitest";
import { versionsUnderTest } from "../differences.ts";
import { cutPower, runOn } from "../hosts/hosts.ts";
import { CONFIG_FILE, FOLDER, HUB } from "../settings.ts";
import { api, on, run, runningAllocations, until, untilPrinted } from "./cluster.ts";
import {
  awaitJoined,
  drover,
  FIRST,
  idOf,
  nodeNamed,
  readDisk,
  SECOND,
  switchOn,
  timed,
  withRequests,
} from "./site.ts";

const ONE_WAY = "INPUT --in-interface eth0 --protocol tcp --syn --jump DROP";
const STARTS = `docker inspect --format '{{.Name}} {{.State.StartedAt}} {{.State.Running}}' $(docker ps -q) | sort`;

async function add(host: string) {
  const { exitStatus, output } = await runOn(host, await drover("node", "add"));
  expect(exitStatus, output).toBe(0);
}

/** The real script of `drover node add`, on plain machines. */
export function joining() {
  test("a machine joins, and its owner's container and Docker settings stay", async (context) => {
    await Promise.all([switchOn(FIRST), switchOn(SECOND)]);
    await on(
      FIRST,
      `mkdir -p /etc/docker; echo '{"labels": ["owner=lab"]}' >/etc/docker/daemon.json; systemctl restart docker
      ldd /bin/sleep | grep -o '/[^ :]*' | xargs tar -chC / /bin/sleep 2>/dev/null | docker import - owners
      docker run --detach --name owners --network none owners /bin/sleep infinity`,
    );
    const before = await on(FIRST, STARTS);
    await on(SECOND, `iptables --insert ${ONE_WAY}`);
    await Promise.all([add(FIRST), add(SECOND)]);
    await timed(context, "in service", () => awaitJoined(idOf(FIRST)));
    expect(await on(FIRST, STARTS)).toContain(before);
    expect(JSON.parse(await on(FIRST, "cat /etc/docker/daemon.json"))).toEqual({
      labels: ["owner=lab"],
      "live-restore": true,
      dns: ["169.254.0.53"],
    });
  });

  test("one behind a one-way firewall goes into service only when that is opened", async () => {
    const id = idOf(SECOND);
    await untilPrinted(/does not reach 192.168.10.102 on TCP 4646 .*8301 .*20000/, "history", id);
    expect(await nodeNamed(id)).toBeUndefined();
    await untilPrinted(
      /1 of 2 machines in service, 1 not reachable/,
      "status",
      "--config",
      CONFIG_FILE,
    );
    await on(SECOND, `iptables --delete ${ONE_WAY}`);
    await awaitJoined(id);
  });
}

async function setIdentityLife(ttl: string) {
  const file = join(FOLDER, "pool.hcl");
  writeFileSync(file, `node_pool "shop" { node_identity_ttl = "${ttl}" }`);
  await run("nomad", "node", "pool", "apply", file);
}

const nomadIdOf = (host: string) => readDisk(host, "/opt/nomad/data/client/client-id");
let expiredAt = 0;

/** What weeks without power do to a machine, in minutes. */
export const absence = {
  begin() {
    test("its identity is about to expire, its gossip key is old, and it is switched off", async () => {
      await setIdentityLife("1m");
      await run("nomad", "node", "identity", "renew", nomadIdOf(SECOND));
      await until(async () => {
        const { exp } = JSON.parse(
          await run("nomad", "node", "identity", "get", "-json", nomadIdOf(SECOND)),
        );
        expect(exp * 1_000 - Date.now()).toBeLessThan(70_000);
      });
      const key = randomBytes(32).toString("base64");
      await on(
        SECOND,
        `echo '["${key}"]' >/opt/consul/serf/local.keyring
        sed -i 's|"encrypt": ".*"|"encrypt": "${key}"|' /etc/consul.d/90-drover.json; sync`,
      );
      await cutPower(SECOND);
      // Its minute, and one for which the servers still accept it.
      expiredAt = Date.now() + 130_000;
      await setIdentityLife("24h");
      await until(async () => expect((await nodeNamed(idOf(SECOND))).Status).toBe("down"));
    });
  },
  end() {
    test("after Nomad has collected its node, it rejoins with no person", async (context) => {
      const nomadId = nomadIdOf(SECOND);
      await pause(Math.max(0, expiredAt - Date.now()));
      await until(async () => {
        await run("nomad", "system", "gc");
        expect(await nodeNamed(idOf(SECOND))).toBeUndefined();
      });
      const failed = await withRequests(["both", "only-there"], context, () =>
        timed(context, "in service", () =>
          switchOn(SECOND).then(() => awaitJoined(idOf(SECOND), 2)),
        ),
      );
      expect(failed).toEqual({ both: [], "only-there": [] });
      expect((await nodeNamed(idOf(SECOND))).ID).toBe(nomadId);
      expect(await on(SECOND, "journalctl --boot --unit nomad")).toContain("Permission denied");
    });
  },
};

export function update() {
  test("drover node update brings the new Nomad, and restarts no task", async (context) => {
    const ids = [FIRST, SECOND].map(idOf);
    const versions = () => Promise.all(ids.map(async (id) => (await nodeNamed(id)).Version));
    const state = async () => [
      await on(FIRST, STARTS),
      (await runningAllocations()).map(({ ID }) => ID).sort(),
    ];
    const [old, wanted] = (["old", "new"] as const).map((age) =>
      expect.stringContaining(versionsUnderTest(age).nomad),
    );
    expect(await versions()).toEqual([old, old]);
    const before = await state();
    await fetch(`http://${HUB}/site/deploy/new`);
    const failed = await withRequests(["both", "only-there", "there-first"], context, () =>
      timed(context, "both updated", async () => context.annotate(await drover("node", "update"))),
    );
    expect(await versions()).toEqual([wanted, wanted]);
    expect(await state()).toEqual(before);
    // If Consul restarts too, a machine's replicas are not found until their checks have passed again.
    for (const seconds of Object.values(failed)) expect(seconds.length).toBeLessThan(15);
    expect(await drover("node", "update", ids[0])).not.toContain("restarted");
  });

  test("drover node remove leaves nothing of a machine, and it stays out", async (context) => {
    await drover("node", "remove", idOf(SECOND));
    const isGone = async () => {
      expect(await nodeNamed(idOf(SECOND))).toBeUndefined();
      expect(await api("consul", `health/node/${idOf(SECOND)}`)).toEqual([]);
    };
    expect(await timed(context, "cleaned up", () => until(isGone))).toBeLessThan(60);
    await on(SECOND, "systemctl start --no-block drover-join consul nomad");
    await pause(40_000);
    expect(await api("consul", "acl/tokens").then(JSON.stringify)).not.toContain(idOf(SECOND));
    await isGone();
    await untilPrinted(/site berlin: 1 of 1 machine in service/, "status", "--config", CONFIG_FILE);
  });
}
