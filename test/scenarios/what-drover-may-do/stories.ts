import { vi } from "vitest";
import { addSeconds } from "../../../core/contracts/util/time.ts";
import { AS_FOUND } from "../../helpers/attached.ts";
import { PATCHING } from "../../helpers/kept-cluster.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK } from "../../helpers/launches.ts";
import {
  cautious,
  created,
  kept,
  publishImage,
  rotating,
  type Setup,
  type Stage,
  servers,
} from "./stages.ts";

/** What differs from a story's control. */
export interface Change extends Setup {
  /** Runs just before the cause. */
  readonly before?: (stage: Stage) => unknown;
  /** Runs just after the cause. */
  readonly after?: (stage: Stage) => unknown;
  /** A drain of any node counts as the action, too. */
  readonly forbidsDrains?: true;
}

export interface Story extends Setup {
  /** The beginning of the row on the page. */
  readonly row: string;
  readonly when: string;
  /** @default attached */
  readonly stage?: (setup: Setup) => Promise<object>;
  /** The control acts within this time. The other runs are watched for twice as long. */
  readonly minutes: number;
  /** Runs before the job `notes` starts, and may choose another instance as `stage.id`. */
  readonly prepare?: (stage: Stage) => unknown;
  /** Starts the story. May return a function that says whether the action has happened, which is otherwise the instance's end. */
  readonly cause: (stage: Stage) => unknown;
  /** The ways to prevent the action, under the page's words for them. A path names the test of a way that the models lack. */
  readonly prevent?: Record<string, Change | string>;
  /** No Nomad client, or none that is in service, so the story has no job `notes` or no scale-in protection. */
  readonly lacks?: readonly ("job" | "protection")[];
  /** AWS acts, so the modes don't matter. */
  readonly isByAws?: true;
  readonly isInGate?: true;
}

export const LOCAL_DATA = { dockerVolumes: ["/srv/notes:/notes"] };
export const PROTECTED: Change = { before: (stage) => stage.protect() };

const NO_REPLACEMENT = { "`heal.replace: false`": { settings: { "heal.replace": false } } };
const NO_HEALING = { "`heal.enabled: false`": { settings: { "heal.enabled": false } } };
const NO_PATCHING = { "Remove `patching`": { settings: { patching: undefined } } };
const BUS_POLICY = { "Limit `runbooks.principals`": "test/infra/automation-stack/triggers.ts" };

export const OTHER_HOOK = {
  name: "configure",
  transition: "launching",
  heartbeatTimeoutSeconds: 1_200,
  defaultResult: "CONTINUE",
};
/** The other tool holds a new instance for 20 minutes, and its Nomad client starts after 40. */
export const SLOW_LAUNCHES = {
  hooks: [TERMINATE_HOOK, OTHER_HOOK],
  image: { ...AS_FOUND.image, hasProbe: false, bootSeconds: 2_400 },
};

export const retire = ({ aws, clock, id }: Pick<Stage, "aws" | "clock" | "id">): void =>
  void aws.ec2.schedule(id, {
    code: "instance-retirement",
    notBefore: addSeconds(clock.now(), 14 * 86_400),
  });
const hang = ({ cluster, id }: Stage) => cluster.hang(id, "lasting");
const fillDisk = ({ nomad, node }: Stage) => nomad.setDiskUsed(node.id, 99);
const replace = (stage: Stage) => stage.ask("Replace Nodes", { nodes: [stage.id] });

function roll(stage: Stage): void {
  stage.group.launchTemplate.pinned = ++stage.group.launchTemplate.latest;
  stage.ask("Roll Group", { id: "ROLL-1", group: stage.group.name, settle: "1m" });
}

/** Adds an instance, which becomes the subject of the story. */
async function launch(stage: Stage): Promise<void> {
  const { aws, clock, group } = stage;
  aws.autoScaling.setDesiredCapacity(group.name, group.desiredCapacity + 1);
  await clock.until(() => stage.newInstances().length > 0, 60);
  [stage.id] = stage.newInstances();
}

