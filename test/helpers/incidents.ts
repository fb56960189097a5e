import { readFileSync } from "node:fs";
import { parse } from "yaml";
import { SWEEP_ITEM } from "../../core/contracts/stored/table.ts";
import type { MachineImage } from "../../local/machines/world.ts";
import { AttachedCluster } from "../simulation/season/attached.ts";
import { Functions } from "../simulation/season/functions.ts";
import { AS_FOUND } from "./attached.ts";
import { SHIPPED, WholeCluster } from "./whole-cluster.ts";

export const NO_NOMAD = { failure: { kind: "no-nomad" } } as const;
export type Stage = Awaited<ReturnType<typeof created>>;

/** A cluster that Drover has created, with the same handles as `attached`. */
export async function created(file = SHIPPED.init()) {
  const world = await WholeCluster.deployed(file);
  return {
    ...handlesOf(world, world.pool(), 40_000),
    setImage: (image?: MachineImage) => world.setImage("default", image),
    hasCounted: (metric) => world.metricValues(metric).some(Boolean),
  };
}

/** A team's own group of three, with healing and without a launch hook. */
export async function attached(settings = {}, policies = {}): Promise<Stage> {
  const file = readFileSync(new URL("../simulation/season/attached.yaml", import.meta.url), "utf8");
  const groups = [{ name: "clients", ...AS_FOUND.policies, ...policies }];
  const world = new AttachedCluster({ ...parse(file), groups, ...settings });
  const counted = new Set<string>();
  new Functions(world, { put: (_, metric, value) => value && counted.add(metric) }, false);
  for (const name of ["server-2", "server-3"]) world.nomad.servers.start(name);
  await world.deploy();
  const resources = { cpu: 5_000, memoryMb: 6_700, diskMb: 42_000 };
  return {
    ...handlesOf(world, world.groupOf("clients"), 4_000),
    setImage: (image) =>
      world.machines.setImage("clients", {
        ...AS_FOUND.image,
        consul: true,
        isNamedAfterHost: true,
        resources,
        ...image,
      }),
    hasCounted: (metric) => counted.has(metric),
  };
}

function handlesOf(world: WholeCluster, group, memoryMb: number) {
  const { aws, nomad, clock } = world;
  const pass = (minutes: number) => clock.advance(minutes * 60);
  return {
    ...{ world, aws, nomad, group, pass },
    /** A service whose replica needs a node of its own. */
    run: (id: string, more = {}) => nomad.registerJob({ id, check: true, memoryMb, ...more }),
    hostOf: (job: string) =>
      [...group.members.keys()].find((id) => world.nodeId(id) === nomad.serving(job)[0].nodeId),
    /** The mails of the next minutes. */
    async mailsWithin(minutes: number): Promise<string[]> {
      const before = aws.mails.length;
      await pass(minutes);
      return aws.mails.slice(before).map(({ text }) => text);
    },
    causes: () => world.table.get(SWEEP_ITEM).report.causes ?? [],
  };
}
