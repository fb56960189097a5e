import { accessorOf } from "../core/clients/consul/index.ts";
import { NodeId } from "../core/contracts/ids.ts";
import type { GroupInput, HookInput } from "./aws/auto-scaling/group.ts";
import type { Ec2Instance } from "./aws/ec2/instances.ts";
import { AwsModel, type AwsModelSettings } from "./aws/model.ts";
import { type ModelClock, WrongClock } from "./clock.ts";
import type { ModelCheck } from "./consul/catalog.ts";
import { ConsulModel, type ConsulModelOptions } from "./consul/model.ts";
import { type AgentName, exited, type Machine } from "./machines/machine.ts";
import {
  foundConsulAgents,
  type Hang,
  type MachineServers,
  Machines,
  modelMachineConsul,
  modelMachineNomad,
  modelMachineVault,
} from "./machines/machines.ts";
import { type MachineImage, ownName } from "./machines/world.ts";
import { LEADER_CHECK } from "./nomad/job-json.ts";
import { NomadModel, type NomadModelOptions } from "./nomad/model.ts";
import type { ModelAllocation, NodeInput } from "./nomad/state.ts";
import { VaultModel } from "./vault/model.ts";

export type ModelClusterSettings = Pick<ConsulModelOptions, "serfFailedSeconds"> &
  Omit<AwsModelSettings, "clock"> &
  Omit<NomadModelOptions, "servers"> & {
    /** How many Nomad servers there are. @default the model's own number */
    readonly nomadServers?: number;
    /** How far the clock of Nomad's servers is ahead. @default 0 */
    readonly nomadAheadSeconds?: number;
    /** What the machines' agents talk to, instead of the models. */
    readonly servers?: Partial<MachineServers>;
    /** The Consul token of an instance that is there from the first. @default one of the model's */
    readonly consulToken?: (id: NodeId) => Promise<string>;
  };

/** Tasks that still ran when their instance was let go, or went off for other reasons. */
interface KilledTasks {
  readonly instanceId: string;
  readonly at: Date;
  readonly allocations: readonly ModelAllocation[];
}

/** A Nomad cluster on AWS in memory: groups of instances, an agent on each, and its tasks. */
export class ModelCluster {
  readonly aws: AwsModel;
  readonly nomad: NomadModel;
  readonly consul: ConsulModel;
  readonly vault: VaultModel;
  readonly machines: Machines;
  /** What Drover is there to prevent. */
  readonly killed: KilledTasks[] = [];
  readonly #consulToken: (id: NodeId, nodeName: string) => Promise<string>;

  constructor(clock: ModelClock, settings: ModelClusterSettings = {}) {
    const seed = settings.seed ?? 1;
    this.aws = new AwsModel({ ...settings, clock });
    const { servers, nomadServers, nomadAheadSeconds = 0, ...options } = settings;
    this.nomad = new NomadModel(new WrongClock(clock, nomadAheadSeconds), {
      hasProbes: true,
      ...options,
      ...(nomadServers !== undefined && { servers: nomadServers }),
    });
    this.consul = new ConsulModel(clock, { seed, serfFailedSeconds: settings.serfFailedSeconds });
    this.consul.checksOfTasks = (name) => this.#checksOfTasks(name);
    this.vault = new VaultModel(clock, { seed });
    // Before the machines go off: what still runs then is killed.
    this.aws.ec2.onStateChange(({ id, state }) => {
      if (state === "shutting-down" || state === "stopping") this.#goesOff(id, clock.now());
    });
    this.aws.ec2.onReboot(({ id }, { phase }) => {
      if (phase === "down") this.#goesOff(id, clock.now());
    });
    this.machines = new Machines(this.aws, {
      consul: modelMachineConsul(this.consul),
      vault: modelMachineVault(this.vault),
      nomad: modelMachineNomad(this.nomad),
      ...servers,
    });
    this.aws.runCommand.execute = ({ instanceId, parameters }) =>
      this.#machine(instanceId).units.carryOut(parameters);
    this.#consulToken = settings.consulToken ?? ((id, name) => this.#modelToken(id, name));
  }

