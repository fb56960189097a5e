import { plusSeconds } from "../../../local/clock.ts";
import { TimeAndChance } from "../../../local/server-model.ts";
import { stopDocker } from "../../helpers/twin-pool.ts";
import { SERVICES, type Story, type Twin } from "./cluster.ts";

export const RETIREMENT_SECONDS = 3_000;

/** Each incident may return its repairs. */
export const INCIDENTS: Record<string, (world: Twin, id: string) => unknown> = {
  "scale-in": (w, id) => w.groups.terminateInstance(id, true),
  "Spot warning": (w, id) => w.aws.ec2.interruptSpot(id),
  "Spot warning for a zone": (w, id) => w.zoneOf(id).map((each) => w.aws.ec2.interruptSpot(each)),
  "power loss": (w, id) => w.aws.ec2.terminate(id),
  "failed status check": (w, id) => w.failHost(id),
  "marked unhealthy": (w, id) => {
    w.nomad.setFault(w.nodeId(id), { how: "check", hitsRunning: true });
    w.clock.in(90, () => w.isUp(id) && w.groups.setInstanceHealth(id, false, false));
  },
  "stalled EBS": (w, id) => {
    w.aws.ec2.impair(id, "attachedEbs");
    return [w.cut(id), () => w.aws.ec2.recover(id)];
  },
  stop: (w, id) => w.aws.ec2.stop(id),
  reboot: (w, id) => w.aws.ec2.reboot(id),
  "hung host": (w, id) => {
    void w.hang(id, "curable");
    return () => w.isUp(id) && w.aws.ec2.isHung(id) && w.aws.ec2.requestReboot(id);
  },
  "dead agent": (w, id) => w.stopAgent(id),
  "dead Docker": stopDocker,
  "full disk": (w, id) => {
    const set = (percent: number, fault?: object) => {
      w.nomad.setDiskUsed(w.nodeId(id), percent);
      w.nomad.setFault(w.nodeId(id), fault);
    };
    set(100, { how: "driver" });
    return () => set(20);
  },
  "network cut": (w, id) => w.cut(id),
  retirement: (w, id) =>
    w.aws.ec2.schedule(id, {
      code: "instance-retirement",
      notBefore: plusSeconds(w.clock.now(), RETIREMENT_SECONDS),
    }),
  "instance refresh": (w) => w.refresh(),
  "blue/green": (w) => {
    const old = w.group.name;
    w.createGroup({});
    // Terraform waits until the instances are in service; a careful team waits for their nodes.
    w.clock.in(w.story.lasts < 600 ? 15 : 180, () => w.groups.destroyGroup(old));
  },
  "bad release": (w) => w.release("crash"),
  "registry away": (w) => w.release("pull"),
  "dependency away": (w) =>
    ["web", "wiki", "api"].map((job) => {
      w.nomad.setJobFault(job, { how: "check", hitsRunning: true });
      return () => w.nomad.setJobFault(job, undefined);
    }),
  "election and power loss": (w, id) => {
    if (w.nomad.servers.leader) w.nomad.changeLeader();
    w.aws.ec2.terminate(id);
  },
  "Nomad away": (w) => w.stopServers(),
  "scale-in, Nomad away": (w, id) => [w.stopServers(), w.groups.terminateInstance(id, true)],
  "operator's drain": (w, id) => {
    const drain = (spec: object | null) => {
      const node = w.nomad.node(w.nodeId(id));
      if (node) w.nomad.writes.drain(node, spec, { markEligible: !spec, meta: null });
    };
    drain({ deadlineNanoseconds: 120e9, ignoreSystemJobs: false });
    w.clock.in(150, () => w.stopAgent(id));
    return [() => w.startAgent(id), () => drain(null)];
  },
  "zone loss": (w, id) => {
    w.groups.setExhaustedZones(w.group.name, [w.aws.ec2.get(id).zone]);
    for (const each of w.zoneOf(id)) w.failHost(each);
  },
  "zone cut": (w, id) => w.zoneOf(id).map((each) => w.cut(each)),
  "full pool": (w) => {
    w.nomad.registerJob({ id: "rush", count: 8 * w.story.nodes, memoryMb: 1_000 });
    return () => w.nomad.stopJob("rush");
  },
};

