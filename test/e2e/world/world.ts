import { once } from "node:events";
import { mkdtemp } from "node:fs/promises";
import {
  createServer as createHttpServer,
  type IncomingMessage,
  request,
  type ServerResponse,
} from "node:http";
import { connect, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  AutoScalingClient,
  SetDesiredCapacityCommand,
  TerminateInstanceInAutoScalingGroupCommand,
} from "@aws-sdk/client-auto-scaling";
import {
  EventBridgeClient,
  ListRulesCommand,
  ListTargetsByRuleCommand,
  PutEventsCommand,
  TestEventPatternCommand,
} from "@aws-sdk/client-eventbridge";
import { createNodeTransport } from "../../../core/clients/http/transport.ts";
import { replayEntry } from "../../../core/contracts/events/replay.ts";
import type { HookInput } from "../../../local/aws/auto-scaling/group.ts";
import { DEFAULT_BUS } from "../../../local/aws/event-bridge.ts";
import { startAwsFace } from "../../../local/aws/http.ts";
import type { AwsModel } from "../../../local/aws/model.ts";
import { RealClock } from "../../../local/clock.ts";
import { type ClientGroup, ModelCluster } from "../../../local/cluster.ts";
import type { MachineServers } from "../../../local/machines/machines.ts";
import { type MachineImage, vaultOverHttp } from "../../../local/machines/world.ts";
import { DROVER_NOMAD_TOKEN } from "../../../local/nomad/access.ts";
import { startNomadFace } from "../../../local/nomad/http.ts";
import { ClientAgents } from "../../../local/stack/consul-agents.ts";
import { consulOperator } from "../../contract-suites/consul/cluster.ts";
import { Witness } from "../../helpers/model-ports.ts";
import { program } from "../machinery/programs.ts";
import { readSettings } from "../settings.ts";
import { GROUP } from "./names.ts";
import { putServerSecrets, putToken } from "./secrets.ts";
import { consul, instanceParameters } from "./traces.ts";

/** What an instance takes to end; in reality it is half a minute and more. */
const SHUTTING_DOWN_SECONDS = 3;
/** So long that Consul has missed its agent then, as it has in reality. */
const SHUTTING_DOWN_WITH_AGENT_SECONDS = 15;
/** In reality, ten seconds and more. */
const PENDING_SECONDS = 1;
const HOOKS: readonly HookInput[] = [
  { name: "drover-launch", transition: "launching", heartbeatTimeoutSeconds: 300 },
  { name: "drover-terminate", transition: "terminating", heartbeatTimeoutSeconds: 300 },
];

/** The cluster that the deployed function works on. */
export interface World {
  readonly cluster: ModelCluster;
  readonly witness: Witness;
  /** Adds an instance to the group, as an operator does by the AWS CLI. @returns its id. */
  launch(): Promise<string>;
  /** Takes an instance out of the group, as an operator does by the AWS CLI. */
  terminate(instanceId: string): Promise<void>;
  /** What Auto Scaling says of an instance; undefined for one that is in no group any more. */
  lifecycleState(instanceId: string): string | undefined;
  /** The group's instances now. */
  members(): string[];
  /** Cuts Nomad off. @returns a call that brings it back. */
  cutNomadOff(): Promise<() => Promise<void>>;
  stop(): Promise<void>;
}

/** Instances with agents of the real Consul, who prove to the real OpenBao who they are. */
interface Launches {
  readonly image: MachineImage;
  /** Their ids count on from here: a number that no other test counts on from. */
  readonly idsFrom: number;
  /** Whether their role may read parameters by now. @default it may */
  readonly mayRead?: () => boolean;
}

interface WorldOptions {
  /** Ids that no other test has used: the table and the queues are the same for all. */
  readonly instances: readonly string[];
  /** @default "nomad-clients" */
  readonly group?: string;
  /** What else is to be said of the group. */
  readonly groupSettings?: Pick<ClientGroup, "hooks" | "template" | "minSize">;
  /** What instances boot from that are launched later. @default none are */
  readonly launches?: Launches;
  /** A real Nomad to use instead of the model's. */
  readonly nomadAddress?: string;
  /** @default a token of the model's that may do what Drover needs */
  readonly nomadToken?: string;
  /** @default true */
  readonly relaysEvents?: boolean;
}

