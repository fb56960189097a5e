import { randomUUID } from "node:crypto";
import type { Introductions } from "../../core/cluster/ports/aws.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { IntroductionConfig } from "../../core/contracts/config/introduction.ts";
import { introductionNames } from "../../core/contracts/stored/introduction.ts";
import type { Worker } from "../../core/nodes/work.ts";
import { joinClient } from "../../lambdas/join-client/flow.ts";
import { connectJoinClient } from "../../lambdas/join-client/index.ts";
import { composeWorker } from "../../lambdas/runtime/compose.ts";
import type { AwsModel } from "../../local/aws/model.ts";
import { PUT_PARAMETER_RATE, type WriteRate } from "../../local/aws/parameter-store.ts";
import { MemoryTable } from "../../local/aws/table.ts";
import { VirtualClock } from "../../local/clock.ts";
import { ModelCluster } from "../../local/cluster.ts";
import { startConsulFace } from "../../local/consul/http.ts";
import { modelIntroductionsPort, modelSurroundings } from "../../local/in-process.ts";
import { startNomadFace } from "../../local/nomad/http.ts";
import { createFlowQueues } from "../../local/stack/queues.ts";
import { startVaultFace } from "../../local/vault/http.ts";
import { NODE_ROLE } from "../../local/vault/set-up.ts";
import { type CalledSystem, JoinStorm } from "../helpers/join-storm.ts";
import { LAUNCH_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { environmentOf, putCredentials } from "../helpers/model-ports.ts";
import { testConfig } from "../helpers/samples.ts";
import {
  bareLoop,
  type Call,
  handleAll,
  medians,
  openServer,
  round,
  type Turn,
} from "./measure.ts";
import { BUS, GROUP, SILENT } from "./stage.ts";

/** Many launches at once: what a node costs the servers, and the passes' time beside the bare calls. */
export async function joinStorm(): Promise<Record<string, unknown>[]> {
  return [await joinPasses(), ...(await joinCalls())];
}

const SIZES = [50, 500];
const LIMIT_SECONDS = 1_200;

/**
 * Launches at once in virtual time, from Auto Scaling's first word until all are in service: how long
 * that takes, and what leaves the real clients for each node; with Parameter Store taking any number
 * of writes, and as many as it takes on AWS.
 */
async function joinCalls(): Promise<Record<string, unknown>[]> {
  const lines: Record<string, unknown>[] = [];
  for (const rate of [undefined, PUT_PARAMETER_RATE]) {
    const [few, many] = [await launch(SIZES[0] ?? 0, rate), await launch(SIZES[1] ?? 0, rate)];
    const growth = (of: (size: Launched) => number) => round(of(many) / of(few));
    lines.push(few, many, {
      parameterWrites: few.parameterWrites,
      from: few.nodes,
      to: many.nodes,
      callsGrow: {
        nomad: growth(({ callsANode }) => callsANode.nomad),
        consul: growth(({ callsANode }) => callsANode.consul),
        vault: growth(({ callsANode }) => callsANode.vault),
        parameterStore: growth(({ callsANode }) => callsANode.parameterStore),
      },
      targetGrowth: 1,
    });
  }
  return lines;
}

type Launched = Awaited<ReturnType<typeof launch>>;

async function launch(nodes: number, rate: WriteRate | undefined) {
  const storm = new JoinStorm({ ...(rate && { aws: { parameterWrites: rate } }) });
  const seconds = await storm.joinAll(nodes, LIMIT_SECONDS);
  const aNode = (system: CalledSystem, fits?: (name: string) => boolean) =>
    round(storm.counts.of(system, fits) / nodes);
  return {
    nodes,
    parameterWrites: rate ? `${rate.perSecond}/s, ${rate.burst} at once` : "unlimited",
    functionInstances: storm.functionInstances,
    virtualSecondsUntilAllInService: seconds ?? null,
    joined: storm.ports.told.filter(({ outcome }) => outcome === "joined").length,
    callsANode: {
      nomad: aNode("nomad"),
      consul: aNode("consul"),
      vault: aNode("vault"),
      parameterStore: aNode("ssm"),
    },
    listsANode: {
      nomadNodes: aNode("nomad", (name) => name === "GET /v1/nodes"),
      vaultSecretIds: aNode("vault", (name) => name.endsWith("/secret-id/")),
    },
  };
}

const NODES = 500;
/** Function instances at once, and messages each gets. */
const INSTANCES = 10;
const BATCH = 10;
const ROUNDS = 5;
const TARGET_RATIO = 3;

/**
 * Launch hooks of nodes on which everything is up already, through the real handler until all hooks
 * are completed; beside a bare loop of the calls that this takes at least. In turns, after a turn that
 * warms both up; the medians are reported.
 */
async function joinPasses(): Promise<Record<string, unknown>> {
  const turns: Turn[] = [];
  for (let turn = 0; turn <= ROUNDS; turn++) {
    const forFloor = await joinStage();
    const floorSeconds = await joinFloor(forFloor);
    await forFloor.close();
    const set = await joinStage();
    const workers = await workersOn(set);
    const began = performance.now();
    await handleAll(workers, set.events, BATCH);
    const seconds = (performance.now() - began) / 1_000;
    const joined = set.nodes.filter((node) => hasJoined(set.cluster, node)).length;
    if (joined !== NODES) throw new Error(`${joined} of ${NODES} nodes joined`);
    await set.close();
    if (turn > 0) turns.push({ seconds, floorSeconds });
  }
  const concurrency = INSTANCES * BATCH;
  return { nodes: NODES, concurrency, ...medians(turns), targetRatio: TARGET_RATIO };
}

/**
 * The floor: the six calls without which no node can be introduced and let in, from as many clients
 * with as many nodes in work at once, and nothing else. It knows the Nomad node's id, which Drover has
 * to search for.
 * @returns seconds.
 */
function joinFloor({ nodes, config, cluster }: JoinStage): Promise<number> {
  const server = (name: "nomad" | "consul" | "vault", token: string, headers = {}) =>
    openServer({ address: config[name]?.address ?? "", token }, `X-${name}-Token`, headers);
  const vaultToken = cluster.vault.createToken({ policies: ["drover"] });
  const open = () => {
    const nomad = server("nomad", cluster.nomad.managementToken);
    const consul = server("consul", cluster.consul.managementToken);
    const vault = server("vault", vaultToken, { "X-Vault-Wrap-TTL": "1800s" });
    const close = () => {
      for (const each of [nomad, consul, vault]) each.close();
    };
    return { nomad: nomad.call, consul: consul.call, vault: vault.call, close };
  };
  return bareLoop(nodes, { clients: INSTANCES, atOnce: BATCH, open }, letIn);
}

type Calls = Readonly<Record<"nomad" | "consul" | "vault", Call>>;

async function letIn(
  { instanceId, nomadNodeId }: WaitingNode,
  { nomad, consul, vault }: Calls,
): Promise<void> {
  const introduction = { TTL: "1800s", NodeName: instanceId, NodePool: "default" };
  await nomad("POST", "/v1/acl/identity/client-introduction-token", introduction);
  await consul("PUT", "/v1/acl/token", {
    AccessorID: randomUUID(),
    SecretID: randomUUID(),
    NodeIdentities: [{ NodeName: instanceId, Datacenter: "dc1" }],
  });
  await vault("POST", `/v1/auth/approle/role/${NODE_ROLE}/custom-secret-id`, {
    secret_id: randomUUID(),
    metadata: JSON.stringify({ instance_id: instanceId }),
    num_uses: 1,
    ttl: "1800s",
  });
  await nomad("GET", `/v1/node/${nomadNodeId}`);
  await consul("GET", `/v1/health/node/${instanceId}`);
  await nomad("POST", `/v1/node/${nomadNodeId}/eligibility`, { Eligibility: "eligible" });
}

/** From a launch until the instance waits at its hook and its agents have told Consul all. */
const SETTLED_SECONDS = 60;

/** A node that is up and waits to be let in. */
interface WaitingNode {
  readonly instanceId: string;
  readonly nomadNodeId: string;
}

/** Instances that wait at their launch hook with everything on them up already. */
interface JoinStage {
  readonly cluster: ModelCluster;
  readonly nodes: readonly WaitingNode[];
  /** With the addresses of the cluster's servers. */
  readonly config: Config;
  /** The launch events, as a queue gets them. */
  readonly events: readonly string[];
  close(): Promise<void>;
}

/** Sets the stage. Time is virtual, and stands still once all are up. */
async function joinStage(): Promise<JoinStage> {
  const clock = new VirtualClock();
  const cluster = new ModelCluster(clock, { clientIntroduction: { enforcement: "warn" } });
  const { aws, nomad, consul, vault } = cluster;
  const { queue } = createFlowQueues(aws, "join-client", BUS);
  cluster.addGroup({ name: GROUP, instances: 0, hooks: [LAUNCH_HOOK] });
  aws.autoScaling.setDesiredCapacity(GROUP, NODES);
  const ids = [...aws.autoScaling.group(GROUP).members.keys()];
  const nodes = ids.map((instanceId) => startAgents(cluster, instanceId));
  await clock.advance(SETTLED_SECONDS);
  const events = queue.bodies();
  if (events.length !== NODES) throw new Error(`${events.length} of ${NODES} launches were told`);

  const faces = await Promise.all([
    startNomadFace(nomad),
    startConsulFace(consul),
    startVaultFace(vault),
  ]);
  const [nomadFace, consulFace, vaultFace] = faces;
  const config = testConfig({
    ...WHOLE_CLUSTER,
    groups: [{ name: GROUP }],
    nomad: { address: nomadFace.address, tokenSecret: "drover/nomad-token" },
    consul: { ...WHOLE_CLUSTER.consul, address: consulFace.address },
    vault: { ...WHOLE_CLUSTER.vault, address: vaultFace.address },
  });
  putCredentials(cluster, config);
  const close = async () => void (await Promise.all(faces.map((face) => face.close())));
  return { cluster, nodes, config, events, close };
}

/** Function instances with AWS and the table in memory, each with connections of its own to the cluster. */
async function workersOn({ cluster: { aws }, config }: JoinStage): Promise<Worker[]> {
  const { introduction } = config;
  if (!introduction) throw new Error("the configuration has no introduction");
  const { transportTo, ...inProcess } = modelSurroundings({ aws }, new MemoryTable());
  const environment = environmentOf("join-client", config);
  const port = modelIntroductionsPort(aws, introduction);
  const introductions = reportedAtOnce(aws, port, introduction);
  const compose = async () => {
    const worker = await composeWorker(
      joinClient,
      SILENT,
      connectJoinClient,
      environment,
      inProcess,
    );
    return { ...worker, ports: { ...worker.ports, introductions } };
  };
  return Promise.all(Array.from({ length: INSTANCES }, compose));
}

/** Each instance reports its login at once: no time passes here in which it could. */
function reportedAtOnce(
  aws: AwsModel,
  introductions: Introductions,
  { path }: IntroductionConfig,
): Introductions {
  const report = JSON.stringify({ vaultTokenAccessor: "accessor" });
  return {
    ...introductions,
    async put(id, introduction) {
      await introductions.put(id, introduction);
      aws.roleOf(id).overwrite(introductionNames(path, id).report, report);
    },
  };
}

function startAgents({ nomad, consul }: ModelCluster, instanceId: string): WaitingNode {
  const { id } = nomad.addNode({ instanceId, name: instanceId, defaultIneligible: true });
  const token = consul.managementToken;
  consul.startAgent({ name: instanceId, token, meta: { instance_id: instanceId } });
  return { instanceId, nomadNodeId: id };
}

function hasJoined({ aws, nomad }: ModelCluster, { instanceId, nomadNodeId }: WaitingNode) {
  const state = aws.autoScaling.findMember(instanceId)?.lifecycleState;
  return nomad.node(nomadNodeId)?.eligible === true && state !== "Pending:Wait";
}
