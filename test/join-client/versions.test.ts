import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { MACHINES_POLICY } from "../../core/contracts/stored/introduction.ts";
import { deployVersions } from "../../local/servers/deployment.ts";
import { DEPLOYMENT } from "../helpers/certificates.ts";
import { SECRETS } from "../helpers/first-start.ts";
import { Launches } from "../helpers/launches.ts";
import { storeServerVersions } from "../helpers/versions.ts";

/** One client is in service, the servers run Nomad 2.0.6, and a second client is launched. */
function launch(nomad: string) {
  const world = new Launches({ config: { cluster: DEPLOYMENT.cluster } });
  const { aws, consul } = world.cluster;
  consul.access.putPolicy(MACHINES_POLICY, {});
  aws.secrets.create(SECRETS.consulGossipKey, JSON.stringify({ key: "key" }));
  storeServerVersions(world.ports.table, { nomad: "2.0.6" });
  const [group] = aws.autoScaling.groups();
  deployVersions(group, { nomad });
  return { world, group, id: world.launchOne() };
}

it("a client that is only a patch release ahead joins", async () => {
  const { world, id } = launch("2.0.7");
  expect(await world.finished(id)).toBe("joined");
});

it.for([
  [
    "the servers are upgraded",
    "joined",
    ({ world }) => storeServerVersions(world.ports.table, { nomad: "2.1.1" }),
  ],
  [
    "the last other client is lost",
    "joined",
    ({ world }) => world.cluster.aws.ec2.terminate(world.first),
  ],
  [
    "a job lacks capacity",
    "joined",
    ({ world }) => world.startWork({ id: "web", count: 2, distinctHosts: true }),
  ],
  ["its group is corrected", "abandoned", ({ group }) => deployVersions(group, { nomad: "2.0.6" })],
])("a client that is a release line ahead waits until %s: %s", async ([, outcome, happen]) => {
  const launched = launch("2.1.1");
  const { world, id } = launched;
  await world.clock.advance(2_000);
  expect(world.lifecycleState(id)).toBe("Pending:Wait");
  expect(world.traces(id)).toEqual([]);
  expect(world.metric(METRICS.heldOff)).toBeGreaterThan(0);
  await happen(launched);
  expect(await world.finished(id, 600)).toBe(outcome);
});