/** Brings the model up where the deployed function looks for it. */
export async function startWorld(options: WorldOptions): Promise<World> {
  const { autoScalingPort, systemsManagerPort, nomadPort } = readSettings();
  const { instances, nomadAddress, launches, group = GROUP } = options;
  const clock = new RealClock();
  const machines = launches && (await realMachines(launches.mayRead ?? (() => true)));
  const shuttingDownSeconds = machines ? SHUTTING_DOWN_WITH_AGENT_SECONDS : SHUTTING_DOWN_SECONDS;
  const cluster = new ModelCluster(clock, {
    // The table outlives a world. With the same node ids, a late clean-up from an earlier test would purge a node of this one.
    seed: Date.now(),
    ec2: { pendingSeconds: PENDING_SECONDS, shuttingDownSeconds },
    ...(machines && { servers: machines, idsFrom: launches.idsFrom }),
  });
  const witness = new Witness(cluster, clock);
  cluster.addGroup({
    name: group,
    instances,
    ...(nomadAddress && { withoutNode: instances }),
    ...(launches && { image: launches.image, hooks: HOOKS }),
    ...options.groupSettings,
  });
  await putServerSecrets();
  await putToken(options.nomadToken ?? goodToken(cluster));
  const aws = await startAwsFace(cluster.aws, { port: autoScalingPort });
  const systemsManager = await startSystemsManager(systemsManagerPort, aws.endpoint);
  const startNomad = () =>
    nomadAddress
      ? startForwarder(nomadPort, nomadAddress)
      : startNomadFace(cluster.nomad, nomadPort);
  let nomad: { close(): Promise<void> } = await startNomad();
  const relay = (options.relaysEvents ?? true) ? await startRelay(cluster.aws) : undefined;
  const autoScaling = new AutoScalingClient({ endpoint: aws.endpoint });
  return {
    cluster,
    witness,
    async launch() {
      const { members, desiredCapacity } = cluster.aws.autoScaling.group(group);
      const before = new Set(members.keys());
      await autoScaling.send(
        new SetDesiredCapacityCommand({
          AutoScalingGroupName: group,
          DesiredCapacity: desiredCapacity + 1,
        }),
      );
      const [launched] = [...members.keys()].filter((id) => !before.has(id));
      if (launched) return launched;
      throw new Error(`${group} launched nothing`);
    },
    async terminate(InstanceId) {
      const ShouldDecrementDesiredCapacity = true;
      await autoScaling.send(
        new TerminateInstanceInAutoScalingGroupCommand({
          InstanceId,
          ShouldDecrementDesiredCapacity,
        }),
      );
    },
    lifecycleState: (id) => cluster.aws.autoScaling.findMember(id)?.lifecycleState,
    members: () => [...cluster.aws.autoScaling.group(group).members.keys()],
    async cutNomadOff() {
      await nomad.close();
      return async () => {
        nomad = await startNomad();
      };
    },
    async stop() {
      await relay?.close();
      await nomad.close();
      await systemsManager.close();
      await aws.close();
      await machines?.stop();
    },
  };
}

/** A Nomad token of the model that may do what Drover needs. */
export function goodToken({ nomad }: ModelCluster): string {
  return nomad.createToken(DROVER_NOMAD_TOKEN);
}

/**
 * What the instances' programs talk to: MiniStack, OpenBao, and Consul by an agent process each.
 * @param mayRead whether the instances' role may read parameters by now.
 */
async function realMachines(
  mayRead: () => boolean,
): Promise<Omit<MachineServers, "nomad"> & { stop(): Promise<void> }> {
  const { consul, openBao } = readSettings();
  const agents = new ClientAgents({
    bin: program("consul"),
    folder: await mkdtemp(join(tmpdir(), "drover-agents-")),
    serfAddress: consul.serfAddress,
  });
  const transport = createNodeTransport({
    address: openBao.address,
    requestTimeoutSeconds: 10,
    maxSockets: 5,
  });
  return {
    consul: agents,
    vault: vaultOverHttp(transport),
    parameters: (id) => instanceParameters(id, mayRead),
    async stop() {
      await agents.killAll();
      await forgetMachines();
      transport.close();
    },
  };
}

/** Has Consul forget all machines. In a later test, the sweep would find their nodes and clean them up. */
async function forgetMachines(): Promise<void> {
  const nodes = (await consul("/v1/catalog/nodes")) as { readonly Node: string }[];
  for (const { Node } of nodes.filter((node) => node.Node.startsWith("i-"))) {
    const path = `/v1/agent/force-leave/${Node}?prune`;
    await consulOperator(readSettings().consul, "PUT", path);
  }
}

/** Carries events from the model's default bus to Drover's deployed bus. */
interface Relay {
  /** @throws when an event was refused on the way. */
  close(): Promise<void>;
}

/**
 * Starts to replay what AWS's model emits on its default bus, if a rule that is deployed on the account's
 * would let it through: what is replayed and of no use ends in a dead-letter queue, and no event of AWS
 * does.
 */
