import * as fc from "fast-check";
import type { Hang } from "../../local/machines/machines.ts";
import type { JobInput } from "../../local/nomad/job.ts";
import type { Happening } from "./operations.ts";
import type { Broken, Invariant, World } from "./world.ts";

// The host of a service's only data hangs in a cluster from `drover init`, and passes EC2's checks.

export const DATA_JOB: JobInput = {
  id: "notes",
  count: 1,
  memoryMb: 14_000,
  dockerVolumes: ["/srv/notes:/data"],
};

/** When the owner gives up a host that is still hung. */
const OWNER_SECONDS = 2 * 3_600;

const hungHosts = new WeakMap<World, Map<string, Hang>>();

/** Whether a hung host that has neither returned nor ended had a replica of the job. */
export function wasOnHungHost(world: World, jobId: string): boolean {
  const { state } = world.cluster.nomad;
  return [...(hungHosts.get(world)?.keys() ?? [])].some((id) => {
    const node = world.findNode(id);
    if (!node || node.status === "ready" || !world.runs(id)) return false;
    return state
      .onNode(node.id)
      .some(({ job, clientStatus }) => job.id === jobId && clientStatus === "lost");
  });
}

export function hostHangs(kind: Hang): Happening {
  return async (world) => {
    const id = world.hostsOf(DATA_JOB.id).find((each) => world.isServing(each));
    if (!id) return undefined;
    const { ec2 } = world.cluster.aws;
    hungHosts.get(world)?.set(id, kind);
    world.fallsSilent(id);
    await world.cluster.hang(id, kind);
    world.later(OWNER_SECONDS, () => {
      if (kind !== "lasting" || !world.runs(id)) return;
      world.endsWithin(id, 0);
      ec2.terminate(id);
      world.tell(`the owner terminates ${id}`);
    });
    return `${id} hangs with the data of ${DATA_JOB.id} (${kind})`;
  };
}

export const HANGS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "a host hangs": fc.constantFrom<Hang>("curable", "lasting", "unbootable").map(hostHangs),
};

export const HANG_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "Drover reboots only a hung host, once, and never gives up its data": { watch: watchHungHosts },
  "in the end a host that a reboot cures is back": {
    atEnd: (world) =>
      [...(hungHosts.get(world) ?? [])].flatMap(([id, kind]) =>
        kind === "curable" && world.findNode(id)?.status !== "ready" ? `${id} is not` : [],
      ),
  },
};

function watchHungHosts(world: World, broken: Broken): void {
  const hung = new Map<string, Hang>();
  hungHosts.set(world, hung);
  const rebooted = new Set<string>();
  world.between.add((carryOut, name, [argument]) => {
    const id = String(argument);
    if (hung.has(id) && world.endsInstance(name, id)) broken(`Drover ends ${id}`);
    if (name === "compute.reboot") {
      if (!hung.has(id) || rebooted.has(id)) broken(`Drover reboots ${id}`);
      rebooted.add(id);
    }
    return carryOut();
  });
}
