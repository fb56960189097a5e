import { expect } from "vitest";
import { cutPower } from "../hosts/hosts.ts";
import { CONFIG_FILE } from "../settings.ts";
import {
  activeVault,
  allocationOf,
  inService,
  members,
  on,
  resize,
  until,
  untilPrinted,
} from "./cluster.ts";
import { awaitServers, expectNoRestart } from "./outages.ts";
import { awaitHistory, awaitReplacement } from "./replacements.ts";
import { step } from "./requests.ts";
import { awaitReturn, providers, spreadReplicas } from "./services.ts";

/** Repairs wait most of the time, so several are in progress at once. These steps can only be repeated together. */
export function faults() {
  let powerless: string;

  step(
    "Drover starts a dead Docker again and keeps the node, and says why another installation has failed",
    () => Promise.all([stopDocker(), launchMisconfiguredClient()]),
    { failingSeconds: 20 },
  );

  // That client has all replicas, so the services are down until Nomad has missed its heartbeat and replaced them.
  step(
    "the services return after a client has lost its power",
    async () => {
      powerless = (await allocationOf("hello")).NodeName;
      await cutPower(powerless);
      await awaitHistory(powerless, /finished, to-be-replaced: system-impaired/);
      await until(async () => {
        for (const [job, count] of Object.entries({ hello: 2, relay: 2, prometheus: 1 })) {
          expect(await providers(job), job).toHaveLength(count);
        }
      });
    },
    { failingSeconds: 90, traefiks: 1 },
  );

  step(
    "the client without power is replaced, and so is a server whose full disk the doctor names; no task restarts",
    async () => {
      const survivors = (await inService()).filter((id) => id !== powerless);
      await expectNoRestart(survivors, async () => {
        const id = await activeVault();
        await on(
          id,
          "fallocate -l $(($(df -B1 --output=avail /opt | tail -1) - 2 ** 24)) /fill; cat /dev/zero >>/fill || true",
        );
        await untilPrinted(new RegExp(`${id}.*disk`), "doctor", "--config", CONFIG_FILE);
        await until(async () => expect(await inService("servers")).not.toContain(id), 720);
        await awaitReplacement(powerless);
        await awaitServers();
      });
      await spreadReplicas();
    },
  );
}

async function stopDocker() {
  const before = await inService();
  const id = before[1];
  await on(id, "systemctl stop docker.socket docker");
  await until(() => on(id, "systemctl is-active docker"), 600);
  await awaitHistory(id, /finished, recovered/);
  await awaitReturn(id);
  expect(await inService()).toEqual(before);
}

async function launchMisconfiguredClient() {
  await resize("broken", 1);
  const id = await until(async () => (await members("broken"))[0].InstanceId);
  await until(() =>
    on(id, `systemctl is-active drover-install; echo '{"misspelt": 1}' >/etc/nomad.d/50-own.json`),
  );
  await awaitHistory(id, /nomad refuses its configuration.*misspelt/);
  await resize("broken", 0);
}
