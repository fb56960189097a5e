// `drover init` adds no launch hook, so an instance is in service while it boots, and no join reports on it.

import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import {
  groupPartition,
  NODE_RECORD_SORT_KEY,
  nodePartition,
  TRIALS_SORT_KEY,
} from "../../core/contracts/stored/table.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { attached, NO_NOMAD } from "../helpers/incidents.ts";
import { LAUNCH_HOOK } from "../helpers/launches.ts";
import { twinPool } from "../helpers/twin-pool.ts";

async function pool(size: number, hasHook = false, policies = {}) {
  const stage = await attached({}, policies);
  const { world, aws, nomad, group } = stage;
  aws.autoScaling.updateGroup(group.name, { max: 10 });
  aws.autoScaling.setDesiredCapacity(group.name, size);
  stage.run("web", { count: 3 });
  await stage.pass(4);
  if (hasHook) aws.autoScaling.putHook(group.name, LAUNCH_HOOK);
  const hosts = [...group.members.keys()];
  return {
    ...stage,
    hosts,
    ended: () => hosts.filter((id) => !group.members.has(id)),
    async freeze(ids: string[]) {
      for (const id of ids) {
        nomad.powerOff(world.nodeId(id));
        await world.machines.find(id).goDown();
      }
    },
    /** The tasks run on, and no new instance gets a node. */
    async cutOff(ids: string[]) {
      stage.setImage(NO_NOMAD);
      for (const id of ids) await world.machines.find(id).cut();
    },
  };
}

describe.each(
  gateRow([
    ["without", false],
    ["with", true],
  ]),
)("%s a launch hook", (_, hasHook) => {
  it("three frozen hosts are replaced within an hour", async () => {
    const { nomad, hosts, freeze, ended, pass } = await pool(3, hasHook);
    await freeze(hosts);
    await pass(60);
    expect(ended()).toEqual(hosts);
    expect(nomad.serving("web")).toHaveLength(3);
  });

  it("a pool that is cut off loses only one host", async () => {
    const { hosts, cutOff, ended, pass } = await pool(3, hasHook);
    await cutOff(hosts);
    await pass(105);
    expect(ended()).toHaveLength(1);
  });

  it("a dead agent is restarted beside two failed launches", async () => {
    const { world, aws, nomad, hosts, setImage, pass } = await pool(5, hasHook);
    setImage(NO_NOMAD);
    aws.autoScaling.setDesiredCapacity("clients", 7);
    await pass(15);
    await world.killAgent(hosts[0], "nomad");
    await pass(5);
    expect(nomad.node(world.nodeId(hosts[0])).status).toBe("ready");
  });
});

it.each(
  gateRow([
    ["that launches a node meanwhile", { capacity: {} }],
    ["of fixed size", {}],
  ]),
)("a full pool %s has a dead agent's service back within 80 s", async (_, policies) => {
  const { clock, cluster, id, secondsDown } = await twinPool({
    jobs: () => [{ id: "wiki" }],
    isFull: true,
    policies,
  });
  await clock.advance(25);
  void cluster.killAgent(id, "nomad");
  expect(await secondsDown("wiki", 6)).toBeLessThanOrEqual(80);
});

outsideGate(() => {
  it("booting instances don't open the breaker for two dead agents of ten", async () => {
    const { world, aws, hosts, hasCounted, pass } = await pool(10);
    aws.autoScaling.updateGroup("clients", { max: 12 });
    aws.autoScaling.setDesiredCapacity("clients", 12);
    for (const id of hosts.slice(0, 2)) await world.killAgent(id, "nomad");
    await pass(5);
    expect(hasCounted(METRICS.healBreakerOpen)).toBe(false);
  });

  it("the second of two hosts that are cut off stays while the trial's replacement boots", async () => {
    const { hosts, cutOff, ended, pass } = await pool(5);
    await cutOff(hosts.slice(0, 2));
    await pass(60);
    expect(ended()).toHaveLength(1);
  });

  it("a cut that outlasts healing's operations costs no second host", async () => {
    const { world, group, hosts, cutOff, ended, pass } = await pool(3, false, {
      events: { patienceSeconds: 1_800 },
    });
    await cutOff(hosts);
    await pass(80);
    // The hosts' second operations are younger than the trial's replacement.
    for (const id of hosts.filter((each) => group.members.has(each))) {
      const { waiting } = world.table.get({ pk: nodePartition(id), sk: NODE_RECORD_SORT_KEY });
      expect(waiting.detail).toContain("retries only that one");
    }
    await pass(220);
    expect(ended()).toHaveLength(1);
  });

  it("one bad replacement does not end the repair", async () => {
    const { nomad, hosts, freeze, setImage, ended, pass } = await pool(3);
    setImage(NO_NOMAD);
    await freeze(hosts);
    await pass(45);
    setImage();
    await pass(75);
    expect(ended()).toEqual(hosts);
    expect(nomad.serving("web")).toHaveLength(3);
  });

  it("a bad replacement that healing may not replace does not end it either", async () => {
    const { group, hosts, freeze, setImage, ended, pass } = await pool(3);
    setImage(NO_NOMAD);
    await freeze(hosts);
    await pass(45);
    [...group.members.values()].at(-1).protectedFromScaleIn = true;
    setImage();
    // The second trial may go to a restart of that instance.
    await pass(200);
    expect(ended()).toEqual(hosts);
  });

  it("nor does a bad replacement that holds local data", async () => {
    const { world, nomad, group, hosts, setImage, ended, pass } = await pool(3);
    setImage({ failure: { kind: "no-consul" } });
    for (const id of hosts) await world.breakAgent(id, "consul");
    await pass(60);
    const [replacement] = [...group.members.keys()].filter((id) => !hosts.includes(id));
    nomad.registerJob({
      id: "notes",
      disk: { sticky: true },
      onlyNodeId: world.nodeId(replacement),
    });
    setImage();
    await pass(200);
    expect(nomad.serving("notes")).toMatchObject([{ nodeId: world.nodeId(replacement) }]);
    expect(ended()).toEqual(hosts);
  });

  it("an earlier incident's replacement holds no node back", async () => {
    const { world, group, hosts, freeze, pass } = await pool(3);
    await freeze(hosts.slice(0, 2));
    await pass(50);
    const trials = world.table.get({ pk: groupPartition(group.name), sk: TRIALS_SORT_KEY });
    expect(trials.outage, "the first trial has its result").toEqual({
      provenAt: expect.anything(),
    });
    const second = [...group.members.keys()];
    group.members.get(second[1]).protectedFromScaleIn = true;
    await freeze(second);
    await pass(70);
    expect(second.filter((id) => group.members.has(id))).toEqual([second[1]]);
  });

  it("a join in another zone does not close the breaker", async () => {
    const { aws, group, hosts, cutOff, setImage, ended, pass } = await pool(9);
    const zoneOf = (id: string) => aws.ec2.get(id).zone;
    const failed = zoneOf(hosts[0]);
    await cutOff(hosts.filter((id) => zoneOf(id) === failed));
    setImage();
    group.zones = group.zones.filter((zone) => zone !== failed);
    await pass(60);
    expect(ended()).toHaveLength(1);
  });

  it("a replacement that does not reach Consul either does not close the breaker", async () => {
    const { world, hosts, setImage, ended, pass } = await pool(5);
    setImage({ failure: { kind: "no-consul" } });
    for (const id of hosts) await world.breakAgent(id, "consul");
    await pass(80);
    expect(ended()).toHaveLength(1);
  });
});
