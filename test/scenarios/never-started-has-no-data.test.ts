// A sticky disk or a volume keeps its node only if a task may have written to it.

import { expect, it } from "vitest";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { Runbooks } from "../helpers/runbooks.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const DB = { id: "db", disk: { sticky: true } };

/** The job has run on a node, and that allocation is replaced. @param collect Nomad forgets it afterwards. */
const ranOn =
  (node: "bad" | "good", collect = false) =>
  async ({ nomad, clock, nodes, strike }) => {
    nomad.writes.setEligibility(nodes.good, node === "good");
    nomad.writes.setEligibility(nodes.bad, node === "bad");
    nomad.registerJob(DB);
    await clock.advance(60);
    const [first] = nomad.serving("db");
    nomad.writes.setEligibility(nodes.bad, true);
    strike();
    nomad.stopAllocation(first);
    await clock.advance(10);
    if (collect) nomad.state.remove(first);
  };

const neverRan = async ({ nomad, strike }) => {
  strike();
  nomad.registerJob(DB);
};

it.each([
  ["has never started", "replaced", neverRan],
  ["has started only on another node", "replaced", ranOn("good")],
  ["has started there before", "kept", ranOn("bad")],
  ["has a predecessor that Nomad has collected", "kept", ranOn("bad", true)],
])("the node of a failing replica that %s is %s", async (_, expected, before) => {
  const world = await Runbooks.atWork({
    group: { instances: 2, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK] },
    policies: { disruption: { singleReplica: "auto" } },
    config: WHOLE_CLUSTER,
  });
  const { clock } = world;
  const { nomad } = world.cluster;
  const [bad, good] = world.instances;
  const nodes = { bad: world.node(bad), good: world.node(good) };
  const strike = () => {
    nomad.setFault(nodes.bad.id, { how: "driver" });
    nomad.writes.setEligibility(nodes.good, false);
  };
  await before({ nomad, clock, nodes, strike });
  // After a few failures, Nomad waits for many minutes before it tries again.
  await clock.advance(1_000);
  nomad.writes.setEligibility(nodes.good, true);

  world.ask("Replace Nodes", { nodes: [bad] });
  await clock.advance(600);

  expect(world.witness.letGoAt.has(bad) ? "replaced" : "kept").toBe(expected);
});

const WRITES = { dockerVolumes: ["/srv/notes:/notes"] };
const REFUSED = { ...WRITES, fault: "driver" };

it.each([
  { story: "has run", versions: [WRITES, {}], is: "kept" },
  { story: "was refused, and is corrected", versions: [REFUSED, {}], is: "replaced" },
  { story: "is still refused", versions: [REFUSED], is: "replaced" },
  {
    story: "has run before a purge, and is refused now",
    versions: [WRITES, "purge", REFUSED],
    is: "kept",
  },
  {
    story: "has waited for a secret, and run before a purge",
    versions: [WRITES, "secret", "purge"],
    is: "kept",
  },
])("the node of a task with a host path that $story is $is", async ({ versions, is }) => {
  const world = await WholeCluster.deployed(SHIPPED.init());
  const { nomad, clock, aws } = world;
  const [id] = world.serving();
  if (versions.includes("secret")) nomad.setJobFault("notes", { how: "template" });
  for (const version of versions) {
    if (version === "purge") {
      nomad.stopJob("notes");
      await clock.advance(30);
      for (const each of [...nomad.state.ofJob("default/notes")]) nomad.state.remove(each);
    } else if (version === "secret") nomad.setJobFault("notes", undefined);
    else nomad.registerJob({ id: "notes", ...version });
    await clock.advance(200);
  }

  world.ask("Replace Nodes", { nodes: [id] });
  await clock.advance(600);

  expect(aws.ec2.get(id).state === "running" ? "kept" : "replaced").toBe(is);
});
