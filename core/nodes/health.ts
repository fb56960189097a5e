import type { CheckStatus, InstanceState } from "../cluster/ports/aws.ts";
import {
  type NodeDisk,
  type NomadNode,
  type NomadNodeStatus,
  type NomadServer,
  SERF_HEALTH,
} from "../cluster/ports/cluster.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { PortError } from "../engine/ports/index.ts";
import { bestNode, nodeName } from "./node.ts";
import { countFailure, type Pass } from "./pass.ts";

/**
 * Whether the node is healthy again, so that it need not be replaced. Without an answer from a source it is
 * not, nor if it has recovered too often. Neither the SSM agent matters, nor a critical check in Consul.
 */
export async function isWell(pass: Pass): Promise<boolean> {
  const no = "unknown" as const;
  const [checks, nomad, consul] = await Promise.all([
    readSource(pass, readChecks, { system: no, instance: no, attachedEbs: no }),
    readSource(pass, readStatus, { nomad: no, drivers: [], disk: no }),
    readSource(pass, readConsul, { consul: no, checks: [] }),
  ]);
  const { system, instance, attachedEbs } = checks.signs;
  const isSound = [system, instance, attachedEbs].every((c) => c !== "impaired" && c !== no);
  const isHeard = consul.signs.consul === "alive" || consul.signs.consul === "none";
  const doesWork = nomad.signs.nomad === "ready" && nomad.signs.drivers.length === 0;
  const hasSpace = nomad.signs.disk !== "full" && nomad.signs.disk !== no;
  return isSound && isHeard && doesWork && hasSpace && !recoversTooOften(pass);
}

// A node that was down is only ready again after a heartbeat.
async function readStatus(pass: Pass): Promise<Reading<Pick<Signs, "nomad" | "drivers" | "disk">>> {
  const node = await bestNode(pass);
  const nomad = node?.status ?? "missing";
  const { disk } = (await readDiskSpace(pass, node)).signs;
  return { signs: { nomad, drivers: node ? driversToHeal(pass, node) : [], disk }, said: nomad };
}

/** The disk of a node's allocations. Without an answer, one that was full does not count as recovered. */
export async function readDiskSpace(
  pass: Pass,
  node: NomadNode | undefined,
): Promise<Reading<Pick<Signs, "disk">>> {
  const disk = node?.status === "ready" ? await pass.ports.nomad.disk(node.id) : undefined;
  if (!disk) {
    const wasFull = pass.healing.condition?.verdict === "disk-full";
    return {
      signs: { disk: wasFull ? "unknown" : "none" },
      said: "its Nomad client does not tell",
    };
  }
  const said = `${disk.usedPercent}% used, ${disk.freeMegabytes} MB free, ${disk.inodesUsedPercent}% of the inodes used`;
  return { signs: { disk: isFull(disk) ? "full" : "ok" }, said };
}

/** Whether a disk has no room for another task. Nomad has removed ended allocations long before. */
export function isFull({ freeMegabytes, usedPercent, inodesUsedPercent }: NodeDisk): boolean {
  return (usedPercent >= 95 && freeMegabytes < 512) || inodesUsedPercent >= 99;
}

/**
 * The node's task drivers that are not healthy. After a restart of its agent Nomad no longer detects a driver whose
 * daemon is dead, so those that were seen before count, too.
 */
export function driversToHeal({ joinPolicy, healing }: Pass, node: NomadNode): string[] {
  const detected = [...Object.keys(node.drivers), ...(healing.drivers ?? [])];
  return brokenDrivers(node, joinPolicy.drivers ?? [...new Set(detected)]);
}

/**
 * The task drivers that a node needs and that are not healthy.
 * @param needed by the configuration. @default those that Nomad detects
 */
export function brokenDrivers(
  { drivers }: Pick<NomadNode, "drivers">,
  needed: readonly string[] = Object.keys(drivers),
): string[] {
  return needed.filter((name) => !drivers[name]);
}

/** A node that has recovered so often within this time will not stay healthy. */
const MAX_RECOVERIES = 5;
const RECOVERIES_SECONDS = 86_400;

/** The times within the last day at which the node has recovered from a problem that only it had. */
export function recentRecoveries({ healing, now }: Pass): Date[] {
  const all = healing.recoveries ?? [];
  return all.filter((at) => secondsBetween(at, now) < RECOVERIES_SECONDS);
}

/** Whether the node is replaced although it may be healthy at the moment. */
export function recoversTooOften(pass: Pass): boolean {
  return recentRecoveries(pass).length >= MAX_RECOVERIES;
}

/** The source could not be read, which never counts against the node. */
type Unknown = "unknown";

