import { countFailure } from "../cluster/failed-calls.ts";
import { type NomadNode, type NomadServer, SERF_HEALTH } from "../cluster/ports/cluster.ts";
import type { Subject } from "../cluster/subject.ts";
import { volumePath } from "../contracts/config/volumes.ts";
import type { Progress } from "../contracts/stored/node-item.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { PortError } from "../engine/ports/index.ts";
import { describeUsage, describeVolume, hasFailed, keptVolumesIn } from "./kept-volumes.ts";
import { brokenDrivers, isFull, type Signs, signsOfChecks } from "./signs.ts";

/** What earlier diagnoses of the node have stored. */
type History = NonNullable<Progress["heal"]>;

/** Reads the usage of the node's allocation disk. If the client does not respond, a full disk does not count as recovered. */
export async function readDiskSpace(
  subject: Subject,
  node: NomadNode | undefined,
  { condition }: History,
): Promise<Reading<Pick<Signs, "disk">>> {
  const disk = node?.status === "ready" ? await subject.ports.nomad.disk(node.id) : undefined;
  if (!disk) {
    const wasFull = condition?.verdict === "disk-full";
    return {
      signs: { disk: wasFull ? "unknown" : "none" },
      said: "its Nomad client reports no disk usage",
    };
  }
  const volumes = keptVolumesIn(subject.config, subject.group).map((volume) =>
    describeVolume(volume.name, disk.mounts.get(volumePath(volume))),
  );
  const said = [describeUsage(disk), ...volumes].join("; ");
  return { signs: { disk: isFull(disk) ? "full" : "ok" }, said };
}

/**
 * The node's unhealthy task drivers. Drivers that were seen earlier also count, since after an agent restart Nomad no
 * longer detects a driver whose daemon is dead.
 */
export function driversToHeal(
  { policies }: Subject,
  node: NomadNode,
  { drivers = [] }: History,
): string[] {
  const detected = [...Object.keys(node.drivers), ...drivers];
  return brokenDrivers(node, policies.join.drivers ?? [...new Set(detected)]);
}

/** A node that has recovered this often within `RECOVERIES_SECONDS` is flapping. */
const MAX_RECOVERIES = 5;
const RECOVERIES_SECONDS = 86_400;

/** The times within the last day at which the node has recovered from a fault of its own, rather than from an outage. */
export function recentRecoveries({ recoveries = [] }: History, now: Date): Date[] {
  return recoveries.filter((at) => secondsBetween(at, now) < RECOVERIES_SECONDS);
}

/** Whether the node is flapping, and so is replaced even if currently healthy. */
export function recoversTooOften(history: History, now: Date): boolean {
  return recentRecoveries(history, now).length >= MAX_RECOVERIES;
}

/** The result of reading one source: as `signs` for the conditions, and as a text for the journal (`said`). */
export interface Reading<Part extends Partial<Signs>> {
  readonly signs: Part;
  readonly said: string;
}

/** Reads one source. An error makes its signs unknown. */
export async function readSource<Of extends Subject, Part extends Partial<Signs>>(
  subject: Of,
  read: (subject: Of) => Promise<Reading<Part>>,
  unknown: Part,
): Promise<Reading<Part>> {
  try {
    return await read(subject);
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    countFailure(error, subject);
    return { signs: unknown, said: `can't be read: ${error.message}` };
  }
}

export async function readMachine(subject: Subject): Promise<Reading<Pick<Signs, "machine">>> {
  const instance = await subject.ports.compute.instance(subject.instanceId);
  if (!instance) return { signs: { machine: "gone" }, said: "EC2 knows no such instance" };
  const { state, zone, lifeCycle } = instance;
  return { signs: { machine: state }, said: `${state}, ${lifeCycle}, in ${zone}` };
}

/** EC2's status checks, which exist only for running instances. */
export async function readChecks(
  subject: Subject,
): Promise<Reading<Pick<Signs, "system" | "instance" | "attachedEbs">>> {
  const status = await subject.ports.compute.status(subject.instanceId);
  const none = "not-applicable";
  const { system = none, instance = none, attachedEbs = none } = status ?? {};
  const said = `system ${system}, instance ${instance}, attached EBS ${attachedEbs}`;
  return {
    signs: { system, instance, attachedEbs },
    said: status ? said : "EC2 reports no status checks",
  };
}

export type ConsulReading = Reading<
  Pick<Signs, "consul" | "checks" | "requiredChecks" | "failedVolumes">
>;

/** What only the caller knows about the node's Consul agent. */
interface ConsulAgent {
  /** The agent was in Consul's catalog before. */
  readonly wasThere: boolean;
  readName(): Promise<string | undefined>;
  checkToken(): Promise<"lost" | undefined>;
}

const NO_CHECKS = signsOfChecks([], []);

/** Reads the instance's Consul agent and its node's other checks. Warnings and maintenance mode count as healthy. */
export async function readConsulAgent(
  subject: Subject,
  agent: ConsulAgent,
): Promise<ConsulReading> {
  const { consul } = subject.ports;
  if (!consul) return { signs: { consul: "none", ...NO_CHECKS }, said: "is not configured" };
  const name = await agent.readName();
  if (!name) {
    return { signs: { consul: "none", ...NO_CHECKS }, said: "EC2 does not show the host name" };
  }
  const all = await consul.checks(name);
  const ofNode = all.filter(({ serviceId }) => serviceId === null);
  const serf = ofNode.find(({ id }) => id === SERF_HEALTH);
  if (!serf) return readingWithoutAgent(agent, name);
  const shown = ofNode.filter((each) => each === serf || each.status !== "passing");
  const said = shown.map(({ id, status }) => `${id} ${status}`).join(", ");
  const critical = ofNode.filter((each) => each !== serf && each.status === "critical");
  const failedVolumes = keptVolumesIn(subject.config, subject.group).flatMap((volume) =>
    hasFailed(volume, all) ? volume.name : [],
  );
  const checks = { ...signsOfChecks(critical, subject.policies.heal.checks ?? []), failedVolumes };
  if (serf.status !== "passing") return { signs: { consul: "failed", ...checks }, said };
  if ((await agent.checkToken()) !== "lost") return { signs: { consul: "alive", ...checks }, said };
  return {
    signs: { consul: "tokenless", ...checks },
    said: `${said}; its ACL token does not exist`,
  };
}

// The agent counts as missing only if it was in the catalog before.
function readingWithoutAgent({ wasThere }: ConsulAgent, name: string): ConsulReading {
  const said = wasThere ? `no longer knows node ${name}` : `has no agent of node ${name}`;
  return { signs: { consul: wasThere ? "missing" : "none", ...NO_CHECKS }, said };
}

/**
 * The leader and its term. Every election restarts the heartbeat timers, even if the same server wins it.
 * @returns undefined if there is no leader.
 */
export function leaderAndTermOf(servers: readonly NomadServer[]): string | undefined {
  const leader = servers.find((server) => server.leader);
  return leader && `${leader.address} in term ${leader.term}`;
}
