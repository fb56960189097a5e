import { setTimeout as pause } from "node:timers/promises";
import { expect } from "vitest";
import { isOlder } from "../differences.ts";
import { runOn } from "../hosts/hosts.ts";
import { allocationOf, api, inService, on, until } from "./cluster.ts";
import { step } from "./requests.ts";
import {
  awaitReturn,
  awaitServices,
  expectNetworks,
  expectOtherName,
  inTask,
  verify,
} from "./services.ts";

export function restarts() {
  // relay needs Consul, and hello needs Docker's NAT.
  for (const [unit, failingSeconds] of Object.entries({ docker: 30, nomad: 0, consul: 30 })) {
    step(
      `a client's tasks go on when ${unit} restarts`,
      async () => {
        const { NodeName: id, ID } = await allocationOf("hello");
        const containers = () =>
          on(id, "docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(docker ps -q) | sort");
        const readLog = () =>
          api("nomad", `client/fs/logs/${ID}?task=server&type=stdout&plain=true`);
        const before = await containers();
        // hello logs each request, so it writes all the time.
        await on(id, `systemctl restart ${unit}`);
        await until(readLog);
        await awaitChecks(id);
        await until(() => expectNetworks(id));
        const line = crypto.randomUUID();
        await inTask(id, "hello", `wget -qO- http://127.0.0.1:8080/${line}`);
        await until(async () => expect(await readLog()).toContain(line));
        expect(await containers()).toBe(before);
      },
      { failingSeconds },
    );
  }

  step(
    "containers resolve other names while Consul is down",
    async () => {
      const { NodeName: id } = await allocationOf("relay");
      await on(id, "systemctl stop consul");
      for (const job of ["hello", "relay", "traefik"]) await expectOtherName(id, job);
      await on(id, "systemctl start consul");
      await awaitChecks(id);
    },
    { failingSeconds: 30 },
  );
}

/**
 * A Consul agent starts with all checks critical, and tells the catalog some seconds later. Until then the catalog and
 * Traefik show healthy services that are about to lose their routes.
 */
async function awaitChecks(id: string) {
  const token = `-H 'X-Consul-Token: ${process.env.CONSUL_HTTP_TOKEN}'`;
  await until(async () => {
    const checks = JSON.parse(await on(id, `curl -sf ${token} 127.0.0.1:8500/v1/agent/checks`));
    expect(new Set(Object.values(checks).map(({ Status }) => Status))).toEqual(
      new Set(["passing"]),
    );
  });
  await awaitServices();
  // Traefik applies a change at most every two seconds.
  await pause(3_000);
}

export async function awaitRebootedClient(id: string) {
  await until(() => inTask(id, "traefik", "true"));
  await awaitReturn(id);
  await awaitChecks(id);
  // Older versions do not mount it again (hashicorp/nomad#28345).
  if (!isOlder("nomad", "2.0.5")) {
    expect(await inTask(id, "traefik", "grep /secrets /proc/mounts")).toContain("tmpfs");
  }
}

export function reboots() {
  step("a server reboots", async () => {
    const [id] = await inService("servers");
    await reboot(id);
    const ask = "curl -fsS -m 5 --fail-early --cacert /etc/nomad.d/tls/ca.pem";
    const paths = "{8200/v1/sys/health?standbyok=true,4646/v1/agent/health,8501/v1/catalog/nodes}";
    await until(() => on(id, `${ask} https://localhost:${paths}`));
    await until(() => api("vault", "secret/data/default/hello/config"));
    await awaitServices();
  });

  step("drover verify passes afterwards", async () => {
    const checks = [
      "placement",
      "secret",
      "Consul token",
      "Consul name",
      "ingress",
      "metrics",
      "logs",
      "alarms",
    ];
    expect(await verify()).toEqual(expect.arrayContaining(checks));
    await awaitServices();
  });
}

export async function reboot(id: string) {
  // A command of Drover or of a test may be running at any shutdown, and must not block the reboot.
  const command = runOn(id, "sleep 600");
  await on(
    id,
    "touch /run/before-reboot; systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot",
  );
  expect((await command).exitStatus).not.toBe(0);
  await until(() => on(id, "test ! -e /run/before-reboot; systemctl is-active nomad"));
}
