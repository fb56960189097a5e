import * as fc from "fast-check";
import { isHybrid } from "../../core/contracts/ids.ts";
import { NODE_MB } from "./capacity.ts";
import type { Happening } from "./operations.ts";
import { hasLocalData } from "./policy.ts";
import { SITE } from "./setting.ts";
import type { Broken, Invariant, World } from "./world.ts";

// A site shares the pool of a convergence story. Its link fails, and its machines come and go.

const machinesOf = ({ cluster }: World) => cluster.machines.atSite(SITE.name);

/** @param times with as long a pause in between. */
export function linkIsCut(seconds: number, times = 1): Happening {
  return (world) => {
    for (let n = 0; n < 2 * times; n++)
      world.later(n * seconds, () => world.cluster.setLink(SITE.name, n % 2 === 1));
    return `the link to the site is cut for ${seconds} s, ${times} times`;
  };
}

function linkIsOneWay(seconds: number): Happening {
  return (world) => {
    const { siteNetwork } = world.cluster.aws;
    const addresses = machinesOf(world).map(({ instance }) => instance.privateIpAddress);
    for (const address of addresses) siteNetwork.setFirewall(address, {});
    world.later(seconds, () => {
      for (const address of addresses) siteNetwork.setFirewall(address);
    });
    return `the VPC does not reach the site for ${seconds} s`;
  };
}

function machineIsCollected(seconds: number): Happening {
  return async (world) => {
    const { nomad } = world.cluster;
    const machine = machinesOf(world).find(({ isLinked }) => isLinked);
    if (!machine) return undefined;
    const { id } = machine.instance;
    await machine.goDown();
    nomad.powerOff(machine.nomad.nodeId);
    world.later(seconds, () => {
      nomad.identities.unheard(machine.nomad.nodeId, new Date(0));
      const node = world.findNode(id);
      if (node) nomad.purge(node);
      machine.comeUp("kept");
    });
    return `${id} is off for ${seconds} s, its identity expires, and its node is collected`;
  };
}

const seconds = fc.constantFrom(60, 400, 2_400, 7_200);

export const SITE_FAULTS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "the link is cut": seconds.map((each) => linkIsCut(each)),
  "the link comes and goes": fc.constantFrom(45, 300, 700).map((each) => linkIsCut(each, 4)),
  "the link works one way": seconds.map(linkIsOneWay),
  "a machine is collected": seconds.map(machineIsCollected),
};

export const SITE_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "no machine is harmed for being unreachable": { watch: harmsUnreachable },
  "in the end every machine of the site works": {
    atEnd: (world) =>
      machinesOf(world)
        .map(({ instance }) => instance.id)
        .filter((id) => world.findNode(id)?.status !== "ready" || !world.findNode(id).eligible),
  },
  "in the end no replica is in AWS that could return": { atEnd: couldReturn },
  "no replica goes back and forth": { watch: movesTooOften },
};

/** A pass may have probed just before. */
const NOTICE_SECONDS = 60;

function harmsUnreachable(world: World, broken: Broken): void {
  const linkedAt = new Map<string, number>();
  const look = () => {
    for (const { instance, isLinked } of machinesOf(world))
      if (isLinked) linkedAt.set(instance.id, +world.clock.now());
    world.clock.in(10, look);
  };
  look();
  world.between.add((carryOut, name, [target, value]) => {
    const id = name.startsWith("nomad.")
      ? world.cluster.nomad.node(`${target}`)?.name
      : `${target}`;
    const isHarm =
      /^(commands.restart|nomad.(drain|purge))$/.test(name) ||
      (name === "nomad.setEligibility" && !value);
    const away = +world.clock.now() - (linkedAt.get(id) ?? Number.POSITIVE_INFINITY);
    if (isHarm && away > NOTICE_SECONDS * 1_000) broken(`${name} for ${id}`);
    return carryOut();
  });
}

function couldReturn(world: World): string[] {
  const atSite = machinesOf(world).map(({ instance }) => world.running(instance.id));
  const fits = (job, others) =>
    others.reduce((sum, each) => sum + each.job.memoryMb, job.memoryMb) <= NODE_MB &&
    !(job.distinctHosts && others.some((each) => each.job.id === job.id));
  return world
    .members()
    .flatMap((id) => world.running(id))
    .filter(({ job }) => job.type === "service" && job.count > 1)
    .filter(({ job }) => !job.meta.drover_keep_node && !hasLocalData(world, job))
    .filter(({ job }) => atSite.some((others) => fits(job, others)))
    .map(({ job, nodeName }) => `${job.id} is on ${nodeName}`);
}

/** Each fault of a story can send it to AWS, and the link comes back four times in one. */
const MAX_MOVES = 6;

function movesTooOften(world: World, broken: Broken): void {
  const { nomad } = world.cluster;
  const moves = new Map<string, number>();
  const stopAllocation = nomad.stopAllocation.bind(nomad);
  nomad.stopAllocation = (allocation) => {
    const { job, number, nodeName } = allocation;
    const name = `${job.id}[${number}]`;
    moves.set(name, (moves.get(name) ?? 0) + 1);
    if (isHybrid(nodeName)) broken(`${name} is moved away from the site`);
    if (moves.get(name) > MAX_MOVES) broken(name);
    stopAllocation(allocation);
  };
}