async function startRelay(aws: AwsModel): Promise<Relay> {
  const bridge = new EventBridgeClient({});
  const { bus: deployedBus } = readSettings();
  const rules = await rulesOf(DEFAULT_BUS);
  const sent: Promise<void>[] = [];
  const stop = aws.eventBridge.onEvent((event, bus) => {
    if (bus === DEFAULT_BUS) sent.push(relay(event));
  });

  async function relay(event: object): Promise<void> {
    if (await isWanted(event, rules)) await replay(bridge, event, deployedBus);
  }

  return {
    async close() {
      stop();
      await Promise.all(sent);
      bridge.destroy();
    },
  };
}

async function isWanted(event: object, rules: readonly DeployedRule[]): Promise<boolean> {
  const answers = await Promise.all(rules.map(({ pattern }) => matches(pattern, event)));
  return answers.some(Boolean);
}

async function replay(bridge: EventBridgeClient, event: object, bus: string): Promise<void> {
  const entry = replayEntry(event, bus);
  const { Entries } = await bridge.send(new PutEventsCommand({ Entries: [entry] }));
  const code = Entries?.[0]?.ErrorCode;
  if (code) throw new Error(`${bus} refused ${JSON.stringify(event)}: ${code}`);
}

/** A deployed rule and where it leads. */
export interface DeployedRule {
  readonly pattern: string;
  /** The ARNs of its targets. */
  readonly targets: readonly string[];
}

const bridge = new EventBridgeClient({});

/** The rules of a bus that events start. */
export async function rulesOf(bus: string): Promise<DeployedRule[]> {
  const { Rules = [] } = await bridge.send(new ListRulesCommand({ EventBusName: bus }));
  return Promise.all(
    Rules.filter(({ EventPattern }) => EventPattern).map(
      async ({ Name = "", EventPattern: pattern = "" }) => ({
        pattern,
        targets: await targetsOf(bus, Name),
      }),
    ),
  );
}

/** Whether EventBridge says that the pattern matches. */
export async function matches(pattern: string, event: object): Promise<boolean | undefined> {
  const test = new TestEventPatternCommand({
    EventPattern: pattern,
    Event: JSON.stringify(event),
  });
  return (await bridge.send(test)).Result;
}

async function targetsOf(bus: string, rule: string): Promise<DeployedRule["targets"]> {
  const ask = new ListTargetsByRuleCommand({ EventBusName: bus, Rule: rule });
  const { Targets = [] } = await bridge.send(ask);
  return Targets.map(({ Arn = "" }) => Arn);
}

/** Hands every connection to a port of 127.0.0.1 on to an address, such as `http://127.0.0.1:4646`. */
async function startForwarder(port: number, address: string) {
  const { hostname, port: targetPort } = new URL(address);
  const sockets = new Set<Socket>();
  const server = createServer((incoming) => {
    const outgoing = connect(Number(targetPort), hostname);
    for (const [socket, other] of [
      [incoming, outgoing],
      [outgoing, incoming],
    ] as const) {
      sockets.add(socket);
      socket.pipe(other);
      // Either end may break off; the other then has to see that.
      socket.on("error", () => other.destroy());
      socket.on("close", () => sockets.delete(socket));
    }
  });
  server.listen(port, "127.0.0.1");
  await once(server, "listening");
  return {
    async close() {
      for (const socket of sockets) socket.destroy();
      server.close();
      await once(server, "close");
    },
  };
}

/** Parameter Store is MiniStack's; the machines' agents and Run Command are the model's. */
const OF_MINISTACK = /Parameter|Tags/;

/**
 * Systems Manager as the functions see it: one endpoint, by which each call gets to who knows about it.
 * @param model the endpoint of AWS's model.
 */
async function startSystemsManager(port: number, model: string) {
  const miniStack = process.env.AWS_ENDPOINT_URL ?? "";
  const server = createHttpServer((incoming, response) => {
    const call = String(incoming.headers["x-amz-target"]);
    handOn(incoming, response, OF_MINISTACK.test(call) ? miniStack : model);
  });
  server.listen(port, "127.0.0.1");
  await once(server, "listening");
  return {
    async close() {
      server.close();
      server.closeAllConnections();
      await once(server, "close");
    },
  };
}

function handOn(incoming: IncomingMessage, response: ServerResponse, endpoint: string): void {
  const { method, headers, url = "/" } = incoming;
  const outgoing = request(new URL(url, endpoint), { method, headers }, (answer) => {
    response.writeHead(answer.statusCode ?? 502, answer.headers);
    answer.pipe(response);
  });
  // Whoever asked then sees that as well.
  outgoing.on("error", (error) => response.destroy(error));
  incoming.pipe(outgoing);
}
