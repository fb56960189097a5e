// A zone freezes with Nomad's leader and two of four clients, and returns without a reboot. The agents
// have the shipped configuration, with strict introductions. AWS and Consul are the models.
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { LocalConfig } from "../../../local/stack/config.ts";
import { startLocalStack } from "../../../local/stack/stack.ts";
import { watchAlarms } from "../../helpers/alarms.ts";
import { isAtLeast } from "../machinery/programs.ts";
import { startShippedNomad } from "../world/shipped-nomad.ts";

const INSTANCES = [1, 2, 3, 4].map((n) => `i-0000000000000c00${n}`);
const ZONE = INSTANCES.slice(0, 2);

test("the purged nodes of a zone are back within three minutes, without an alarm", async () => {
  const root = await mkdtemp(join(tmpdir(), "drover-purged-"));
  onTestFinished(() => rm(root, { recursive: true }));
  const { ask, until, leader, clients, connection } = await startShippedNomad(INSTANCES);
  const script = 'while [ -d "$0" ]; do echo $NOMAD_ALLOC_ID >>"$0/beats"; sleep 1; done';
  const Config = { command: "/bin/sh", args: ["-c", script, root] };
  const Tasks = [{ Name: "t", Driver: "raw_exec", Config }];
  const Affinities = [
    { LTarget: `\${node.unique.name}`, Operand: "=", RTarget: ZONE[0], Weight: 100 },
  ];
  await ask("jobs", { Job: { ID: "single", Affinities, TaskGroups: [{ Name: "g", Tasks }] } });
  // Their replacements go to the zone's other node, just when Drover purges that one.
  const neighbours = Array.from({ length: 20 }, (_, n) => `neighbour-${n}`);
  const idle = {
    Config: { command: "/bin/sleep", args: ["9000"] },
    Resources: { CPU: 1, MemoryMB: 16 },
  };
  for (const ID of neighbours) {
    const inZone = { ...Affinities[0], Operand: "set_contains_any", RTarget: ZONE.join() };
    const TaskGroups = [{ Name: "g", Tasks: [{ ...Tasks[0], ...idle }] }];
    await ask("jobs", { Job: { ID, Affinities: [inZone], TaskGroups } });
  }
  const hostsOfLive = async () =>
    (await ask("allocations"))
      .filter(({ DesiredStatus }) => DesiredStatus === "run")
      .map(({ NodeName }) => NodeName);
  const running = async () =>
    (await ask("job/single/allocations")).find(
      ({ ClientStatus, DesiredStatus }) => ClientStatus === "running" && DesiredStatus === "run",
    );
  const first = await until("task", running);
  expect(first.NodeName).toBe(ZONE[0]);

  const { metrics, alarms } = watchAlarms({ now: () => new Date() });
  const stack = await startLocalStack({
    config: LocalConfig.parse({ groups: [{ name: "clients", instances: INSTANCES }] }),
    real: { nomad: { ...connection, region: undefined } },
    metrics,
  });
  onTestFinished(() => stack.stop());
  const { aws, machines } = stack.cluster;
  const restarted: string[] = [];
  aws.runCommand.execute = async ({ instanceId }) => {
    restarted.push(instanceId);
    await clients.get(instanceId).stop("SIGTERM");
    clients.get(instanceId).start();
    return { exitStatus: 0, output: "", seconds: 2 };
  };
  const serving = async () =>
    (await ask("nodes"))
      .filter((node) => node.Status === "ready" && node.SchedulingEligibility === "eligible")
      .map(({ Name }) => Name)
      .sort();
  const agents = [leader, ...ZONE.map((id) => clients.get(id))];

  for (const agent of agents) agent.signal("SIGSTOP");
  for (const id of ZONE) {
    await machines.find(id).cut();
    aws.ec2.impair(id, "system");
  }
  await until("purge", async () => (await ask("nodes")).length === 2);
  // Without another evaluation, an allocation on a purged node stays until its deployment's deadline.
  const isMoved = async () => (await hostsOfLive()).map((host) => !ZONE.includes(host));
  await expect.poll(isMoved, { timeout: 120_000 }).toEqual(Array(neighbours.length + 1).fill(true));
  await until("replacement", async () => (await running())?.NodeName > ZONE[1]);

  for (const agent of agents) agent.signal("SIGCONT");
  for (const id of ZONE) {
    aws.ec2.recover(id);
    machines.find(id).mend();
  }
  await expect.poll(serving, { timeout: 180_000, interval: 2_000 }).toEqual(INSTANCES);
  expect(restarted.sort()).toEqual(isAtLeast("nomad", "2.0.7") ? ZONE : []);
  const beats = async () => (await readFile(join(root, "beats"), "utf8")).split(first.ID).length;
  await until("end of the lost task", async () => {
    const before = await beats();
    await pause(3_000);
    return (await beats()) === before;
  });
  expect(alarms()).toEqual([]);
  expect([...aws.autoScaling.group("clients").members.keys()]).toEqual(INSTANCES);
});
