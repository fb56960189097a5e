import assert from "node:assert/strict";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocument } from "@aws-sdk/lib-dynamodb";
import { runIdOf } from "../../../core/contracts/events/runbooks.ts";
import { NodeId, type RunId } from "../../../core/contracts/ids.ts";
import { RUNBOOK_SOURCE } from "../../../core/contracts/names.ts";
import { CAPACITY_ITEM, CapacityItem } from "../../../core/contracts/stored/capacity.ts";
import { RunItem } from "../../../core/contracts/stored/run-item.ts";
import {
  CODES,
  nodePartition,
  RUNS_PARTITION,
  runPartition,
  TABLE,
} from "../../../core/contracts/stored/table.ts";
import type { Metrics } from "../../../core/engine/ports/index.ts";
import { documentedPolicy } from "../../../local/hcl.ts";
import { LocalConfig, type LocalConfigInput } from "../../../local/stack/config.ts";
import type { FlowQueues } from "../../../local/stack/queues.ts";
import {
  LOCAL_BUS,
  LOCAL_TABLE,
  type LocalStack,
  startLocalStack,
} from "../../../local/stack/stack.ts";
import { consulOperator } from "../../contract-suites/consul/cluster.ts";
import { makeDroverToken, type RealConsul } from "../../contract-suites/consul/real-consul.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { type RealNomad, startRealNomad } from "../../contract-suites/nomad/real-nomad.ts";
import { until } from "../../helpers/wait.ts";
import { program } from "../machinery/programs.ts";

/** A node pool with an Auto Scaling group and a namespace of the same name. */
export interface PoolInput extends Omit<LocalConfigInput["groups"][number], "name" | "instances"> {
  readonly nodes: number;
}

/**
 * Drover's functions on the local stack, with the documented token for a real Nomad. Each instance runs a real client,
 * which is killed with its tasks when the instance ends. Pools do not disturb each other.
 */
export class Pools {
  readonly nomad: RealNomad;
  readonly stack: LocalStack;
  /** When each instance was powered off, and the allocations that ran on it then. */
  readonly poweredOff = new Map<string, { readonly at: number; readonly killed: string[] }>();
  /** The instances, in the order in which their clients were started. */
  readonly #clients: string[] = [];
  readonly #nodeIds = new Map<string, string>();
  readonly #table = DynamoDBDocument.from(new DynamoDBClient({}));
  /** Agents that start together take each other's processor time, and miss their own timeouts. */
  #lastBoot: Promise<unknown> = Promise.resolve();
  /** With more for the `client` block of each instance. */
  readonly #inUse = new Map<string, (instanceId: string) => object>();
  readonly #volume: string;
  readonly #consul: RealConsul | undefined;

  /** @param consul gets an agent for each client. */
  static async start(
    pools: Readonly<Record<string, PoolInput>>,
    metrics?: Metrics,
    consul?: RealConsul,
  ): Promise<Pools> {
    const groups = Object.entries(pools).map(([name, { nodes, ...policies }], pool) => ({
      name,
      // The model counts its own ids from zero.
      instances: Array.from({ length: nodes }, (_, n) => `i-e${`${pool}a${n}`.padStart(16, "0")}`),
      ...policies,
      join: { ...policies.join, nodePool: name },
    }));
    const config = LocalConfig.parse({ groups });
    const nomad = await startRealNomad({ bin: program("nomad"), clients: [] });
    try {
      const token = await createDroversToken(nomad);
      const stack = await startLocalStack({
        config,
        metrics,
        real: {
          nomad: { address: nomad.address, token, tls: undefined, region: undefined },
          ...(consul && {
            consul: {
              address: consul.address,
              token: await makeDroverToken(consul),
              tls: undefined,
            },
          }),
        },
        // A sweep would repair the pools whose clients have not been started yet.
        sweepSeconds: 86_400,
        timings: { autoScaling: { proceedSeconds: 0 }, ec2: { shuttingDownSeconds: 1 } },
      });
      stack.cluster.aws.ec2.snapshots.takesSeconds = 1;
      return new Pools(nomad, stack, await mkdtemp(join(tmpdir(), "drover-volume-")), consul);
    } catch (error) {
      await nomad.stop();
      throw error;
    }
  }

