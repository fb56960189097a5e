// The clusters on which the stories play. Each runs a shipped file with a story's settings.
import { Document, parse } from "yaml";
import { newestImageParameter } from "../../../core/contracts/config/patching.ts";
import { CONTROL_ITEM } from "../../../core/contracts/stored/table.ts";
import { deployVersions } from "../../../local/servers/deployment.ts";
import { LOCAL_BUS } from "../../../local/stack/stack.ts";
import { PINNED_VERSIONS } from "../../../local/versions.ts";
import { KeptCluster } from "../../helpers/kept-cluster.ts";
import { TERMINATE_HOOK } from "../../helpers/launches.ts";
import { observedCluster, withHealing } from "../../helpers/observed.ts";
import { RotatingFleet } from "../../helpers/rotating-fleet.ts";
import { ask } from "../../helpers/runbooks.ts";
import { SHIPPED, WholeCluster } from "../../helpers/whole-cluster.ts";
import { CAUTIOUS_EXAMPLE } from "./page.ts";

export interface Setup {
  /** Settings of the group, the pool or the servers, by their path. `undefined` removes a setting. */
  readonly settings?: Record<string, unknown>;
  /** Fields of the Auto Scaling group of an attached cluster. */
  readonly group?: object;
  /** Fields of the job `notes`, which runs on the story's node. */
  readonly job?: object;
  /** Fields of the story's runbook. */
  readonly request?: object;
}

function withSettings(file: string, entry: readonly (string | number)[], settings = {}): string {
  // Without aliases, a change of the servers leaves the pools alone.
  const document = new Document(parse(file), { aliasDuplicateObjects: false });
  for (const [name, value] of Object.entries(settings)) {
    const path = [...entry, ...name.split(".")];
    if (value === undefined) document.deleteIn(path);
    else document.setIn(path, document.createNode(value));
  }
  return document.toString();
}

function stageOf(cluster, table, groupName: string, { request }: Setup) {
  const { aws, nomad } = cluster;
  const { clock } = aws;
  const group = aws.autoScaling.group(groupName);
  const first: string[] = [...group.members.keys()];
  return {
    ...{ cluster, aws, nomad, clock, group, first },
    /** The instance that the story is about. */
    id: first[0],
    get node() {
      return nomad.node(cluster.nodeId(this.id));
    },
    hasEnded(id = this.id): boolean {
      return !["pending", "running"].includes(aws.ec2.find(id)?.state);
    },
    newInstances: (): string[] => [...group.members.keys()].filter((id) => !first.includes(id)),
    ask: (runbook: string, detail: object) =>
      ask({ cluster }, runbook, { ...detail, ...request }, LOCAL_BUS),
    turn: (mode: string) => table.put({ ...CONTROL_ITEM, mode }),
    protect() {
      aws.autoScaling.protectInstances(groupName, [this.id]);
    },
    /** Starts a job on the instance without pinning the job, since a pinned job would block a drain by itself. */
    async place(job: object) {
      const others = [...nomad.state.nodes.values()].filter(
        (each) => each.eligible && each.id !== this.node.id,
      );
      for (const each of others) nomad.writes.setEligibility(each, false);
      nomad.registerJob({ id: "notes", check: true, cpu: 50, memoryMb: 50, ...job });
      await clock.advance(2);
      for (const each of others) nomad.writes.setEligibility(each, true);
    },
  };
}

export type Stage = ReturnType<typeof stageOf>;

async function attachedWith(change: (file: string) => string, setup: Setup) {
  const world = await observedCluster({
    group: { name: CAUTIOUS_EXAMPLE.groups[0].name, hooks: [TERMINATE_HOOK], ...setup.group },
    edit: (file) => withSettings(change(file), ["groups", 0], setup.settings),
  });
  const stage = stageOf(world.cluster, world.table, CAUTIOUS_EXAMPLE.groups[0].name, setup);
  return Object.assign(stage, { alarms: world.alarms, config: world.config });
}

/** An attached cluster with the file of `drover init`, in the mode act and with healing. */
export const attached = (setup: Setup) => attachedWith(withHealing, setup);

/** The same cluster, whose owner has pasted the page's example over `mode` and `groups`. */
export const cautious = (setup: Setup) =>
  attachedWith((file) => withSettings(file, [], CAUTIOUS_EXAMPLE), setup);

/** A pool of two nodes, from the file of `drover init --new`. */
export async function created(setup: Setup) {
  const settings = { minSize: 2, maxSize: 4, ...setup.settings };
  const world = await WholeCluster.deployed(
    withSettings(SHIPPED.init(), ["cluster", "pools", 0], settings),
  );
  // The models' servers run these versions, and Drover starts no roll of clients that would be newer.
  deployVersions(world.pool(), PINNED_VERSIONS);
  return stageOf(world, world.table, world.pool().name, setup);
}

/** The servers from that file. */
export async function servers(setup: Setup) {
  const world = await WholeCluster.deployed(
    withSettings(SHIPPED.init(), ["cluster", "servers"], setup.settings),
  );
  return stageOf(world, world.table, world.group.name, setup);
}

/** A pool with a kept volume and a database. */
export async function kept(setup: Setup) {
  const { world, group } = await KeptCluster.started();
  return stageOf(world, world.table, group.name, setup);
}

/** Three machines whose unit uses a rotated token. */
export async function rotating({ settings }: Setup) {
  const fleet = new RotatingFleet({ action: settings["reload.action"] });
  const { aws, clock, world } = fleet;
  return { aws, clock, rotate: () => fleet.request(), turn: world.control.turn };
}

/** Amazon publishes a new image for a created cluster. */
export function publishImage({ cluster: { config }, aws, clock }: Stage): void {
  const value = "ami-0000000000000900d";
  aws.ec2.images.set(value, { createdAt: clock.now() });
  const { servers, pools } = config.cluster;
  for (const each of [{ ...servers, instanceTypes: [servers.instanceType] }, ...pools]) {
    const name = newestImageParameter(config, each);
    aws.parameters.put({ name, value, type: "String", overwrite: true });
  }
}