/** The state of a node, according to each source. */
export interface Signs {
  /** The instance's state in EC2; `gone`: EC2 does not know it. */
  readonly machine: InstanceState | "gone" | Unknown;
  /** EC2's status checks. */
  readonly system: CheckStatus | Unknown;
  readonly instance: CheckStatus | Unknown;
  readonly attachedEbs: CheckStatus | Unknown;
  /** Whether Systems Manager reaches the machine; `none`: its agent has never reported. */
  readonly ssm: "online" | "silent" | "none" | Unknown;
  readonly nomad: NomadNodeStatus | "missing" | Unknown;
  /** Task drivers of its Nomad node that are not healthy. */
  readonly drivers: readonly string[];
  /** The disk of its allocations; `none`: its client does not tell. */
  readonly disk: "ok" | "full" | "none" | Unknown;
  /** The Nomad leader is too new to know which clients are silent. */
  readonly hasNewLeader: boolean;
  /** Its Consul agent according to Serf; `none`: Drover knows of none. `tokenless`: alive, but its token is gone. */
  readonly consul: "alive" | "tokenless" | "failed" | "missing" | "none" | Unknown;
  /** Other checks of its Consul node that are critical. */
  readonly checks: readonly string[];
  /** It has recovered so often within a day that it will not stay healthy. */
  readonly recoversTooOften: boolean;
}

/** What one source says: as signs, and in words for the journal. */
export interface Reading<Part extends Partial<Signs>> {
  readonly signs: Part;
  readonly said: string;
}

/** Reads one source. An error makes its signs unknown. */
export async function readSource<Part extends Partial<Signs>>(
  pass: Pass,
  read: (pass: Pass) => Promise<Reading<Part>>,
  unknown: Part,
): Promise<Reading<Part>> {
  try {
    return await read(pass);
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    countFailure(error, pass);
    return { signs: unknown, said: `can't be read: ${error.message}` };
  }
}

export async function readMachine(pass: Pass): Promise<Reading<Pick<Signs, "machine">>> {
  const instance = await pass.ports.compute.instance(pass.instanceId);
  if (!instance) return { signs: { machine: "gone" }, said: "EC2 knows no such instance" };
  const { state, zone, lifeCycle } = instance;
  return { signs: { machine: state }, said: `${state}, ${lifeCycle}, in ${zone}` };
}

/** EC2's status checks, which exist only for running instances. */
export async function readChecks(
  pass: Pass,
): Promise<Reading<Pick<Signs, "system" | "instance" | "attachedEbs">>> {
  const status = await pass.ports.compute.status(pass.instanceId);
  const none = "not-applicable";
  const { system = none, instance = none, attachedEbs = none } = status ?? {};
  const said = `system ${system}, instance ${instance}, attached EBS ${attachedEbs}`;
  return { signs: { system, instance, attachedEbs }, said: status ? said : "EC2 has none" };
}

type ConsulReading = Reading<Pick<Signs, "consul" | "checks">>;

/** The instance's Consul agent, and the other checks of its node. A warning and a maintenance are no problems. */
export async function readConsul(pass: Pass): Promise<ConsulReading> {
  const { consul } = pass.ports;
  if (!consul) return { signs: { consul: "none", checks: [] }, said: "is not configured" };
  const name = await nodeName(pass);
  if (!name) {
    return { signs: { consul: "none", checks: [] }, said: "EC2 does not tell the host's name" };
  }
  const ofNode = (await consul.checks(name)).filter(({ serviceId }) => serviceId === null);
  const serf = ofNode.find(({ id }) => id === SERF_HEALTH);
  if (!serf) return absent(pass, name);
  const shown = ofNode.filter((each) => each === serf || each.status !== "passing");
  const said = shown.map(({ id, status }) => `${id} ${status}`).join(", ");
  const critical = ofNode.filter((each) => each !== serf && each.status === "critical");
  const checks = critical.map(({ id }) => id);
  if (serf.status !== "passing") return { signs: { consul: "failed", checks }, said };
  if (!(await hasLostToken(pass))) return { signs: { consul: "alive", checks }, said };
  return { signs: { consul: "tokenless", checks }, said: `${said}; its ACL token does not exist` };
}

/** Part of the key of the sweep's hint that a node has lost its Consul token. */
export const LOST_TOKEN = "consul-token";

/** Only the sweep knows whether the node ever had a token of Drover's. */
async function hasLostToken(pass: Pass): Promise<boolean> {
  const { ports, record, healing } = pass;
  const isReported = record.intents.some(({ key }) => key.includes(`/${LOST_TOKEN}/`));
  if (!pass.config.introduction?.consul || !(isReported || healing.isTokenLost)) return false;
  const isTokenLost = !(await ports.consul?.hasNodeToken(record.nodeId));
  pass.heal({ isTokenLost });
  return isTokenLost;
}

// Missing only if it was there before.
function absent({ record }: Pass, name: string): ConsulReading {
  const wasThere = record.consulNode !== undefined;
  const said = wasThere ? `no longer knows node ${name}` : `has no agent of node ${name}`;
  return { signs: { consul: wasThere ? "missing" : "none", checks: [] }, said };
}

/**
 * The leader and its term. Every election restarts the heartbeat timers, even if the same server wins it.
 * @returns undefined when nobody leads.
 */
export function leadOf(servers: readonly NomadServer[]): string | undefined {
  const leader = servers.find((server) => server.leader);
  return leader && `${leader.address} in term ${leader.term}`;
}
