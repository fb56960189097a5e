import { serversGroup } from "../../core/contracts/config/cluster.ts";
import type { HintReason } from "../../core/contracts/events/messages.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { type FlowName, HOOKS, METRICS } from "../../core/contracts/names.ts";
import { limitedTo, reserving } from "../../core/engine/ports/deadline.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { ifUnreadable } from "../../core/engine/stored.ts";
import type { Worker } from "../../core/nodes/work.ts";
import {
  dnsRecordChanges,
  healthyServers,
  isGone,
  type Picture,
  type Quorum,
  readQuorum,
} from "../../core/servers/quorum.ts";
import { readClientVersions } from "../../core/servers/versions.ts";
import { diagnose, type Fault, healthOf } from "./diagnose.ts";
import { releaseServers } from "./protection.ts";

type Checker = Omit<Worker, "flow">;

/** Time limit for AWS calls. If they hang, the check still has to query the agents and store the servers' health. */
const INVENTORY_SECONDS = 5;
const REPORT_SECONDS = 3;

/**
 * Runs every minute. Starts the flows that no event has started, updates the servers' DNS records, stores the servers' health
 * for the CLI, and emits the metrics for the quorum alarms.
 * @throws {PortError} if an AWS service is unavailable, after running all checks that do not need that service.
 */
export async function checkServers(checker: Checker): Promise<void> {
  const { ports, config } = checker;
  const failures: PortError[] = [];
  const quorum = await readQuorum(ports, config, inventoryOf(checker, failures));
  // Until a server has been in service, the alarms of first-start apply instead.
  if (quorum.wanted > 0 && quorum.servers.some(({ hasData }) => hasData)) {
    if (quorum.unread) ports.metrics.count(METRICS.serversWithoutLeader);
    else if (healthyServers(quorum).length < quorum.wanted) {
      ports.metrics.count(METRICS.serversDegraded);
    }
  }
  const start = (findings: readonly Finding[]) =>
    Promise.all(findings.map((finding) => startFlow(finding, checker)));
  const results = await Promise.allSettled([
    start(findWaitingAtHooks(quorum)),
    findDeadPeers(quorum, checker).then(start),
    updateDnsRecords(quorum, checker),
    updateAutopilot(quorum, checker),
    mayAct(checker).then((may) => (may ? releaseServers(ports) : undefined)),
    examine(quorum, checker, failures.length === 0).then(start),
  ]);
  const failure = results.find((each) => each.status === "rejected")?.reason ?? failures[0];
  if (failure) throw failure;
}

/**
 * The EC2 and Auto Scaling APIs can fail together with a zone. In that case the inventory falls back to the servers' DNS
 * records, which are enough to query the agents and never report an instance as gone.
 * @param failures collects the AWS errors.
 */
function inventoryOf({ ports, config }: Checker, failures: PortError[]): Picture {
  const withTimeout = <Value>(read: () => Value): Value =>
    limitedTo(INVENTORY_SECONDS, ports.clock, read);
  const readRecords = (error: unknown) => {
    if (!(error instanceof PortError)) throw error;
    failures.push(error);
    return ports.servers.name.list();
  };
  return {
    group: () =>
      withTimeout(() => ports.servers.group()).catch(async (error: unknown) => {
        const members = [...(await readRecords(error)).keys()].map((id) => ({
          instanceId: InstanceId.parse(id),
          lifecycleState: "InService",
          zone: "unknown",
          healthy: true,
          protectedFromScaleIn: false,
        }));
        return { members, desiredCapacity: config.cluster?.servers.count ?? members.length };
      }),
    instance: (id) =>
      withTimeout(() => ports.compute.instance(id)).catch(async (error: unknown) => ({
        state: "running",
        privateIpAddress: (await readRecords(error)).get(id) ?? null,
      })),
  };
}

async function mayAct({ ports, config }: Checker): Promise<boolean> {
  return (await ports.control.modes())(serversGroup(config)) === "act";
}

async function updateDnsRecords(quorum: Quorum, checker: Checker): Promise<void> {
  if (!(await mayAct(checker))) return;
  for (const { make } of await dnsRecordChanges(quorum, checker.ports.servers.name)) await make();
}

