import { RUNS_PARTITION } from "../../../core/contracts/stored/table.ts";
import { MemoryTable } from "../../../local/aws/table.ts";
import { plusSeconds, VirtualClock } from "../../../local/clock.ts";
import { ModelCluster } from "../../../local/cluster.ts";
import { NetworkModel } from "../../../local/network.ts";
import { LOCAL_BUS } from "../../../local/stack/stack.ts";
import { AS_FOUND } from "../../helpers/attached.ts";
import { attachLoadBalancer, INGRESS } from "../../helpers/load-balancer.ts";
import { attach, configure } from "../../helpers/twin-pool.ts";
import { runDrainScript } from "./drain-script.ts";

export type Side = "plain" | "script" | "observe" | "act";

/** An incident, and the cluster that it hits. */
export interface Story {
  readonly incident: string;
  readonly workload: string;
  readonly seed: number;
  readonly nodes: number;
  /** How many seconds a service needs to pass its checks. */
  readonly warmUp: number;
  readonly isFull: boolean;
  /** The database has a host volume that all nodes offer, and no constraint. */
  readonly isUnpinned?: boolean;
  /** The group has a target group with the default delay, and a system job as its ingress. */
  readonly hasLoadBalancer?: boolean;
  /** How long Nomad needs for each answer from the incident on. The functions then have their deployed limits. */
  readonly nomadMs?: number;
  /** The job whose node is hit. */
  readonly hits: string;
  /** After this many seconds a passing fault ends, or the owner repairs it. */
  readonly lasts: number;
  /** The incident's second within the minute between two sweeps. */
  readonly at: number;
}

export const SERVICES = ["wiki", "api", "web", "pair", "queue", "db", "logs"];
const NODE_MB = 8_000;
const HOOK = {
  name: "drover-terminate",
  transition: "terminating",
  heartbeatTimeoutSeconds: 300,
  defaultResult: "CONTINUE",
};
const IMAGE = {
  ...{ introductionPath: false, consul: false, defaultIneligible: false, isNamedAfterHost: true },
  ...{ bootSeconds: 90, resources: { cpu: 8_000, memoryMb: NODE_MB, diskMb: 42_000 } },
};

/** A team's group in three zones. Auto Scaling's own health checks work on every side. */
export class Twin extends ModelCluster {
  readonly clock = this.aws.clock;
  readonly groups = this.aws.autoScaling;
  readonly table = new MemoryTable();
  readonly cutOff = new Set<string>();
  readonly errors: string[] = [];
  readonly story: Story;
  readonly side: Side;
  group;
  loadBalancer;
  network?: NetworkModel;

  constructor(story: Story, side: Side) {
    const settings = { binPacking: true, hasProbes: false, nomadServers: 3, seed: story.seed };
    super(new VirtualClock(), { ...settings, clientIntroduction: { enforcement: "none" } });
    this.story = story;
    this.side = side;
    this.createGroup({ hooks: side === "plain" ? [] : [HOOK] });
    // What `drover init --yes --alarm-email` writes, with healing in `act`.
    const entry = {
      ...{ prefix: "clients-v", keepTerminateHook: true, join: { nodePool: "default" } },
      ...{
        ...AS_FOUND.policies,
        heal: { enabled: side === "act", reboot: true, units: ["nomad"] },
      },
    };
    const mode = side === "act" ? "act" : "observe";
    // The plain side gets the token too, since creating it draws from Nomad's chance.
    const runbooks = { principals: [`arn:aws:iam::${this.aws.account}:role/operator`] };
    const config = configure(this, {
      mode,
      nodeNames: "host-name",
      groups: [entry],
      ...(/Drain Nodes|^roll$/.test(story.incident) && { runbooks }),
    });
    if (side === "script") runDrainScript(this);
    else if (side !== "plain") {
      if (story.nomadMs) this.network = new NetworkModel(this.clock, config);
      this.table = attach(this, config, (error) => this.errors.push(String(error)), this.network);
    }
  }

  createGroup(more: object): void {
    const name = `clients-v${this.group ? Number(this.group.name.slice(9)) + 1 : 1}`;
    const { nodes, incident } = this.story;
    this.machines.setImage(name, IMAGE);
    this.group = this.groups.createGroup({
      ...{ name, minSize: 1, desiredCapacity: nodes, maxSize: 2 * nodes, hooks: [], ...more },
      ...{ zones: [..."abc"].map((zone) => this.aws.region + zone), healthCheckGraceSeconds: 300 },
      template: { spot: /Spot/.test(incident) },
    });
  }