/** @returns whether Drover has stopped the first replica of `notes`. */
function watchReplica({ nomad }: Stage) {
  const [replica] = nomad.serving("notes");
  return { replica, isStopped: () => replica.desiredStatus !== "run" };
}

/** Gives `notes` a second replica, on another node. */
async function addReplica({ nomad, clock, node }: Stage): Promise<void> {
  nomad.writes.setEligibility(node, false);
  nomad.scaleJob(nomad.job("notes"), 2);
  await clock.advance(2);
  nomad.writes.setEligibility(node, true);
  await clock.advance(120);
}

async function failChecks(stage: Stage) {
  const { replica, isStopped } = watchReplica(stage);
  await addReplica(stage);
  stage.nomad.setFailing(replica);
  return isStopped;
}

const hasRestarted =
  ({ aws }: Stage) =>
  () =>
    aws.runCommand
      .list()
      .some(({ parameters }) => parameters.Units && `${parameters.Action}` !== "reload");

const GIVEN_UP = "Give up only data that can be rebuilt";

const DATA_LOSS: Story[] = [
  {
    row: "Healing replaces a node with an ephemeral disk",
    when: "the disk of a replica's node is full",
    job: { disk: { sticky: true } },
    minutes: 30,
    cause: (stage) => addReplica(stage).then(() => fillDisk(stage)),
    prevent: {
      '`meta { drover_leave_data = "false" }`': { job: { meta: { drover_leave_data: "false" } } },
    },
  },
  {
    row: "Nomad marks a node as down",
    when: "a host with an ephemeral disk hangs",
    job: { disk: { sticky: true, migrate: true } },
    minutes: 45,
    cause: hang,
    prevent: NO_REPLACEMENT,
  },
  {
    row: "Drover does not see the data",
    when: "AWS retires the host of a system job's files",
    job: { type: "system", ...LOCAL_DATA },
    minutes: 10,
    cause: retire,
    prevent: { "protect the instance from scale-in": PROTECTED },
  },
  {
    row: "Drover does not see the data",
    when: "AWS retires the host of a batch job's files",
    job: { type: "batch", runsSeconds: 60, ...LOCAL_DATA },
    minutes: 10,
    cause: retire,
    prevent: { "protect the instance from scale-in": PROTECTED },
  },
  {
    row: "Drover moves an allocation whose files are inside its container",
    when: "a replica on a protected instance fails its checks",
    minutes: 20,
    prepare: (stage) => stage.protect(),
    cause: failChecks,
    prevent: { "Give the job a volume": { job: LOCAL_DATA } },
  },
  {
    row: "You have given the data up",
    when: "a rule has leaveData",
    settings: { "disruption.rules": [{ job: "notes", leaveData: true }] },
    job: LOCAL_DATA,
    minutes: 10,
    cause: retire,
    prevent: { [GIVEN_UP]: { settings: { "disruption.rules": [] } } },
  },
  {
    row: "You have given the data up",
    when: "the job has drover_leave_data",
    job: { ...LOCAL_DATA, meta: { drover_leave_data: "true" } },
    minutes: 10,
    cause: retire,
    prevent: { [GIVEN_UP]: { job: { meta: {} } } },
  },
  {
    row: "You have given the data up",
    when: "a run accepts the job's downtime",
    job: LOCAL_DATA,
    request: { acceptDataLoss: ["notes"] },
    minutes: 10,
    cause: replace,
    prevent: { [GIVEN_UP]: { request: { acceptDataLoss: ["web"] } } },
  },
  {
    row: "AWS ends the instance",
    when: "Auto Scaling scales in",
    stage: cautious,
    job: LOCAL_DATA,
    minutes: 20,
    cause: ({ aws, id }) => aws.autoScaling.terminateInstance(id, true),
    isByAws: true,
  },
];

