import * as fc from "fast-check";
import { DRAIN_META_KEY } from "../../core/contracts/names.ts";
import type { JobInput, ModelJob } from "../../local/nomad/job.ts";
import { type Happening, interruptSpot } from "./operations.ts";
import { askFor, RUNBOOK_OPERATIONS } from "./runbooks.ts";
import { cordonedByRolls } from "./services.ts";
import type { World } from "./world.ts";

/** Something that happens to a service. @param number matters to some. */
const toService = (
  number: fc.Arbitrary<number>,
  happen: (world: World, job: ModelJob, number: number) => string | undefined,
) =>
  fc.tuple(fc.nat({ max: 2 }), number).map(
    ([nth, number]): Happening =>
      (world) => {
        const all = [...world.cluster.nomad.state.jobs.values()].filter(
          ({ type }) => type === "service",
        );
        const job = all[nth % all.length];
        return job && happen(world, job, number);
      },
  );

const lasts = fc.integer({ min: 60, max: 1_200 });

/** What jobs and their owners do. */
export const JOB_OPERATIONS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "a copy fails": toService(lasts, (world, job, seconds) => {
    const { nomad } = world.cluster;
    const copy = nomad.serving(job.id).at(-1);
    if (!copy || !job.check) return undefined;
    world.changeJob(job.id);
    nomad.setFailing(copy);
    world.later(seconds, () => nomad.setFailing(copy, false));
    return `${job.id} on ${copy.nodeName} fails its checks for ${seconds} s`;
  }),
  "new copies fail": toService(lasts, (world, job, seconds) => {
    const { nomad } = world.cluster;
    if (!job.check) return undefined;
    const end = nomad.onAllocationChange((copy) => {
      if (copy.job.id !== job.id || copy.clientStatus !== "pending") return;
      nomad.setFailing(copy);
      world.later(seconds, () => nomad.setFailing(copy, false));
    });
    world.later(seconds, end);
    return `for ${seconds} s, new copies of ${job.id} take as long to pass their checks`;
  }),
  canary: toService(lasts, (world, job, seconds) => {
    const { nomad } = world.cluster;
    const deploy = (changes: Partial<JobInput>) => {
      const first = world.setting.jobs.find(({ id }) => id === job.id);
      world.changeJob(job.id);
      nomad.registerJob({ id: job.id, ...first, count: world.counts.get(job.id), ...changes });
    };
    const neverHealthy = seconds % 2 === 0;
    deploy({ image: `after ${job.version}`, canaries: 1, neverHealthy });
    world.later(seconds, () => deploy({}));
    // In half of the stories, a node with one of its replicas is to be drained meanwhile.
    const host = seconds % 4 < 2 && world.hostsOf(job.id)[0];
    if (host) world.later(55, () => drain(world, host));
    return `${job.id} gets a ${neverHealthy ? "failing" : "healthy"} canary, and is reverted after ${seconds} s`;
  }),
  "owner scales": toService(fc.integer({ min: 1, max: 4 }), (world, job, count) => {
    const { nomad } = world.cluster;
    if (nomad.deploymentOf(job) === "running") return undefined;
    world.changeJob(job.id);
    world.counts.set(job.id, count);
    nomad.scaleJob(job, count);
    return `its owner scales ${job.id} to ${count}`;
  }),
  "count left raised": toService(fc.nat({ max: 3 }), (world, job, nth) => {
    const { nomad } = world.cluster;
    const isSingle = job.meta.drover_surge && job.count === 1;
    if (!isSingle || nomad.deploymentOf(job) === "running") return undefined;
    world.changeJob(job.id);
    world.counts.set(job.id, 2);
    nomad.scaleJob(job, 2, { [DRAIN_META_KEY]: "given up", drover_node: world.instances[nth % 3] });
    return `an earlier drain has left the count of ${job.id} at 2`;
  }),
  "host volumes": fc.integer({ min: 1, max: 2 }).map(
    (count): Happening =>
      (world) => {
        const { nomad } = world.cluster;
        if (world.counts.has("db")) return undefined;
        for (const node of nomad.state.nodes.values()) Object.assign(node, { hostVolumes: ["db"] });
        world.changeJob("db");
        world.counts.set("db", nomad.registerJob({ id: "db", count, hostVolume: "db" }).count);
        return `every node gets a host volume, and ${count} copies of db write to it`;
      },
  ),
  "Spot warning in a cordon": fc.tuple(RUNBOOK_OPERATIONS.roll, fc.nat({ max: 10 })).map(
    ([roll, seconds]): Happening =>
      (world) => {
        if (!world.setting.spot) return undefined;
        const end = world.cluster.nomad.onChange((change) => {
          if (change.kind !== "node" || change.node.eligible) return;
          const hasDisk = world.cluster.nomad
            .runningOn(change.node.id)
            .some(({ job }) => job.disk.migrate);
          if (!hasDisk || !cordonedByRolls(world).includes(change.node)) return;
          end();
          world.later(seconds, () => interrupt(world, world.instanceOf(change.node.id)));
        });
        return roll(world);
      },
  ),
};

function drain(world: World, id: string): void {
  if (world.isServing(id)) world.tell(askFor(world, id, { runbook: "Drain Nodes", lasts: 1_800 }));
}

function interrupt(world: World, id: string | undefined): void {
  if (!id || !world.isServing(id)) return;
  world.tell(`${interruptSpot(world, id)}, while a roll has cordoned it`);
}
