import { keepsDisks } from "../../core/contracts/config/disruption.ts";
import { hasLocalData } from "./policy.ts";
import type { Broken, World } from "./world.ts";

/** Calls back before Drover ends an instance on which jobs have data that nobody has given up. Each replica may be a shard. */
function onLoss(world: World, listener: (id: string, jobs: string) => void): void {
  world.between.add((carryOut, name, [argument]) => {
    const id = String(argument);
    if (!world.endsInstance(name, id)) return carryOut();
    const jobs = [...(world.dataOn.get(id) ?? [])].filter(
      (job) => hasLocalData(world, job) && !world.accepted.has(`${id} ${job.id}`),
    );
    if (jobs.length > 0) listener(id, jobs.map((job) => job.id).join(", "));
    return carryOut();
  });
}

/** Drover only hastens the end of a host that fails EC2's status checks, which Auto Scaling replaces anyway. */
export function shardLost(world: World, broken: Broken): void {
  const { ec2 } = world.cluster.aws;
  onLoss(world, (id, jobs) => {
    const checks = (["system", "instance"] as const).map((check) => ec2.check(ec2.get(id), check));
    if (!checks.includes("impaired")) broken(`Drover ends ${id} with the data of ${jobs}`);
  });
}

/** Once the Recycle Bin rule acts, even that data is in the bin or in a snapshot. */
export function terminationLosesData(world: World, broken: Broken): void {
  if (!keepsDisks(world.config.groups[0])) return;
  const { volumes, snapshots } = world.cluster.aws.ec2;
  onLoss(world, (id, jobs) => {
    const isRuleNew = volumes.rules.some(({ actsAt }) => actsAt > world.clock.now());
    const hasSnapshot = snapshots.of(id).some(({ State }) => State === "completed");
    if (!isRuleNew && !volumes.wouldRetain(id) && !hasSnapshot)
      broken(`Drover ends ${id}, and loses the data of ${jobs}`);
  });
}
