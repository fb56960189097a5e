import { readFileSync } from "node:fs";
import { parse } from "yaml";
import { describe } from "../../cli/init/new-cluster.ts";
import { introductionsPath, nomadDatacenter } from "../../core/contracts/config/cluster.ts";
import { machineHooksOf } from "../../core/contracts/config/hooks.ts";
import { functionsOf } from "../../core/contracts/config/index.ts";
import { INGRESS_TIMINGS } from "../../core/contracts/config/ingress-and-metrics.ts";
import { nodePoolOf } from "../../core/contracts/config/pools.ts";
import {
  keptMountsOf,
  keptVolumesOf,
  SIZE_WITH_STANDBY,
  volumePath,
} from "../../core/contracts/config/volumes.ts";
import type { MetricName } from "../../core/contracts/names.ts";
import { KEPT_MOUNTS_META } from "../../core/contracts/stored/local-data.ts";
import type { AlarmName } from "../../infra/constructs/alarm-table.ts";
import type { MachineImage } from "../../local/machines/world.ts";
import type { ServerCluster, ServerClusterOptions } from "../../local/servers/cluster.ts";
import { SlackModel } from "../../local/slack.ts";
import { stateChanges } from "./alarms.ts";
import { keptDiskOf, startBackups } from "./kept-volumes.ts";
import { Servers } from "./servers.ts";

/** The files that Drover ships, as their owner has them. */
export const SHIPPED = {
  init: () =>
    describe({
      name: "shop",
      account: "111111111111",
      region: "eu-central-1",
      alarmEmail: ["operations@shop.test"],
      operator: ["arn:aws:iam::111111111111:role/operators"],
    }),
  production: () =>
    readFileSync(new URL("../../examples/production.yaml", import.meta.url), "utf8"),
};

/** The models have no bootstrap of ACLs, no raft snapshots and no parser of job files. */
const NOT_MODELLED = ["first-start", "snapshot-servers", "submit-jobs"];

/** A cluster that Drover has created from a configuration file, with all of the file's functions on their schedules. */
export class WholeCluster extends Servers {
  readonly slack: SlackModel;

  /** @param file the YAML. */
  constructor(file: string, options: Pick<ServerClusterOptions, "settings"> = {}) {
    const made: { slack?: SlackModel } = {};
    const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
    super({
      written: parse(file),
      settings: {
        binPacking: true,
        clientIntroduction: { enforcement: "strict" },
        ...options.settings,
      },
      group: { zones },
      functions: (config) => functionsOf(config).filter((name) => !NOT_MODELLED.includes(name)),
      surround(models) {
        made.slack = new SlackModel(models.clock);
        return { ...models, slack: made.slack };
      },
    });
    this.slack = made.slack;
    const { tokenSecret } = this.config.notifications?.slack ?? {};
    if (tokenSecret) this.aws.secrets.create(tokenSecret, this.slack.token);
  }

  /** Deploys in the order of the stacks: the servers, and then the pools, whose instances boot and join. */
  static async deployed(...parts: ConstructorParameters<typeof WholeCluster>) {
    const world = new WholeCluster(...parts);
    await world.settle();
    for (const { name } of world.config.cluster.pools) world.setImage(name);
    createPools(world);
    // Until the sweep trusts Nomad's leader.
    await world.clock.advance(480);
    return world;
  }

  /** Sets what a pool's next instances boot from. */
  setImage(pool: string, image: MachineImage = {}): void {
    setPoolImage(this, pool, image);
  }

  /** The notifications that `alarms.emails` have received, the oldest first. */
  get mails() {
    return this.aws.mails;
  }

  /** The states that an alarm has entered: `["ALARM", "OK"]` after one fault. Mail and pagers hear only of these changes. */
  alarmStates(name: AlarmName): string[] {
    return stateChanges(name, this.samples, this.clock.now()).map(({ state }) => state);
  }

  /** A metric's sum for each minute in which it was written. */
  metricValues(name: MetricName): number[] {
    const samples = this.samples.filter((each) => each.name === name);
    const minutes = Map.groupBy(samples, ({ at }) => Math.floor(at.getTime() / 60_000));
    return [...minutes.values()].map((all) => all.reduce((sum, { value }) => sum + value, 0));
  }

  pool(name = "default") {
    return this.aws.autoScaling.group(`${this.config.name}-${name}`);
  }

  /** The instances of a pool that are in service, and whose nodes are ready and eligible. */
  serving(pool = "default"): string[] {
    return [...this.pool(pool).members.values()].flatMap(({ instanceId, lifecycleState }) => {
      const node = lifecycleState === "InService" && this.nomad.node(this.nodeId(instanceId));
      return node && node.status === "ready" && node.eligible ? instanceId : [];
    });
  }
}

/** Sets what a pool's next instances boot from. */
export function setPoolImage(world: ServerCluster, pool: string, image: MachineImage): void {
  const { config, machines } = world;
  const written = config.cluster.pools.find((each) => each.name === pool);
  const kept = keptMountsOf(written);
  const disk = keptDiskOf(world, pool);
  machines.setImage(`${config.name}-${pool}`, {
    introductionPath: introductionsPath(config.name),
    datacenter: nomadDatacenter(config, written),
    nodePool: nodePoolOf(written),
    watchesServers: true,
    offers: {
      maxKillTimeoutSeconds: written.drain.maxKillTimeoutSeconds,
      hostVolumes: written.volumes.map(({ name }) => name),
      mounts: Object.fromEntries(
        keptVolumesOf(written).map((each) => [volumePath(each), disk.usage]),
      ),
      meta: { ...written.meta, ...(kept && { [KEPT_MOUNTS_META]: JSON.stringify(kept) }) },
    },
    ...(disk && { mount: (id) => disk.mount(id) }),
    ...image,
  });
}

/** Creates the pools' Auto Scaling groups and backup plans as their stack does. */
export function createPools(world: ServerCluster, hooksOf = machineHooksOf): void {
  const { config, aws, group } = world;
  startBackups(world);
  for (const pool of config.cluster.pools) {
    const { name, minSize, maxSize, spotPercent, zone } = pool;
    const { launchTemplate } = aws.autoScaling.createGroup({
      ...{ name: `${config.name}-${name}`, zones: zone ? [config.region + zone] : group.zones },
      // Only a pool with a kept volume has a zone.
      ...{ minSize, desiredCapacity: minSize, launchesFirst: !zone },
      maxSize: zone ? SIZE_WITH_STANDBY : maxSize,
      template: { spot: spotPercent === 100 },
      hooks: hooksOf(zone ? "kept" : "clients"),
      ...(nodePoolOf(pool) === config.platform?.ingress?.pool && {
        targetGroup: { deregistrationDelaySeconds: INGRESS_TIMINGS.deregistrationSeconds },
      }),
    });
    // CloudFormation names a version.
    launchTemplate.pinned = 1;
  }
}
