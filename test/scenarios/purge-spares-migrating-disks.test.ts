// On the pinned Nomad, the replacement of an allocation with a migrating disk never starts if the old node has been purged.
import { expect, it } from "vitest";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const disk = { sticky: true, migrate: true };

async function running(job) {
  const world = await WholeCluster.deployed(SHIPPED.production());
  const { nomad, clock } = world;
  nomad.registerJob({ disk, ...job });
  await clock.advance(120);
  const serving = () => nomad.serving(job.id, job.namespace);
  const [allocation] = serving();
  const host = world.serving().find((each) => world.nodeId(each) === allocation.nodeId);
  async function expectRepaired() {
    await clock.until(() => serving().some(({ id }) => id !== allocation.id), 15 * 60);
    await clock.until(() => !nomad.node(allocation.nodeId), 15 * 60);
  }
  return { world, nomad, clock, ec2: world.aws.ec2, allocation, host, expectRepaired };
}

it("a service returns after its host and Nomad's leader have ended together", async () => {
  const { nomad, ec2, host, expectRepaired } = await running({ id: "search" });
  ec2.terminate(host);
  nomad.changeLeader();
  await expectRepaired();
});

it("a service returns that waited to be rescheduled when its host ended", async () => {
  const job = { id: "search", restarts: { attempts: 0 }, reschedule: { delaySeconds: 600 } };
  const { nomad, clock, ec2, allocation, host, expectRepaired } = await running(job);
  nomad.failAllocation(allocation);
  await clock.advance(5);
  ec2.terminate(host);
  await expectRepaired();
});

it.each([
  ["stopped", (nomad) => nomad.stopJob("search")],
  ["scaled to zero", (nomad, job) => nomad.registerJob({ ...job, disk, count: 0 })],
])("the failure of a job that has been %s delays no purge", async (_, end) => {
  const job = { id: "search", restarts: { attempts: 0 }, reschedule: { delaySeconds: 600 } };
  const { nomad, clock, ec2, allocation, host } = await running(job);
  nomad.failAllocation(allocation);
  await clock.advance(5);
  end(nomad, job);
  ec2.terminate(host);
  await clock.advance(120);
  expect(nomad.node(allocation.nodeId)).toBeUndefined();
});

it("the old node stays while the replacement is pending, since its client may not have looked it up yet", async () => {
  const { world, nomad, clock, ec2, allocation, host, expectRepaired } = await running({
    id: "search",
  });
  const others = world
    .serving()
    .filter((each) => each !== host)
    .map((each) => world.nodeId(each));
  for (const id of others) nomad.setFault(id, { how: "download", jobs: ["search"] });
  ec2.terminate(host);
  await clock.advance(120);
  expect(nomad.node(allocation.nodeId).status).toBe("down");
  for (const id of others) nomad.setFault(id, undefined);
  await expectRepaired();
});
