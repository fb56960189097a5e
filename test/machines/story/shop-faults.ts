import { expect } from "vitest";
import { allocationOf, api, inService, members, nodeOf, on, run, until } from "./cluster.ts";
import { BLOCKED_PORTS, expectNoProbes } from "./probes.ts";
import { awaitHistory } from "./replacements.ts";
import { reboot } from "./restarts.ts";
import { awaitShop, shopClients, stepUnderOrders, submit, WORKERS } from "./shop.ts";

const PASSED = /the probe has passed/;

export function ownTrouble() {
  stepUnderOrders(
    "a typo in PostgreSQL's settings gets no node cordoned, and the repaired job returns",
    () =>
      leavingNodesAlone(async () => {
        const { database } = await shopClients();
        const settings = "/opt/nomad/volumes/*/postgres/postgresql.auto.conf";
        await on(database, `echo "shared_preload_libraries = 'misspelt'" >>${settings}`);
        await run("nomad", "alloc", "stop", "-detach", (await allocationOf("database")).ID);
        await until(async () => expect((await failuresOf("database")).length).toBeGreaterThan(2));
        await awaitHistory(database, PASSED);
        await on(database, `sed -i /misspelt/d ${settings}`);
      }),
  );

  stepUnderOrders("a release of two workers during an outage of the database costs no node", () =>
    leavingNodesAlone(async () => {
      const { other } = await shopClients();
      await run("nomad", "job", "stop", "-detach", "database");
      await until(async () => expect(await allocationOf("database")).toBeUndefined());
      for (const job of WORKERS) await submit(job, 2);
      for (const job of WORKERS)
        await until(async () => expect(await failuresOf(job)).toContain(other));
      await submit("database");
      await awaitHistory(other, PASSED);
    }),
  );
}

export function nodeFaults() {
  stepUnderOrders(
    "a disk that fills after the false alarm of a reboot is found at once, and the database stays",
    async () => {
      const { database } = await shopClients();
      const before = await run("drover", "history", database);
      const awaitLine = (line: RegExp, seconds?: number) =>
        until(async () => {
          expect((await run("drover", "history", database)).slice(before.length)).toMatch(line);
        }, seconds);
      // The sweep sees the node down, and the pause lets healing see it only afterwards: a false alarm.
      await run("drover", "mode", "pause");
      // A test host boots too fast for Nomad to miss its heartbeat.
      await on(database, "systemctl stop nomad");
      await awaitLine(/unhealthy/);
      await reboot(database);
      await awaitShop();
      await run("drover", "mode", "act");
      await awaitLine(/finished, recovered/);
      await on(database, "fallocate -l $(df --output=avail -k / | tail -1)K /var/filler || true");
      await awaitLine(/disk-full/, 90);
      await on(database, "rm /var/filler");
      await until(async () =>
        expect((await nodeOf(database)).SchedulingEligibility).toBe("eligible"),
      );
      expect(await inService()).toContain(database);
    },
  );

  stepUnderOrders(
    "a client whose task ports are blocked fails the probe, and is replaced",
    async () => {
      const { database, other } = await shopClients();
      await on(other, `iptables -I ${BLOCKED_PORTS}`);
      await until(async () => {
        expect((await members()).map(({ InstanceId }) => InstanceId)).not.toContain(other);
      }, 780);
      await awaitHistory(other, /does not answer at the node's address/);
      expect(await inService()).toContain(database);
      await expectNoProbes();
    },
  );
}

/** The instances on which allocations of a job have failed, one for each failure. */
async function failuresOf(job: string): Promise<string[]> {
  const all = await api("nomad", `job/${job}/allocations`);
  return all.flatMap(({ ClientStatus, NodeName }) => (ClientStatus === "failed" ? NodeName : []));
}

/** A cordon, a drain and a restart of the agent each add an event to a node. */
async function leavingNodesAlone(happen: () => Promise<unknown>) {
  const clients = await inService();
  const events = () => Promise.all(clients.map(async (id) => (await nodeOf(id)).Events));
  const before = await events();
  await happen();
  await awaitShop();
  await expectNoProbes();
  expect(await events()).toEqual(before);
  expect((await members()).map(({ InstanceId }) => InstanceId)).toEqual(clients);
}