const CLIENTS: Story[] = [
  {
    row: "an unhealthy node",
    when: "its host hangs",
    isInGate: true,
    minutes: 20,
    cause: hang,
    prevent: NO_REPLACEMENT,
  },
  {
    row: "an unhealthy node",
    when: "its disk is full",
    minutes: 30,
    cause: fillDisk,
    prevent: NO_REPLACEMENT,
  },
  {
    row: "an unhealthy node during an outage",
    when: "two of three hosts hang",
    minutes: 50,
    async cause(stage) {
      // Healing could otherwise try the second host, and then heal the first as usual.
      stage.aws.autoScaling.protectInstances(stage.group.name, [stage.first[1]]);
      for (const id of stage.first.slice(0, 2)) await stage.cluster.hang(id, "lasting");
    },
    prevent: NO_REPLACEMENT,
  },
  {
    row: "a node with scheduled maintenance",
    when: "AWS announces its retirement, with healing off",
    isInGate: true,
    settings: { "heal.enabled": false },
    minutes: 10,
    cause: retire,
    prevent: {
      "`events.health.action: drain`": { settings: { "events.health.action": "drain" } },
      "`ignore`": { settings: { "events.health.action": "ignore" } },
    },
  },
  {
    row: "a new instance that fails to join",
    when: "it is slow at Drover's hook",
    stage: cautious,
    group: { ...SLOW_LAUNCHES, hooks: [{ ...LAUNCH_HOOK, heartbeatTimeoutSeconds: 7_200 }] },
    minutes: 20,
    cause: launch,
    prevent: { "Don't add the hook `drover-launch`": { group: { hooks: [] } } },
    lacks: ["job", "protection"],
  },
  {
    row: "an unneeded node",
    when: "one node could run all jobs",
    settings: { capacity: {} },
    group: { minSize: 1 },
    minutes: 15,
    prepare: ({ aws, group, first }) =>
      aws.autoScaling.protectInstances(group.name, first.slice(1)),
    cause: ({ nomad }) => nomad.stopJob("web"),
    prevent: { "`capacity.shrink: never`": { settings: { capacity: { shrink: "never" } } } },
  },
  {
    row: "an old or outdated node",
    when: "an operator rolls its group",
    stage: created,
    // Shrinking would remove the node that the stopped run has emptied.
    settings: { capacity: undefined },
    minutes: 25,
    cause: roll,
    prevent: {
      "stop the run": {
        async after(stage) {
          await stage.clock.advance(60);
          stage.ask("Stop Run", { run: "ROLL-1" });
        },
      },
    },
  },
  {
    row: "an old or outdated node",
    when: "patching finds a new image",
    stage: created,
    settings: { patching: PATCHING },
    minutes: 45,
    cause: publishImage,
    prevent: NO_PATCHING,
  },
  {
    row: "a new node of a roll",
    when: "the tasks fail on an image that patching tries",
    stage: created,
    settings: { patching: PATCHING, "heal.enabled": false },
    minutes: 30,
    async prepare(stage) {
      const { cluster, clock, first } = stage;
      const joined = () => cluster.serving().find((id) => !first.includes(id));
      stage.nomad.registerJob({ id: "shop", count: 2, check: true });
      cluster.setImage("default", {
        failure: { kind: "tasks-fail", how: "check", jobs: ["shop"] },
      });
      publishImage(stage);
      for (let seconds = 0; seconds < 1_800 && !joined(); seconds += 5) await clock.advance(5);
      stage.id = joined() ?? stage.id;
    },
    cause() {},
    prevent: { "Remove `patching`, and start no roll": NO_PATCHING["Remove `patching`"] },
  },
  {
    row: "the nodes of a runbook",
    when: "an operator runs Replace Nodes",
    stage: cautious,
    minutes: 10,
    cause: replace,
    prevent: BUS_POLICY,
  },
  {
    row: "the nodes of a runbook",
    when: "an operator runs Empty Group",
    minutes: 15,
    cause(stage) {
      const { cluster, group } = stage;
      cluster.addGroup({ name: "successors", instances: 3, image: AS_FOUND.image });
      stage.ask("Empty Group", { group: group.name });
    },
    prevent: BUS_POLICY,
  },
  {
    row: "a Spot node at risk",
    when: "EC2 recommends a rebalance",
    settings: { "events.rebalance": "replace" },
    group: { template: { spot: true } },
    minutes: 10,
    cause: ({ aws, id }) => aws.ec2.recommendRebalance(id),
    prevent: { "Keep the defaults": { settings: { "events.rebalance": "ignore" } } },
  },
  {
    row: "a Spot node at risk",
    when: "a drained instance is left over",
    settings: { events: { rebalance: "drain", leftOver: "replace" } },
    group: { template: { spot: true } },
    minutes: 30,
    cause: ({ aws, id }) => aws.ec2.recommendRebalance(id),
    prevent: { "Keep the defaults": { settings: { events: { rebalance: "drain" } } } },
  },
  {
    row: "a Spot node at risk",
    when: "its group retains an instance",
    settings: { events: { retained: "terminate" } },
    group: { retainOnAbandon: true },
    minutes: 20,
    async cause({ aws, clock, group, id }) {
      aws.autoScaling.terminateInstance(id, true);
      const action = { group: group.name, hook: TERMINATE_HOOK.name, instanceId: id };
      // Somebody abandons the hook before Drover has heard of it.
      aws.eventBridge.delivery = () => [60];
      await clock.until(() => aws.autoScaling.waitings(id).length > 0, 60);
      aws.autoScaling.complete(action, "ABANDON");
      aws.eventBridge.delivery = () => [0];
    },
    prevent: { "Keep the defaults": { settings: { events: {} } } },
    lacks: ["protection"],
  },
  {
    row: "the spare instance of a pool with a kept volume",
    when: "the replacement is cancelled",
    stage: kept,
    minutes: 10,
    async cause(stage) {
      const { clock, first } = stage;
      replace(stage);
      for (let second = 0; second < 300 && stage.newInstances().length === 0; second++)
        await clock.advance(1);
      const [spare] = stage.newInstances();
      stage.ask("Release Nodes", { nodes: first });
      return () => spare !== undefined && stage.hasEnded(spare) && !stage.hasEnded();
    },
    lacks: ["job", "protection"],
  },
];