  /** In a full cluster, the services of one node don't fit on the others. */
  startServices(): void {
    const { nodes, warmUp, isFull, isUnpinned } = this.story;
    const run = (id: string, more = {}) =>
      this.nomad.registerJob({ id, memoryMb: 1_500, check: true, warmUpSeconds: warmUp, ...more });
    run("logs", { type: "system", memoryMb: 100, warmUpSeconds: 0 });
    for (const id of this.inService()) this.nomad.node(this.nodeId(id)).hostVolumes = ["data"];
    if (isUnpinned) run("db", { hostVolume: "data" });
    else
      run("db", { dockerVolumes: ["/srv/db:/data"], onlyNodeId: this.nodeId(this.inService()[0]) });
    run("web", { count: 3 });
    run("pair", { count: 2 });
    run("wiki");
    run("api", { canaries: 1 });
    run("queue", { disk: { sticky: true, migrate: true, copySeconds: 20 } });
    // An unpinned database would take the last free placement, and hide the price of its kept host.
    if (isFull) run("filler", { count: 5 * nodes - (isUnpinned ? 9 : 10) });
    if (this.story.hasLoadBalancer) {
      this.nomad.registerJob(INGRESS);
      this.loadBalancer = attachLoadBalancer(this, this.group.name, { delaySeconds: 300 });
    }
  }

  inService = (): string[] =>
    [...this.group.members.values()].flatMap((each) =>
      each.lifecycleState === "InService" ? each.instanceId : [],
    );
  isUp = (id: string) => this.aws.ec2.find(id)?.state === "running";
  zoneOf = (id: string) =>
    this.working().filter((each) => this.aws.ec2.get(each).zone === this.aws.ec2.get(id).zone);
  hostOf = (job: string) =>
    this.working().find((id) => this.answering(job)[0]?.nodeId === this.nodeId(id));

  /** The model lets a task serve although it is cut off, or lost and so no longer registered. */
  answering = (job: string) =>
    this.nomad
      .serving(job)
      .filter((each) => each.clientStatus !== "lost" && !this.cutOff.has(each.nodeId));

  working(): string[] {
    return this.inService().filter((id) => {
      const node = this.nomad.node(this.machines.find(id)?.nomad.nodeId);
      return (
        node?.status === "ready" &&
        node.eligible &&
        this.nomad.reaches(node.id) &&
        !this.nomad.faultOf(node.id)
      );
    });
  }

  /** With Drain Nodes where Drover acts, and otherwise with `nomad node drain`. */
  drainForDays(id: string): void {
    if (this.side === "act")
      this.ask("Drain Nodes", { nodes: [id], for: "3d", why: "an investigation" });
    else {
      const drain = { deadlineNanoseconds: 3_600e9, ignoreSystemJobs: false };
      this.nomad.writes.drain(this.nomad.node(this.nodeId(id)), drain, {
        markEligible: false,
        meta: null,
      });
    }
  }

  /** With Roll Group where Drover acts, and otherwise with an instance refresh. */
  roll(): void {
    if (this.side !== "act") return void this.refresh();
    this.group.launchTemplate.latest += 1;
    this.ask("Roll Group", { group: this.group.name, why: "a new image" });
  }

  isRolling = (): boolean =>
    this.table
      .partition(RUNS_PARTITION)
      .some(({ runbook, finished }) => runbook === "Roll Group" && !finished);

  ask(DetailType: string, detail: object): void {
    const event = { EventBusName: LOCAL_BUS, Source: "drover.runbook", DetailType };
    this.aws.eventBridge.putEvents([{ ...event, Detail: JSON.stringify(detail) }]);
  }

  failHost(id: string): void {
    this.aws.ec2.impair(id, "system");
    this.nomad.powerOff(this.nodeId(id));
    void this.machines.find(id).goDown();
  }

  /** EC2's system and instance checks pass meanwhile. */
  cut(id: string) {
    this.cutOff.add(this.nodeId(id));
    this.aws.managedNodes.stopAgent(id);
    void this.machines.find(id).cut();
    return () => {
      if (!this.isUp(id)) return;
      this.cutOff.delete(this.nodeId(id));
      this.aws.managedNodes.startAgent(id);
      this.machines.find(id).mend();
    };
  }

  stopAgent(id: string) {
    void this.killAgent(id, "nomad");
    return () => this.startAgent(id);
  }

  startAgent(id: string): void {
    const { nomad } = this.machines.find(id);
    if (this.isUp(id) && !nomad.runs) nomad.restart();
  }

  stopServers() {
    const { servers } = this.nomad;
    return servers.all.map(({ name }) => {
      servers.kill(name);
      return () => servers.start(name);
    });
  }

  release(fault: string) {
    return ["web", "wiki"].map((id) => {
      const good = this.nomad.job(id);
      this.nomad.registerJob({ ...good, image: "2", fault });
      return () => this.nomad.revertJob(good);
    });
  }

  /** The model's refresh has no warm-up. This one waits for 300 s, and for the instance that terminates. */
  refresh(): void {
    const { refreshes } = this.groups;
    const goOn = refreshes.goOn.bind(refreshes);
    const isWarm = ({ lifecycleState, inServiceAt }) =>
      lifecycleState === "InService" && plusSeconds(inServiceAt, 300) <= this.clock.now();
    refreshes.goOn = (group) => [...group.members.values()].every(isWarm) && goOn(group);
    refreshes.start(this.group.name);
    for (let at = 10; at < 9_000; at += 10) this.clock.in(at, () => refreshes.goOn(this.group));
  }
}
