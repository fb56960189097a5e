// What keeps a node from being replaced as the trial of an open circuit breaker.
import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { groupPartition, TRIALS_SORT_KEY } from "../../core/contracts/stored/table.ts";
import { KeptCluster } from "../helpers/kept-cluster.ts";
import { HealWorld, TERMINATE_HOOK } from "../helpers/launches.ts";
import { GROUP } from "../helpers/scenario.ts";

/** The first trial is due after half an hour. */
const PAST_FIRST_TRIAL_SECONDS = 2_000;

/** Both nodes of a pool are down, and no restart reaches them. */
async function cutOff(options = {}) {
  const world = new HealWorld({ instances: 2, hooks: [TERMINATE_HOOK], ...options });
  for (const id of world.instances) await world.kill(id, "nomad", "ssm");
  for (const id of world.instances) world.hint(id);
  return world;
}

const survivors = (world) => world.instances.filter((id) => !world.letGoAt(id));
const detailOf = async (world, id) => (await world.record(id)).waiting?.detail ?? "";

it("a second node stays while the first trial's replacement does not work", async () => {
  const world = await cutOff();
  world.cluster.machines.setImage(GROUP, { failure: { kind: "no-nomad" } });
  // The second trial is due an hour after the first.
  await world.clock.advance(PAST_FIRST_TRIAL_SECONDS + 3_600);
  expect(survivors(world)).toHaveLength(1);
  expect(await detailOf(world, survivors(world)[0])).toContain("retries only that one");
});

it("no node is replaced while the group lacks an instance that EC2 does not grant", async () => {
  const world = await cutOff({ budget: { pool: "100%", zone: "100%" } });
  world.cluster.aws.autoScaling.setLacksCapacity(GROUP, true);
  world.launch();
  await world.clock.advance(PAST_FIRST_TRIAL_SECONDS);
  expect(survivors(world)).toEqual(world.instances);
  expect(await detailOf(world, world.first)).toContain("the group's next new instance joins");
});

it("no node is replaced while a hidden namespace may have data there", async () => {
  const nomadToken = { node: "write", operator: "read", namespaces: { default: ["read-job"] } };
  const world = await cutOff({ nomadToken });
  world.cluster.nomad.registerJob({ id: "db", namespace: "prod" });
  await world.clock.advance(PAST_FIRST_TRIAL_SECONDS);
  expect(survivors(world)).toEqual(world.instances);
  for (const id of world.instances)
    expect(await detailOf(world, id)).toContain("the Nomad token lacks read-job");
});

it("the mode observe uses up no trial, which would double the pause before the next", async () => {
  const world = await cutOff({ heal: { toleranceSeconds: 1_860, pollSeconds: 60 } });
  await world.control.turn("observe");
  await world.clock.advance(PAST_FIRST_TRIAL_SECONDS);
  expect(world.outcomes("heal-node")).toEqual(["reported", "reported"]);
  expect(world.ports.table.get({ pk: groupPartition(GROUP), sk: TRIALS_SORT_KEY })).toBeUndefined();
});

it("no drain is requested for the impaired host of a kept volume while Nomad lacks a quorum", async () => {
  const { world, first } = await KeptCluster.started();
  // The protection keeps Drover from replacing the server, which autopilot calls unhealthy.
  for (const member of world.group.members.values()) member.protectedFromScaleIn = true;
  const raft = world.servers.rafts.nomad;
  const shown = raft.shown.map((peer) => ({ ...peer, healthy: false }));
  Object.defineProperty(raft, "shown", { get: () => shown, set() {} });
  world.aws.ec2.impair(first, "attachedEbs");
  await world.clock.advance(900);
  expect([...world.counted]).not.toContain(METRICS.healReplaced);
  expect(world.record(first).waiting.why).toContain("have no quorum");
});