const SERVERS: Story[] = [
  {
    row: "a faulty server",
    when: "its disk is full",
    settings: { count: 3 },
    minutes: 15,
    cause: ({ cluster, id }) => cluster.servers.fillDisk(id),
    prevent: { "Protect the instance from scale-in": PROTECTED },
  },
  {
    row: "an old or outdated server",
    when: "patching finds a new image",
    settings: { patching: PATCHING },
    minutes: 40,
    cause: publishImage,
    prevent: NO_PATCHING,
  },
  {
    row: "a new server",
    when: "its Consul agent does not start",
    settings: { count: 3 },
    minutes: 25,
    async cause(stage) {
      stage.cluster.servers.broken = ["consul"];
      stage.aws.ec2.terminate(stage.id);
      await stage.clock.until(() => stage.newInstances().length > 0, 600);
      [stage.id] = stage.newInstances();
    },
  },
  {
    row: "the only server",
    when: "its host fails",
    minutes: 20,
    cause({ aws, cluster, id }) {
      aws.ec2.impair(id, "system");
      aws.managedNodes.stopAgent(id);
      for (const raft of Object.values(cluster.servers.rafts)) raft.stop(id);
      // Only this repair saves the disk. One of three servers is replaced too, but loses nothing.
      return () => aws.ec2.find(id)?.state !== "running" && aws.ec2.snapshots.of(id).length > 0;
    },
    prevent: {
      "Run three servers": { settings: { count: 3 } },
      "protect the instance from scale-in": PROTECTED,
    },
  },
  {
    row: "restarts agents in a cluster that it has created",
    when: "a server's Nomad agent fails",
    minutes: 5,
    cause(stage) {
      stage.cluster.servers.rafts.nomad.stop(stage.id);
      return hasRestarted(stage);
    },
  },
].map((story) => ({ ...story, stage: servers, lacks: ["job"] }));