/** The table has these only with some workloads, and no seed draws them. */
export const SINGLE_INCIDENTS: typeof INCIDENTS = {
  "hung host beside Drain Nodes": (w, id) => {
    // Drover drains no node of a full pool. So the pool gets a spare node, and is full again once that is drained.
    w.groups.setDesiredCapacity(w.group.name, w.story.nodes + 1);
    w.clock.in(180, () => w.drainForDays(w.working().at(-1)));
    w.clock.in(300, () => void w.hang(id, "lasting"));
  },
  roll: (w) => w.roll(),
  "registry away for 90 minutes": (w) => {
    w.nomad.setJobFault("wiki", { how: "pull" });
    for (const each of w.nomad.serving("wiki")) w.nomad.failAllocation(each);
    return () => w.nomad.setJobFault("wiki", undefined);
  },
};

const USUAL = { seed: 1, nodes: 6, warmUp: 30, isFull: false };
const WORKLOADS = {
  "single replica": { ...USUAL, hits: "wiki", lasts: 2_700, at: 7 },
  "full pool": { ...USUAL, hits: "api", lasts: 180, at: 31, isFull: true },
  database: { ...USUAL, hits: "db", lasts: 1_200, at: 53 },
};

const UNPINNED = { ...WORKLOADS.database, incident: "network cut", isUnpinned: true };

const BESIDE_A_SLOW_NOMAD = [
  ["Spot warning", "full pool"],
  ["zone loss", "full pool"],
  ["roll", "single replica"],
] as const;

/** Every incident with every workload, and a database that Nomad can start elsewhere without its data. */
export const TABLE: readonly Story[] = [
  ...Object.keys(INCIDENTS).flatMap((incident) =>
    Object.entries(WORKLOADS).map(([workload, rest]) => ({ ...rest, workload, incident })),
  ),
  { ...UNPINNED, workload: "unpinned database" },
  { ...UNPINNED, workload: "unpinned database in a full pool", isFull: true },
  {
    ...UNPINNED,
    incident: "hung host",
    workload: "unpinned database in a full pool",
    isFull: true,
  },
  {
    ...WORKLOADS["single replica"],
    incident: "retirement",
    workload: "load balancer",
    hasLoadBalancer: true,
  },
  { ...WORKLOADS["full pool"], incident: "hung host beside Drain Nodes", workload: "full pool" },
  {
    ...WORKLOADS["single replica"],
    incident: "registry away for 90 minutes",
    workload: "single replica",
    lasts: 5_400,
  },
  ...[500, 1_500].flatMap((nomadMs) =>
    BESIDE_A_SLOW_NOMAD.map(([incident, workload]) => ({
      ...{ ...WORKLOADS[workload], incident, nomadMs },
      workload: `${workload}, Nomad at ${nomadMs} ms`,
    })),
  ),
];

export const chanceOf = (seed: number): (() => number) => new TimeAndChance(undefined, seed).chance;

/** The incidents take turns, each in a random cluster. */
export function drawStory(seed: number): Story {
  const chance = chanceOf(7_919 * seed);
  const pick = <Item>(...all: Item[]): Item => all[Math.floor(chance() * all.length)];
  const names = Object.keys(INCIDENTS);
  return {
    incident: names[seed % names.length],
    workload: `seed ${seed}`,
    seed,
    nodes: pick(3, 4, 6, 8),
    warmUp: pick(5, 30, 90),
    isFull: pick(false, false, true),
    hits: pick(...SERVICES.filter((job) => job !== "logs")),
    lasts: pick(180, 480, 900, 1_200, 2_700),
    at: Math.floor(chance() * 60),
  };
}
