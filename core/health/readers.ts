import { type NomadNode, type NomadServer, SERF_HEALTH } from "../cluster/ports/cluster.ts";
import { addSeconds, formatTime, secondsBetween } from "../contracts/util/time.ts";
import { PortError } from "../engine/ports/index.ts";
import { EVIDENCE_SECONDS, hasRecovered } from "../health/blame.ts";
import { findSuspect, withChecks } from "../health/checked-starts.ts";
import { isSound, LOST_TOKEN } from "../health/conditions.ts";
import { describeFailure, readOutcomes } from "../health/outcomes.ts";
import { brokenDrivers, isFull, type Signs, signsOfChecks, signsOfTasks } from "../health/signs.ts";
import { bestNode, nodeName } from "./node.ts";
import { countFailure, type Pass } from "./pass.ts";
import type { HealProgress } from "./record.ts";

/**
 * Whether the node is healthy again, so that it need not be replaced. Without an answer from a source it is not. What is
 * only reported does not matter.
 */
export async function isWell(pass: Pass): Promise<boolean> {
  const no = "unknown" as const;
  const readings = await Promise.all([
    readSource(pass, readChecks, { system: no, instance: no, attachedEbs: no }),
    readSource(pass, readClient, { nomad: no }),
    readSource(pass, readConsul, { consul: no, checks: [], requiredChecks: [] }),
  ]);
  const signs = Object.assign({}, ...readings.map((each) => each.signs));
  return isSound({ ...signs, recoversTooOften: recoversTooOften(pass) });
}

// A node that was down is only ready again after a heartbeat.
async function readClient(pass: Pass): Promise<Reading<Partial<Signs>>> {
  const node = await bestNode(pass);
  const nomad = node?.status ?? "missing";
  const [disk, tasks] = await Promise.all([
    readDiskSpace(pass, node),
    pass.healing.tasks && readTasks(pass, node),
  ]);
  const drivers = node ? driversToHeal(pass, node) : [];
  return { signs: { nomad, drivers, ...disk.signs, ...tasks?.signs }, said: nomad };
}

type TasksReading = Reading<Pick<Signs, "tasks" | "failingJobs">>;

/**
 * Judges the node by its tasks. No task fails on a cordoned node, and Nomad collects the failed ones, so the record keeps
 * the judgement. Once it is proven, or a drain has stopped the failing tasks, it stands until a task works on the node.
 */
export async function readTasks(pass: Pass, node: NomadNode | undefined): Promise<TasksReading> {
  const { ports, now, healing, record } = pass;
  if (node?.status !== "ready") return tasksReading(undefined, "its Nomad node is not ready");
  const stored = healing.tasks;
  if (stored && (stored.isProven || record.flow === "drain-client")) {
    const own = await ports.nomad.outcomesOn([node.id]);
    if (!hasRecovered(await withChecks(ports, own), stored, now))
      return tasksReading(stored, `have failed since ${formatTime(stored.since)}`);
    pass.heal({ tasks: undefined });
    return tasksReading(undefined, "start again");
  }
  const from = addSeconds(stored?.since ?? now, -EVIDENCE_SECONDS);
  const all = await readOutcomes(ports.nomad, [node.id], from);
  const suspect = await findSuspect(ports, node.id, all, from, now);
  const tasks = suspect && {
    since: stored?.since ?? now,
    jobs: suspect.jobs.slice(0, MAX_JOBS),
    isProven: suspect.isProven,
  };
  if (tasks ?? stored) pass.heal({ tasks });
  return tasksReading(
    tasks,
    suspect ? describeFailure(suspect.latest) : "none fails because of the node",
  );
}

/** The record has to stay small. */
const MAX_JOBS = 20;

function tasksReading(found: HealProgress["tasks"], said: string): TasksReading {
  return { signs: signsOfTasks(found), said };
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

/**
 * The node's task drivers that are not healthy. After a restart of its agent Nomad no longer detects a driver whose
 * daemon is dead, so those that were seen before count, too.
 */
export function driversToHeal({ joinPolicy, healing }: Pass, node: NomadNode): string[] {
  const detected = [...Object.keys(node.drivers), ...(healing.drivers ?? [])];
  return brokenDrivers(node, joinPolicy.drivers ?? [...new Set(detected)]);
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

type ConsulReading = Reading<Pick<Signs, "consul" | "checks" | "requiredChecks">>;

const NO_CHECKS = signsOfChecks([], []);

/** The instance's Consul agent, and the other checks of its node. A warning and a maintenance are no problems. */
export async function readConsul(pass: Pass): Promise<ConsulReading> {
  const { consul } = pass.ports;
  if (!consul) return { signs: { consul: "none", ...NO_CHECKS }, said: "is not configured" };
  const name = await nodeName(pass);
  if (!name) {
    return { signs: { consul: "none", ...NO_CHECKS }, said: "EC2 does not tell the host's name" };
  }
  const ofNode = (await consul.checks(name)).filter(({ serviceId }) => serviceId === null);
  const serf = ofNode.find(({ id }) => id === SERF_HEALTH);
  if (!serf) return absent(pass, name);
  const shown = ofNode.filter((each) => each === serf || each.status !== "passing");
  const said = shown.map(({ id, status }) => `${id} ${status}`).join(", ");
  const critical = ofNode.filter((each) => each !== serf && each.status === "critical");
  const checks = signsOfChecks(critical, pass.policies.heal.checks ?? []);
  if (serf.status !== "passing") return { signs: { consul: "failed", ...checks }, said };
  if (!(await hasLostToken(pass))) return { signs: { consul: "alive", ...checks }, said };
  return {
    signs: { consul: "tokenless", ...checks },
    said: `${said}; its ACL token does not exist`,
  };
}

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
  return { signs: { consul: wasThere ? "missing" : "none", ...NO_CHECKS }, said };
}

/**
 * The leader and its term. Every election restarts the heartbeat timers, even if the same server wins it.
 * @returns undefined when nobody leads.
 */
export function leadOf(servers: readonly NomadServer[]): string | undefined {
  const leader = servers.find((server) => server.leader);
  return leader && `${leader.address} in term ${leader.term}`;
}