const RESTARTS: Story[] = [
  {
    row: "reboots a hung host",
    when: "the host has local data",
    job: LOCAL_DATA,
    minutes: 20,
    async cause(stage) {
      const reboots = [];
      stage.aws.ec2.onReboot((instance) => reboots.push(instance));
      await hang(stage);
      return () => reboots.length > 0;
    },
    prevent: { "Remove `heal.reboot`": { settings: { "heal.reboot": undefined } } },
  },
  {
    row: "restarts Nomad, Consul or Docker",
    when: "a Nomad agent dies",
    minutes: 10,
    cause: (stage) => stage.cluster.breakAgent(stage.id, "nomad").then(() => hasRestarted(stage)),
    prevent: NO_HEALING,
  },
  {
    row: "restarts Nomad, Consul or Docker",
    when: "an operator runs Restart Agents, with healing off",
    stage: cautious,
    minutes: 5,
    cause(stage) {
      stage.ask("Restart Agents", { nodes: [stage.id] });
      return hasRestarted(stage);
    },
  },
  {
    row: "restarts the units that use a rotated credential",
    when: "a token is rotated",
    stage: rotating,
    settings: { "reload.action": "restart" },
    minutes: 10,
    cause(stage) {
      stage.rotate();
      return hasRestarted(stage);
    },
    prevent: { "Keep `reload`": { settings: { "reload.action": "reload" } } },
    lacks: ["job"],
  },
  {
    row: "stops allocations in a drain",
    when: "an operator runs Drain Nodes",
    isInGate: true,
    minutes: 5,
    cause(stage) {
      stage.ask("Drain Nodes", { nodes: [stage.id] });
      return watchReplica(stage).isStopped;
    },
    prevent: { "`singleReplica: block`": { settings: { "disruption.singleReplica": "block" } } },
  },
  {
    row: "stops a replica that fails its checks",
    when: "the other replica is healthy",
    minutes: 20,
    cause: failChecks,
    prevent: NO_HEALING,
  },
  {
    row: "ends Nomad's reschedule delay",
    when: "a registry is down",
    minutes: 30,
    cause(stage) {
      const { nomad } = stage;
      const retry = vi.spyOn(nomad, "forceReschedule");
      nomad.setJobFault("notes", { how: "pull" });
      nomad.failAllocation(watchReplica(stage).replica);
      return () => retry.mock.calls.length > 0;
    },
    prevent: {
      ...NO_HEALING,
      "set a `max_delay` in its `reschedule` block": {
        job: { reschedule: { maxDelaySeconds: 7_200 } },
      },
    },
  },
  {
    row: "stops a healthy replica",
    when: "both replicas share a node",
    stage: created,
    job: { count: 2 },
    minutes: 20,
    cause({ nomad }) {
      const replicas = nomad.serving("notes");
      return () => replicas.some(({ desiredStatus }) => desiredStatus !== "run");
    },
    prevent: { "Remove that setting": { settings: { "disruption.rebalance": undefined } } },
  },
  {
    row: "purges a dead node",
    when: "a host and Nomad's leader fail together",
    stage: created,
    minutes: 2,
    async cause(stage) {
      const { aws, nomad, node, id } = stage;
      await hang(stage);
      aws.ec2.impair(id, "system");
      nomad.changeLeader();
      return () => !nomad.node(node.id) && !stage.hasEnded();
    },
    prevent: NO_HEALING,
  },
];

export const STORIES: readonly Story[] = [...DATA_LOSS, ...CLIENTS, ...SERVERS, ...RESTARTS];