  /** Adds a group whose instances are in service and whose agents are ready. @returns their ids. */
  addGroup(group: ClientGroup): string[] {
    if (group.image) this.machines.setImage(group.name, group.image);
    const made = this.aws.autoScaling.createGroup(groupInput(group));
    const ids = [...made.members.keys()];
    for (const id of ids) {
      if (group.areLaunching || group.withoutNode?.includes(id)) continue;
      if (group.image && !group.client) this.#startMachine(id, group.image);
      else this.#startPlainMachine(this.aws.ec2.get(id), group.client);
    }
    return ids;
  }

  /** Adds a machine that has been at a site for long. @returns its id. */
  addAtSite(group: string, address: string, image: MachineImage): string {
    const id = this.machines.register(group, address, image);
    this.#startMachine(id, image);
    return id;
  }

  /** Cuts the link of a site, or mends it. */
  async setLink(group: string, isUp: boolean): Promise<void> {
    for (const machine of this.machines.atSite(group))
      await (isUp ? machine.mend() : machine.cut());
  }

  /** Gives a group's launch template a new version with another image. */
  releaseImage(group: string, image: MachineImage): void {
    this.machines.setImage(group, image);
    this.aws.autoScaling.group(group).launchTemplate.latest += 1;
  }

  /** Sets an instance's agent up anew: the old node falls silent, and another one registers. */
  reinstallAgent(instanceId: string): void {
    // The introduction token of the first installation may have expired.
    const nodePool = this.nomad.node(this.nodeId(instanceId))?.nodePool ?? "default";
    const token = this.nomad.introductions?.issue(instanceId, nodePool, 300);
    this.#machine(instanceId).reinstallNomad(token);
  }

  /** An agent of a machine dies without a word; a restart brings it back. */
  async killAgent(instanceId: string, agent: AgentName): Promise<void> {
    await this.#machine(instanceId).kill(agent);
  }

  /** A Consul agent gets SIGTERM. With Consul's default, `leave_on_terminate`, it leaves, and its node is deleted. */
  async leaveConsul(instanceId: string): Promise<void> {
    await this.#machine(instanceId).consul.leave();
  }

  /** An agent dies, and no restart brings it back: the command ends with status 1. */
  async breakAgent(instanceId: string, agent: "nomad" | "consul"): Promise<void> {
    await this.killAgent(instanceId, agent);
    this.#machine(instanceId).units.break(agent, exited(agent));
  }

  /** A host hangs with its tasks and agents, and passes EC2's status checks. */
  async hang(instanceId: string, kind: Hang): Promise<void> {
    this.nomad.powerOff(this.nodeId(instanceId));
    await this.machines.hang(instanceId, kind);
  }

  /** The Nomad node of an instance. @throws when there is none. */
  nodeId(instanceId: string): string {
    const id = this.#findNodeId(instanceId);
    if (id) return id;
    throw new Error(`no Nomad node was started on ${instanceId}`);
  }

  /** The allocations of an instance whose tasks run. */
  running(instanceId: string): ModelAllocation[] {
    const nodeId = this.#findNodeId(instanceId);
    return nodeId ? this.nomad.runningOn(nodeId) : [];
  }

