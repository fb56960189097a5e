import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "vitest";
import { allocationOf, api, inService, members, on, run, until, untilPrinted } from "./cluster.ts";
import { reboot } from "./restarts.ts";

/**
 * The only node of a pool with `capacity` reboots, and its job with a Docker mount starts elsewhere.
 * @param other the client that is to take the job.
 */
export async function rebootWithLocalData(other: string) {
  const JobHCL = readFileSync(join(import.meta.dirname, "notes.nomad.hcl"), "utf8").replaceAll(
    "notes",
    "ledger",
  );
  const job = await api("nomad", "jobs/parse", { JobHCL });
  const submit = (changes: object) => api("nomad", "jobs", { Job: { ...job, ...changes } });
  await submit({ NodePool: "elastic" });
  const id = await until(async () => (await allocationOf("ledger")).NodeName);
  await until(async () => expect(await inService("elastic")).toEqual([id]));
  await on(id, "echo written >/srv/ledger/entry");
  const Constraints = [
    { LTarget: `\${node.unique.name}`, Operand: "regexp", RTarget: `${id}|${other}` },
  ];
  await submit({ NodePool: "all", Constraints });
  await until(async () => {
    const deployment = await api("nomad", "job/ledger/deployment");
    expect(deployment).toMatchObject({ JobVersion: 1, Status: "successful" });
  });
  expect(await allocationOf("ledger")).toMatchObject({ NodeName: id });

  // A test host boots too fast for Nomad to miss its heartbeat.
  await on(id, "systemctl stop nomad");
  await until(async () => expect(await allocationOf("ledger")).toMatchObject({ NodeName: other }));
  await reboot(id);
  await untilPrinted(new RegExp(`replace-nodes\\s+${id}`), "status", "--all");
  // Three times `shrinkAfterSeconds`.
  await pause(30_000);
  expect(await inService("elastic")).toEqual([id]);
  expect(await on(id, "cat /srv/ledger/entry")).toBe("written");

  // Only the data has kept the node.
  Constraints[0].RTarget = other;
  await submit({ NodePool: "all", Constraints, Meta: { drover_leave_data: "true" } });
  await until(async () => expect(await members("elastic")).toEqual([]));
  await run("nomad", "job", "stop", "-purge", "-detach", "ledger");
}
