import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocument } from "@aws-sdk/lib-dynamodb";
import { NodeId, type RunId } from "../../../lambdas/contracts/ids.ts";
import { RUNBOOK_SOURCE } from "../../../lambdas/contracts/names.ts";
import { RunItem } from "../../../lambdas/contracts/run-item.ts";
import { runIdOf } from "../../../lambdas/contracts/runbooks.ts";
import {
  nodePartition,
  RUNS_PARTITION,
  runPartition,
  TABLE,
} from "../../../lambdas/contracts/table.ts";
import { documentedPolicy } from "../../../local/hcl.ts";
import { LocalConfig, type LocalConfigInput } from "../../../local/stack/config.ts";
import {
  LOCAL_BUS,
  LOCAL_TABLE,
  type LocalStack,
  startLocalStack,
} from "../../../local/stack/stack.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { type RealNomad, startRealNomad } from "../../contract-suites/nomad/real-nomad.ts";
import { untilBy } from "../../contract-suites/shared.ts";
import { program } from "../machinery/programs.ts";

/** A node pool with an Auto Scaling group and a namespace of the same name. */
export interface PoolInput
  extends Pick<LocalConfigInput["groups"][number], "drain" | "events" | "capacity"> {
  readonly nodes: number;
}

/** Waits in real time, long enough for a busy machine. */
export function until(isSo: () => Promise<boolean>): Promise<void> {
  return untilBy()(isSo, 240);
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
  readonly #inUse = new Set<string>();
  readonly #volume: string;

  static async start(pools: Readonly<Record<string, PoolInput>>): Promise<Pools> {
    const groups = Object.entries(pools).map(([name, { nodes, ...policies }], pool) => ({
      name,
      instances: Array.from({ length: nodes }, (_, n) => `i-${`${pool}a${n}`.padStart(17, "0")}`),
      join: { nodePool: name },
      ...policies,
    }));
    const config = LocalConfig.parse({ groups });
    const nomad = await startRealNomad({ bin: program("nomad"), clients: [] });
    try {
      const token = await createDroversToken(nomad);
      const stack = await startLocalStack({
        config,
        real: { nomad: { address: nomad.address, token, tls: undefined, region: undefined } },
        // A sweep would repair the pools whose clients have not been started yet.
        sweepSeconds: 86_400,
        timings: { autoScaling: { proceedSeconds: 0 }, ec2: { shuttingDownSeconds: 1 } },
      });
      return new Pools(nomad, stack, await mkdtemp(join(tmpdir(), "drover-volume-")));
    } catch (error) {
      await nomad.stop();
      throw error;
    }
  }

  private constructor(nomad: RealNomad, stack: LocalStack, volume: string) {
    this.nomad = nomad;
    this.stack = stack;
    this.#volume = volume;
    const { ec2, autoScaling } = stack.cluster.aws;
    ec2.onStateChange(({ id, state }) => {
      if (state === "shutting-down") void this.powerOff(id);
      if (state !== "running") return;
      const pool = [...this.#inUse].find((name) => autoScaling.group(name).members.has(id));
      if (pool) void this.#boot(id, pool);
    });
  }

  /** Runs a pool's clients while `use` works. They have 4096 MB, and the host volume `data`, which later ones lack. */
  async use<Result>(pool: string, use: (instances: string[]) => Promise<Result>): Promise<Result> {
    const members = () => [...this.stack.cluster.aws.autoScaling.group(pool).members.keys()];
    const instances = members();
    this.#inUse.add(pool);
    try {
      await operator(this.nomad, "POST", "/v1/namespace", { Name: pool });
      const volumes = { host_volume: [{ data: [{ path: this.#volume }] }] };
      await Promise.all(instances.map((id) => this.#boot(id, pool, volumes)));
      return await use(instances);
    } catch (error) {
      for (const id of instances) console.error(`${pool}, ${id}:\n${await this.history(id)}`);
      throw error;
    } finally {
      this.#inUse.delete(pool);
      for (const id of members()) await this.powerOff(id);
    }
  }

  async #boot(instanceId: string, pool: string, more: object = {}): Promise<void> {
    this.#clients.push(instanceId);
    const client = { node_pool: pool, memory_total_mb: 4_096, ...more };
    const boot = this.#lastBoot.then(() =>
      this.nomad.addClient({ instanceId, name: instanceId, client }),
    );
    this.#lastBoot = boot.catch(() => undefined);
    this.#nodeIds.set(instanceId, await boot);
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
    const finished = async () => {
      const Key = { [TABLE.partitionKey]: RUNS_PARTITION, [TABLE.sortKey]: id };
      const { Item } = await this.#table.get({ TableName: LOCAL_TABLE, Key });
      return Item && RunItem.parse(Item).finished;
    };
    await until(async () => (await finished()) !== undefined);
    return { ...(await finished()), journal: await this.#journal(runPartition(id)) };
  }

  history(instanceId: string): Promise<string> {
    return this.#journal(nodePartition(NodeId.parse(instanceId)));
  }

  /** Waits until the history of an instance has such a line. */
  async says(instanceId: string, line: RegExp): Promise<void> {
    await until(async () => line.test(await this.history(instanceId)));
  }

  async #journal(partition: string): Promise<string> {
    const { Items = [] } = await this.#table.query({
      TableName: LOCAL_TABLE,
      KeyConditionExpression: `${TABLE.partitionKey} = :partition`,
      ExpressionAttributeValues: { ":partition": partition },
    });
    return Items.flatMap(({ at, text }) => (text ? `${at} ${text}` : [])).join("\n");
  }

  async stop(): Promise<void> {
    await this.stack.stop();
    await this.nomad.stop();
    await rm(this.#volume, { recursive: true });
  }
}

async function createDroversToken(nomad: RealNomad): Promise<string> {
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