  /** A machine's Nomad client registers its tasks' checks with the agent on that machine, whatever its name. */
  #checksOfTasks(agentName: string): ModelCheck[] {
    const instanceId = this.machines.withConsulAgent(agentName)?.instance.id ?? agentName;
    const checked = this.running(instanceId).filter(({ job }) => job.check === "consul");
    return checked.flatMap((each) => {
      const check = (id: string, name: string, passes: boolean): ModelCheck => ({
        id: `_nomad-check-${id}`,
        name,
        status: passes ? "passing" : "critical",
        output: passes ? "" : "connect: connection refused",
        serviceId: `_nomad-task-${each.id}-group-${each.job.group}-${each.job.id}-http`,
        definition: {},
      });
      const alive = check(each.id, `service: "${each.job.id}" check`, this.nomad.serves(each));
      if (!each.job.hasLeaderCheck) return alive;
      return [alive, check(`${each.id}-leads`, LEADER_CHECK, this.nomad.leads(each))];
    });
  }

  #findNodeId(instanceId: string): string | undefined {
    return this.machines.find(instanceId)?.nomad.nodeId;
  }

  /** @throws when nothing runs on the instance. */
  #machine(instanceId: string): Machine {
    const machine = this.machines.find(instanceId);
    if (machine) return machine;
    throw new Error(`nothing runs on ${instanceId}`);
  }

  #startPlainMachine(instance: Ec2Instance, client: ClientGroup["client"]): void {
    const attributes = { "platform.aws.placement.availability-zone": instance.zone };
    const { id: instanceId, privateIpAddress: address } = instance;
    const input = { attributes, address, ...(client?.(instance) ?? { instanceId }) };
    this.machines.plain(instance, input, foundConsulAgents(this.consul, instance.id));
  }

  #startMachine(id: string, image: MachineImage): void {
    const { nodePool = "default" } = image;
    const nodeName = ownName(image, id, this.aws.ec2.find(id)?.privateIpAddress ?? "");
    const nomadIntroductionToken = this.nomad.introductions?.issue(nodeName, nodePool, 300);
    this.machines.runningSince(
      id,
      { nodeName, ...(nomadIntroductionToken && { nomadIntroductionToken }) },
      () => this.#consulToken(NodeId.parse(id), nodeName),
    );
  }

  async #modelToken(id: NodeId, nodeName: string): Promise<string> {
    const nodeIdentities = [{ NodeName: nodeName, Datacenter: this.consul.datacenter }];
    return this.consul.createToken({ accessorId: accessorOf(id), nodeIdentities });
  }

  #goesOff(instanceId: string, at: Date): void {
    const allocations = this.running(instanceId);
    if (allocations.length > 0) this.killed.push({ instanceId, at, allocations });
    const nodeId = this.#findNodeId(instanceId);
    if (nodeId) this.nomad.powerOff(nodeId);
  }
}

const TERMINATE_HOOK: HookInput = {
  name: "drover-terminate",
  transition: "terminating",
  heartbeatTimeoutSeconds: 300,
};

/** A group of Nomad clients. */
export interface ClientGroup extends Omit<GroupInput, "desiredCapacity" | "instances"> {
  /** How many, or which. */
  readonly instances: number | readonly string[];
  /** @default one terminate hook, `drover-terminate`, with a heartbeat timeout of 300 s */
  readonly hooks?: readonly HookInput[];
  /** The instances have yet to boot from `image`, and to pass the launch hooks. @default they are in service */
  readonly areLaunching?: boolean;
  /** Instances whose agent never registers with Nomad. @default [] */
  readonly withoutNode?: readonly string[];
  /** What each agent is started with. @default the instance id, as the fingerprint finds it */
  readonly client?: (instance: Ec2Instance) => NodeInput;
  /**
   * What instances boot from that the group launches later. Those it has at once then have a Consul
   * agent, too, with the token that Drover would have given them.
   * @default nothing runs on later ones
   */
  readonly image?: MachineImage;
}

/** The Auto Scaling group of a group of clients. */
function groupInput({
  instances,
  areLaunching,
  withoutNode,
  client,
  image,
  ...group
}: ClientGroup): GroupInput {
  const launches =
    typeof instances === "number"
      ? Array.from({ length: instances }, () => ({}))
      : instances.map((id) => ({ id }));
  const start = areLaunching && { running: false, pendingSeconds: 0 };
  return {
    hooks: [TERMINATE_HOOK],
    ...group,
    instances: launches.map((each) => ({ ...each, ...start })),
  };
}