/** Consul and Nomad take `min_quorum` from their files only at the first start, and keep it in raft from then on. */
async function updateAutopilot({ rafts }: Quorum, checker: Checker): Promise<void> {
  const count = checker.config.cluster?.servers.count;
  if (!count || !(await mayAct(checker))) return;
  await Promise.all(rafts.map(({ agent }) => agent.setMinQuorum(count))).catch((error: unknown) => {
    // An election must not fail the check. The next check retries.
    if (!(error instanceof PortError) || error.kind !== "unavailable") throw error;
  });
}

/** Diagnoses the in-service servers, and stores the health of all servers. @returns the servers that need a repair. */
async function examine(quorum: Quorum, checker: Checker, isConfirmed: boolean): Promise<Finding[]> {
  const { ports } = checker;
  const faults = new Map<InstanceId, Fault>();
  const [clients] = await Promise.all([
    reserving(REPORT_SECONDS, () => readClientVersions(quorum)),
    ...quorum.servers.map(async (server) => {
      if (!server.address || !isInService(server)) return;
      const { fault } = await reserving(REPORT_SECONDS, () => diagnose(server, quorum, ports));
      if (fault) faults.set(server.instanceId, fault);
    }),
  ]);
  await ports.servers.report(healthOf(quorum, faults, ports.clock.now(), isConfirmed, clients));
  if (quorum.wanted === 0 || !(await mayAct(checker))) return [];
  return [...faults].map(([nodeId, { verdict, why }]) => {
    const reason = verdict === "retirement" ? "health" : "unhealthy";
    return { nodeId, flow: "drain-server", reason, why };
  });
}

interface Finding {
  readonly nodeId: InstanceId;
  readonly flow: FlowName;
  readonly reason: HintReason;
  readonly hook?: string;
  readonly why: string;
}

const WAITS: Readonly<Record<string, Pick<Finding, "flow" | "reason" | "hook">>> = {
  "Pending:Wait": { flow: "join-server", reason: "launch-hook", hook: HOOKS.launch },
  "Terminating:Wait": { flow: "drain-server", reason: "terminate-hook", hook: HOOKS.terminate },
};

function findWaitingAtHooks({ members }: Quorum): Finding[] {
  return members.flatMap(({ instanceId: nodeId, lifecycleState }) => {
    const wait = WAITS[lifecycleState];
    return wait
      ? [
          {
            ...wait,
            nodeId,
            why: `the server is in ${lifecycleState}, but no lifecycle event arrived`,
          },
        ]
      : [];
  });
}

async function findDeadPeers({ rafts, servers }: Quorum, { ports }: Checker): Promise<Finding[]> {
  const found: Finding[] = [];
  const all = rafts.flatMap(({ peers }) => peers);
  for (const [name, peers] of Map.groupBy(all, (peer) => peer.name)) {
    const { data: nodeId } = InstanceId.safeParse(name);
    if (!nodeId || servers.some(({ instanceId }) => instanceId === nodeId)) continue;
    const instance = await ports.compute.instance(nodeId);
    // If EC2 does not know the instance, its peers count as dead only if autopilot also reports them unhealthy.
    if (instance ? !isGone(instance, undefined) : peers.some(({ healthy }) => healthy)) continue;
    const why = "the server is still a raft peer, but its instance is gone";
    found.push({ nodeId, flow: "drain-server", reason: "gone", why });
  }
  return found;
}

async function startFlow(finding: Finding, { ports, config }: Checker): Promise<void> {
  const { nodeId, flow, reason, hook: name, why } = finding;
  // An unreadable record counts as missing. The flow is started anyway, and then only holds the instance at its hook.
  const record = await ports.nodes.get(nodeId).catch(ifUnreadable(undefined));
  const knowsHook = !name || record?.intents.some(({ hook }) => hook?.name === name);
  if (record?.flow === flow && !record.finished && knowsHook) return;
  const group = serversGroup(config);
  const key = `${reason}/after/${record?.finished?.at.toISOString() ?? "nothing"}`;
  const hook = name && { hook: { group, name } };
  const hint = { key, reason, group, why, occurredAt: ports.clock.now(), ...hook };
  await ports.hints.send(flow, [{ nodeId, hint }]);
}