  private constructor(nomad: RealNomad, stack: LocalStack, volume: string, consul?: RealConsul) {
    this.#consul = consul;
    this.nomad = nomad;
    this.stack = stack;
    this.#volume = volume;
    const { ec2, autoScaling } = stack.cluster.aws;
    ec2.onStateChange(({ id, state }) => {
      if (state === "shutting-down") void this.powerOff(id);
      if (state !== "running") return;
      const pool = [...this.#inUse.keys()].find((name) => autoScaling.group(name).members.has(id));
      if (pool) void this.boot(id, pool);
    });
  }

  /**
   * Runs a pool's clients while `use` works. They have 4096 MB, and the host volume `data`, which later ones lack.
   * @param clientOf more for the `client` block of each, also of later ones.
   */
  async use<Result>(
    pool: string,
    use: (instances: string[]) => Promise<Result>,
    clientOf: (instanceId: string) => object = () => ({}),
  ): Promise<Result> {
    const instances = this.instancesOf(pool);
    this.#inUse.set(pool, clientOf);
    try {
      await operator(this.nomad, "POST", "/v1/namespace", { Name: pool });
      const volumes = { host_volume: [{ data: [{ path: this.#volume }] }] };
      await Promise.all(instances.map((id) => this.boot(id, pool, volumes)));
      return await use(instances);
    } catch (error) {
      for (const id of new Set([...instances, ...this.instancesOf(pool)])) {
        console.error(`${pool}, ${id}:\n${await this.history(id)}`);
      }
      for (const { id, asked } of await this.#runs()) {
        if (asked?.group === pool)
          console.error(`${id}:\n${await this.#journal(runPartition(id))}`);
      }
      throw error;
    } finally {
      this.#inUse.delete(pool);
      for (const id of this.instancesOf(pool)) await this.powerOff(id);
    }
  }

  instancesOf(pool: string): string[] {
    return [...this.stack.cluster.aws.autoScaling.group(pool).members.keys()];
  }

  /** Starts the client of an instance, which need not be in the pool's group. */
  async boot(instanceId: string, pool: string, more: object = {}): Promise<void> {
    this.#clients.push(instanceId);
    const own = this.#inUse.get(pool)?.(instanceId);
    const client = { node_pool: pool, memory_total_mb: 4_096, ...more, ...own };
    const zone = this.stack.cluster.aws.autoScaling.findMember(instanceId)?.zone;
    const boot = this.#lastBoot.then(async () => {
      const consul = await this.#startConsulAgent(instanceId);
      return this.nomad.addClient({ instanceId, zone, name: instanceId, client, consul });
    });
    this.#lastBoot = boot.catch(() => undefined);
    this.#nodeIds.set(instanceId, await boot);
  }

  /** The stack keeps registering a stand-in for each agent, which holds the node's name until the real agent has it. */
  async #startConsulAgent(name: string) {
    const consul = this.#consul;
    if (!consul) return undefined;
    const token = consul.managementToken;
    const isRegistered = async () => {
      const entry = await consulOperator(consul, "GET", `/v1/catalog/node/${name}`);
      if (entry?.Node.Address === "127.0.0.1") return true;
      if (entry) await consulOperator(consul, "PUT", "/v1/catalog/deregister", { Node: name });
      return false;
    };
    await Promise.all([until(isRegistered), consul.startAgent({ name, token })]);
    return { address: await consul.agentAddress(name), token };
  }

  async powerOff(instanceId: string): Promise<void> {
    if (this.poweredOff.has(instanceId) || !this.#nodeIds.has(instanceId)) return;
    const at = Date.now();
    await this.nomad.killClient(this.#clients.indexOf(instanceId));
    // The servers still have what the client has last reported.
    const path = `/v1/node/${this.nodeId(instanceId)}/allocations`;
    const all = (await operator(this.nomad, "GET", path)) as {
      Name: string;
      ClientStatus: string;
    }[];
    const left = all.filter(({ ClientStatus }) => ["running", "lost"].includes(ClientStatus));
    this.poweredOff.set(instanceId, { at, killed: left.map(({ Name }) => Name) });
  }

  nodeId(instanceId: string): string {
    const id = this.#nodeIds.get(instanceId);
    if (id) return id;
    throw new Error(`${instanceId} has no Nomad node`);
  }

  async node(instanceId: string) {
    return (await operator(this.nomad, "GET", `/v1/node/${this.nodeId(instanceId)}`)) as {
      SchedulingEligibility: string;
      DrainStrategy: object | null;
      LastDrain: object | null;
      Events: { Message: string; Timestamp: string }[];
    };
  }

  /** Keeps new work from a node while `act` runs. */
  async without<Result>(instanceId: string, act: () => Promise<Result>): Promise<Result> {
    const path = `/v1/node/${this.nodeId(instanceId)}/eligibility`;
    await operator(this.nomad, "POST", path, { Eligibility: "ineligible" });
    const result = await act();
    await operator(this.nomad, "POST", path, { Eligibility: "eligible" });
    return result;
  }

  /** Has Auto Scaling take an instance out. @returns the seconds from the hook's event until the instance is off. */
  async scaleIn(instanceId: string): Promise<number> {
    const { autoScaling, eventBridge } = this.stack.cluster.aws;
    let eventAt = Number.NaN;
    eventBridge.onEvent(({ "detail-type": type, detail }) => {
      const isOwn = (detail as { EC2InstanceId?: string }).EC2InstanceId === instanceId;
      if (isOwn && type.endsWith("terminate Lifecycle Action")) eventAt = Date.now();
    });
    autoScaling.terminateInstance(instanceId, true);
    await until(async () => this.poweredOff.has(instanceId));
    return ((this.poweredOff.get(instanceId)?.at ?? Number.NaN) - eventAt) / 1_000;
  }

  /** Puts the event of a runbook on Drover's bus. */
  ask(runbook: string, detail: Readonly<Record<string, unknown>>): RunId {
    const Detail = JSON.stringify({ why: "a test", ...detail });
    const [entry] = this.stack.cluster.aws.eventBridge.putEvents([
      { EventBusName: LOCAL_BUS, Source: RUNBOOK_SOURCE, DetailType: runbook, Detail },
    ]);
    return runIdOf({ id: undefined, dryRun: detail.dryRun === true }, entry?.EventId ?? "");
  }

  /** Waits for the end of a run. @returns how it ended, and its journal. */
  async ended(id: RunId) {
    const read = async () => (await this.#runs()).find((run) => run.id === id);
    await until(async () => (await read())?.finished !== undefined);
    const { finished, nodes = [] } = (await read()) ?? {};
    return { ...finished, id, nodes, journal: await this.#journal(runPartition(id)) };
  }

  /** Waits for a line in the journal of a run, which must not end meanwhile. */
  async awaitLine(id: RunId, line: RegExp): Promise<void> {
    await until(async () => {
      const journal = await this.#journal(runPartition(id));
      assert.doesNotMatch(journal, /Z finished, /);
      return line.test(journal);
    });
  }

  /**
   * Asks for a drain that must not begin, and waits until its run names the blocker. The run would wait for six hours, so it is
   * stopped then. A short `patienceSeconds` could expire on a slow machine before the disruption check has run.
   */
  async expectBlocked(instanceId: string, blocker: RegExp): Promise<void> {
    const id = this.ask("Drain Nodes", { nodes: [instanceId] });
    await this.awaitLine(id, blocker);
    this.ask("Stop Run", { run: id });
    assert.equal((await this.ended(id)).outcome, "stopped");
    await this.finished(instanceId, "released");
    await this.expectSchedulable(instanceId);
    assert.equal((await this.node(instanceId)).LastDrain, null);
  }

  async expectSchedulable(instanceId: string): Promise<void> {
    const expected = { SchedulingEligibility: "eligible", DrainStrategy: null };
    assert.partialDeepStrictEqual(await this.node(instanceId), expected);
  }

  /**
   * A dry run reads Nomad in one invocation, which can time out while the other pools start. Then it is asked for once more.
   * @returns its journal.
   */
  async dryRun(runbook: string, detail: Readonly<Record<string, unknown>>) {
    const run = async () =>
      (await this.ended(this.ask(runbook, { ...detail, dryRun: true }))).journal;
    const journal = await run();
    return journal.includes("Drover ran out of time") ? run() : journal;
  }

  /**
   * Makes the instances of a pool with `patching` a month old, and waits for the end of the roll that Drover begins. Its
   * first replacement has to stay healthy for 10 s. No setting shortens those 15 minutes, so this edits the run.
   */
  async patch(pool: string, limitSeconds: number) {
    const { ec2, eventBridge } = this.stack.cluster.aws;
    const launchedAt = new Date(Date.now() - 30 * 86_400_000);
    for (const id of this.instancesOf(pool)) Object.assign(ec2.get(id), { launchedAt });
    const { queue } = this.stack.queues["run-runbook"] as FlowQueues;
    const endSchedule = eventBridge.schedule(`ages-${pool}`, 86_400, queue, 0);
    let run: RunItem | undefined;
    await until(
      async () => {
        run = (await this.#runs()).find(({ patch, asked }) => patch && asked?.group === pool);
        if (run && run.asked?.settle !== "10s") {
          await this.#table.update({
            TableName: LOCAL_TABLE,
            Key: { [TABLE.partitionKey]: RUNS_PARTITION, [TABLE.sortKey]: run.id },
            UpdateExpression: "SET asked.settle = :settle",
            ExpressionAttributeValues: { ":settle": "10s" },
          });
        }
        return run?.finished !== undefined;
      },
      { withinSeconds: limitSeconds },
    ).finally(endSchedule);
    return this.ended(run?.id as RunId);
  }

  /** Whether shrinking has checked the pool since this time, and found no node to remove. */
  async isDoneShrinking(pool: string, since: Date): Promise<boolean> {
    const { Item } = await this.#table.get({ TableName: LOCAL_TABLE, Key: CAPACITY_ITEM });
    const { checkedAt = since, unneeded } = CapacityItem.parse(Item);
    const own = this.instancesOf(pool).filter((id) => !this.poweredOff.has(id));
    return checkedAt > since && !unneeded.some(({ instanceId }) => own.includes(instanceId));
  }

  async #runs(): Promise<RunItem[]> {
    return (await this.#items(RUNS_PARTITION)).map((item) => RunItem.parse(item));
  }

  history(instanceId: string): Promise<string> {
    return this.#journal(nodePartition(NodeId.parse(instanceId)));
  }

  /** Waits until work on an instance has ended with this outcome. @returns the reasons given for it. */
  async finished(instanceId: string, outcome: string): Promise<string> {
    const read = async () => {
      const items = await this.#items(nodePartition(NodeId.parse(instanceId)));
      return items.filter((item) => item.code === CODES.finished && item.outcome === outcome);
    };
    await until(async () => (await read()).length > 0);
    return (await read()).map(({ why }) => why).join("\n");
  }

  async #journal(partition: string): Promise<string> {
    const items = await this.#items(partition);
    return items.flatMap(({ at, text }) => (text ? `${at} ${text}` : [])).join("\n");
  }

  async #items(partition: string) {
    const { Items = [] } = await this.#table.query({
      TableName: LOCAL_TABLE,
      KeyConditionExpression: `${TABLE.partitionKey} = :partition`,
      ExpressionAttributeValues: { ":partition": partition },
    });
    return Items;
  }

  async stop(): Promise<void> {
    await this.stack.stop();
    await this.nomad.stop();
    await rm(this.#volume, { recursive: true });
  }
}

export async function createDroversToken(nomad: RealNomad): Promise<string> {
  const Name = "drover";
  await operator(nomad, "POST", `/v1/acl/policy/${Name}`, {
    Name,
    Rules: documentedPolicy("nomad-drover"),
  });
  const token = await operator(nomad, "POST", "/v1/acl/token", {
    Type: "client",
    Policies: [Name],
  });
  return (token as { SecretID: string }).SecretID;
}
