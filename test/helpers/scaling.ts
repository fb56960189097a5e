import { CAPACITY_ITEM, CapacityItem } from "../../core/contracts/stored/capacity.ts";
import { compiled } from "../../core/contracts/stored/codec.ts";
import { LineItem } from "../../core/contracts/stored/table.ts";
import { scalePoolsHandler } from "../../lambdas/scale-pools/index.ts";
import type { ScalePorts } from "../../lambdas/scale-pools/ports.ts";
import { capacity } from "../../local/aws/auto-scaling/group.ts";
import type { ClientGroup } from "../../local/cluster.ts";
import type { JobInput } from "../../local/nomad/state.ts";
import { createFlowQueues, QueuePoller } from "../../local/stack/queues.ts";
import { Crash, hostOn } from "./crash.ts";
import { LAUNCH_HOOK, Launches, type LaunchOptions, TERMINATE_HOOK } from "./launches.ts";
import { linesIn } from "./model-ports.ts";
import { BUS, GROUP, type GroupInput, type Scenario } from "./scenario.ts";

/** What each node has: room for four allocations of `QUARTER`. */
export const NODE = { cpu: 4_000, memoryMb: 8_000 };
export const QUARTER = { cpu: 500, memoryMb: 2_000 };

export interface ScalingOptions extends LaunchOptions {
  /** @default 0 */
  readonly instances?: number;
  /** @default {} */
  readonly capacity?: GroupInput["capacity"] | false;
  /** A second group, which comes after the first in the configuration. */
  readonly second?: Pick<ClientGroup, "name" | "image"> & Partial<GroupInput>;
  /** Stands between scale-pools and its ports. */
  readonly scalePorts?: (ports: ScalePorts) => ScalePorts;
  /** It also stores the list of services, which a pass reads before it moves a replica. @default where it may move one */
  readonly storesServices?: boolean;
}

/** Has the real handler of scale-pools work beside a scenario's flows. */
export function startScaling(
  scenario: Scenario,
  {
    scalePorts = (ports) => ports,
    invoke = (handler) => handler(),
    storesServices = scenario.config.groups.some(
      ({ disruption, site }) => disruption.rebalance || site,
    ),
  }: ScalingOptions = {},
): void {
  const { aws } = scenario.cluster;
  const queues = createFlowQueues(aws, "scale-pools", BUS);
  scenario.queuesOf.set("scale-pools", queues);
  const handler = scenario.ports.deploy("scale-pools", () =>
    scalePoolsHandler(async () => {
      const scaler = await scenario.ports.scaler();
      const services = storesServices ? scaler.services : undefined;
      return { ...scaler, services, ports: scalePorts(scaler.ports) };
    }, hostOn(aws)),
  );
  const onError = (error: unknown) => {
    if (!(error instanceof Crash)) throw error;
  };
  const call = (event: Parameters<typeof handler>[0]) => invoke(() => handler(event));
  new QueuePoller(queues.queue, call, { region: aws.region, onError });
  aws.eventBridge.schedule("scale-pools", 60, queues.queue, 0);
}

/** The record of scale-pools. */
export function capacityOf({ ports }: Scenario): CapacityItem | undefined {
  const item = ports.table.get(CAPACITY_ITEM);
  return item && compiled(CapacityItem).parse(item);
}

/** The journal of scale-pools. */
export function decisionsOf({ ports }: Scenario): LineItem[] {
  return linesIn(ports.table.partition(CAPACITY_ITEM.pk), LineItem);
}

/** A cluster whose group follows its jobs. */
export class Scaling extends Launches {
  constructor({ instances = 0, capacity = {}, second, ...options }: ScalingOptions = {}) {
    const first = { name: GROUP, ...(capacity && { capacity }), ...options.policies };
    const { image, ...policies } = second ?? {};
    const groups = second ? [first, { name: second.name, capacity: {}, ...policies }] : [first];
    super({
      ...options,
      image: { resources: NODE, ...options.image },
      group: { instances, maxSize: 20, ...options.group },
      config: { groups, ...options.config },
    });
    if (second) {
      this.cluster.addGroup({
        name: second.name,
        instances: 0,
        maxSize: 20,
        hooks: [LAUNCH_HOOK, TERMINATE_HOOK],
        image: { resources: NODE, ...image },
      });
    }
    startScaling(this, options);
  }

  run(job: JobInput): void {
    this.cluster.nomad.registerJob({ ...QUARTER, ...job });
  }

  /** The desired capacity. */
  size(group = GROUP): number {
    return this.cluster.aws.autoScaling.group(group).desiredCapacity;
  }

  /** The instances that do not leave. */
  staying(group = GROUP) {
    return capacity(this.cluster.aws.autoScaling.group(group));
  }

  /** How many instances were ever launched, those of the beginning included. */
  get launched(): number {
    return this.cluster.aws.ec2.list().length;
  }

  get waiting(): CapacityItem["jobs"] {
    return capacityOf(this)?.jobs ?? [];
  }

  /** The texts of the journal of scale-pools. */
  decisions(kind?: LineItem["kind"]): string[] {
    return decisionsOf(this).flatMap((line) => (!kind || line.kind === kind ? line.text : []));
  }

  /** The allocations of a job with this status. */
  count(id: string, status = "running"): number {
    const all = [...this.cluster.nomad.state.allocations.values()];
    return all.filter(({ job, clientStatus }) => job.id === id && clientStatus === status).length;
  }
}

/** The options for a pool in three zones, with the policies that `drover init` writes. */
export function poolFromInit(maxSize: number, policies = {}) {
  const zones = ["eu-central-1a", "eu-central-1b", "eu-central-1c"];
  const disruption = { singleReplica: "auto", rebalance: true };
  return {
    group: { zones, minSize: 1, maxSize, launchesFirst: true },
    policies: { disruption, ...policies },
    config: { introduction: {} },
  };
}
