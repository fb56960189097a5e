import { addSeconds } from "../../../core/contracts/util/time.ts";
import { DAY, HOUR, type SeasonCluster } from "./cluster.ts";
import { servicePool, spotPool } from "./owner.ts";

/** The faults repeat after so many days. That is far more often than machines fail. */
export const CYCLE_DAYS = 91;

/** Something that happens to one machine on a fixed day. */
export interface Fault {
  readonly day: number;
  /** UTC. @default 15, under load and after the patching window */
  readonly hour?: number;
  /** The machine's pool, or `servers`. A cluster without such a pool is spared. */
  readonly pool: (world: SeasonCluster) => string | undefined;
  readonly strike: (world: SeasonCluster, id: string) => unknown;
  /** The machine has to be gone before the fault counts as repaired. */
  readonly endsMachine?: true;
  /** Nobody can repair it for so long. */
  readonly lastsSeconds?: number;
}

const services = (world: SeasonCluster) => servicePool(world).name;
const servers = () => "servers";
const ingress = ({ config }: SeasonCluster) => config.platform?.ingress?.pool;

const reboot: Fault["strike"] = ({ aws }, id) => aws.ec2.reboot(id);
const retirement = {
  endsMachine: true,
  strike: ({ aws, clock }, id) =>
    aws.ec2.schedule(id, {
      code: "instance-retirement",
      notBefore: addSeconds(clock.now(), 14 * DAY),
    }),
} satisfies Partial<Fault>;
const hostFailure = { endsMachine: true, strike: failHost } as const;

export const FAULTS: Readonly<Record<string, Fault>> = {
  "a client's Nomad hangs": {
    day: 2,
    pool: services,
    strike: (world, id) => world.killAgent(id, "nomad"),
  },
  "a client's Consul dies": {
    day: 5,
    pool: services,
    strike: (world, id) => world.killAgent(id, "consul"),
  },
  "a client reboots": { day: 8, pool: services, strike: reboot },
  "a Spot instance is interrupted": {
    day: 11,
    hour: 3,
    pool: (world) => spotPool(world)?.name,
    endsMachine: true,
    strike: ({ aws }, id) => aws.ec2.interruptSpot(id),
  },
  "a client is retired": { day: 14, pool: services, ...retirement },
  "a client's host fails": { day: 18, pool: services, ...hostFailure },
  "a server's Nomad hangs": {
    day: 21,
    pool: servers,
    strike: (world, id) => world.servers.rafts.nomad.stop(id),
  },
  "a server reboots": { day: 25, pool: servers, strike: reboot },
  "a server is retired": { day: 28, pool: servers, ...retirement },
  "a server's host fails": { day: 32, pool: servers, ...hostFailure },
  "the host of an ingress node fails": { day: 35, pool: ingress, ...hostFailure },
  "an instance ends, and EC2 has no capacity for two hours": {
    day: 39,
    pool: (world) => ingress(world) ?? services(world),
    lastsSeconds: 2 * HOUR,
    strike(world, id) {
      const { autoScaling } = world.aws;
      const { group } = autoScaling.findMember(id);
      autoScaling.setLacksCapacity(group);
      world.clock.in(2 * HOUR, () => autoScaling.setLacksCapacity(group, false));
      world.aws.ec2.terminate(id);
    },
  },
};

async function failHost(world: SeasonCluster, id: string): Promise<void> {
  world.aws.ec2.impair(id, "system");
  world.aws.managedNodes.stopAgent(id);
  if (world.poolOf(id) === "servers") {
    for (const raft of Object.values(world.servers.rafts)) raft.stop(id);
    return;
  }
  world.nomad.powerOff(world.nodeId(id));
  await Promise.all([world.breakAgent(id, "nomad"), world.breakAgent(id, "consul")]);
}

/** The machine whose fault hurts most: Nomad's leader, or the client with the most allocations. */
export function victimIn(world: SeasonCluster, pool: string): string | undefined {
  if (pool === "servers") return world.servers.rafts.nomad.leader;
  return world
    .inService(pool)
    .toSorted((a, b) => world.running(b).length - world.running(a).length)[0];
}

/** Amazon Linux has a release about every two weeks. One of six does not boot. */
export function publishImages(world: SeasonCluster): void {
  let number = 0;
  world.repeat(3 * DAY + 20 * HOUR, 14 * DAY, () => {
    const image = `ami-${String(++number).padStart(17, "a")}`;
    if (number % 6 === 3) world.badImages.add(image);
    world.publish(image);
    world.tell(
      `image ${image} is published${world.badImages.has(image) ? ", and does not boot" : ""}`,
    );
  });
}
