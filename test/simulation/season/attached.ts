import { selects } from "../../../core/contracts/config/group-names.ts";
import { type Config, parseWritten } from "../../../core/contracts/config/index.ts";
import { createNotificationTopic } from "../../../local/aws/sns.ts";
import { MemoryTable } from "../../../local/aws/table.ts";
import { ModelCluster } from "../../../local/cluster.ts";
import type { MachineImage } from "../../../local/machines/world.ts";
import { LOCAL_BUS } from "../../../local/stack/stack.ts";
import { AS_FOUND, giveConsulAgentsTokens } from "../../helpers/attached.ts";
import { TERMINATE_HOOK } from "../../helpers/launches.ts";
import { putCredentials } from "../../helpers/model-ports.ts";
import { ask } from "../../helpers/runbooks.ts";
import { DAY, HOUR, inSeason, MINUTE, memoryOf, seasonClock } from "./cluster.ts";

const SIZE = 3;

/**
 * The models of a team's own cluster, with a group for each entry of the file. The agents are named after their hosts, and the
 * machines have no probe of Drover's. The servers are the team's business, and never fail.
 */
export class AttachedCluster extends inSeason(ModelCluster) {
  readonly config: Config;
  readonly table = new MemoryTable(this.aws.faults);
  readonly pools;
  /** The groups that Terraform has replaced. */
  readonly replaced = new Set<string>();
  /** What the groups boot from, beside their own node pool and size. */
  readonly image: MachineImage;
  #version = 0;

  /** @param image differs from the usual machines in these settings. */
  constructor(written: object, image: MachineImage = {}) {
    super(seasonClock(), { ...AS_FOUND.aws, binPacking: true, hasProbes: false });
    const { account, region } = this.aws;
    this.config = parseWritten({ ...written, account, region }, "the file");
    this.pools = this.config.groups.map((entry) => ({
      ...{ name: entry.prefix ?? entry.name, nodePool: entry.join.nodePool, entry },
      ...{ minSize: SIZE, maxSize: SIZE, volumes: [] },
    }));
    const consul = Boolean(this.config.consul);
    this.image = {
      ...AS_FOUND.image,
      isNamedAfterHost: true,
      consul,
      leavesOnTerminate: true,
      ...image,
    };
    putCredentials(this, this.config);
    createNotificationTopic(this.aws, this.config);
    giveConsulAgentsTokens({ cluster: this });
    // Nomad fingerprints the Consul agent on its host, and `drover init` reads that.
    const fingerprint = this.config.consul && { "consul.version": "1.17.0" };
    const startClient = this.nomad.startClient.bind(this.nomad);
    this.nomad.startClient = (input = {}, log = undefined) =>
      startClient({ ...input, attributes: { ...input.attributes, ...fingerprint } }, log);
  }

  /**
   * Creates the groups. Each Wednesday night, Terraform replaces those that the file selects by a prefix. Every other Monday
   * night, the team rolls them to a new image.
   * @param hooks of the first groups. Before `drover init` they have none.
   * @param settings more for the first groups.
   */
  async deploy(hooks = [TERMINATE_HOOK], settings = {}): Promise<void> {
    for (const pool of this.pools) {
      this.#create(pool, hooks, settings);
      const { probeJob } = pool.entry.heal;
      if (probeJob) this.nomad.state.namespaces.add(probeJob.namespace);
      if (probeJob)
        this.nomad.registerJob({ ...probeJob, type: "batch", parameterized: true, runsSeconds: 5 });
      if (!pool.entry.prefix) continue;
      this.repeat(23.5 * HOUR, 14 * DAY, () => this.#roll(pool));
      this.repeat(2 * DAY + 23.5 * HOUR, 7 * DAY, () => this.#replace(pool));
    }
    await this.clock.advance(15 * MINUTE);
  }

  /** The pool's newest group. */
  groupOf(pool: string) {
    const { entry } = this.pools.find(({ name }) => name === pool);
    return this.aws.autoScaling.groups().findLast(({ name }) => selects(entry.name, name));
  }

  poolOf(id: string): string | undefined {
    const { group } = this.aws.autoScaling.findMember(id) ?? {};
    return this.pools.find(({ entry }) => selects(entry.name, group))?.name;
  }

  #create(pool, hooks, settings = {}) {
    const { entry, nodePool } = pool;
    const name = entry.prefix ? `${entry.prefix}1.${++this.#version}` : entry.name;
    this.machines.setImage(name, {
      ...this.image,
      nodePool,
      resources: { cpu: 5_000, memoryMb: memoryOf(pool), diskMb: 42_000 },
    });
    const zones = ["a", "b", "c"].map((zone) => this.aws.region + zone);
    return this.aws.autoScaling.createGroup({
      name,
      zones,
      hooks,
      minSize: SIZE,
      maxSize: SIZE,
      desiredCapacity: SIZE,
      ...settings,
    });
  }

  #roll(pool): void {
    const { name: group, launchTemplate } = this.groupOf(pool.name);
    launchTemplate.latest += 1;
    // As the manual advises: at its maximum, a group moves the first node's services twice.
    this.aws.autoScaling.updateGroup(group, { max: SIZE + 1 });
    this.tell(`the team rolls ${group}`);
    ask({ cluster: this }, "Roll Group", { id: `team:${group}:${this.minute}`, group }, LOCAL_BUS);
  }

  /** With `create_before_destroy`, Terraform waits until the new instances are in service. The new group has no hook. */
  #replace(pool): void {
    const old = this.groupOf(pool.name).name;
    const { name, members } = this.#create(pool, []);
    this.tell(`Terraform replaces ${old} with ${name}`);
    const destroyOld = () => {
      if ([...members.values()].some(({ lifecycleState }) => lifecycleState !== "InService"))
        return this.clock.in(10, destroyOld);
      this.replaced.add(old);
      this.aws.autoScaling.destroyGroup(old);
    };
    destroyOld();
  }
}
