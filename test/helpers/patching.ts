import { expect } from "vitest";
import { introductionsPath } from "../../core/contracts/config/cluster.ts";
import { patchedGroups } from "../../core/contracts/config/patching.ts";
import type { RunId } from "../../core/contracts/ids.ts";
import { type RunItem, RunLine } from "../../core/contracts/stored/run-item.ts";
import { RUNS_PARTITION, runPartition } from "../../core/contracts/stored/table.ts";
import { DEFAULT_IMAGE } from "../../local/aws/ec2/launch-template.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK } from "./launches.ts";
import { linesIn } from "./model-ports.ts";
import { runOf } from "./runbooks.ts";
import { Servers } from "./servers.ts";

export const OLD = DEFAULT_IMAGE;
export const NEW = "ami-0000000000000900d";
/** Nomad does not start on its clients, and Consul not on its servers. */
export const BAD = "ami-00000000000000bad";
export const HOUR = 3_600;

/** The clock starts on a Thursday at midnight. */
export const PATCHING = {
  maxAgeDays: 21,
  windows: [{ days: ["thu"], from: "00:10", to: "05:00" }],
};
/** Until that window opens. */
export const OPENS_SECONDS = 600;

interface Options {
  /** What the configuration has for the servers. @default a single one */
  readonly servers?: object;
  /** The same for each pool, and how many instances it has. @default two */
  readonly pools?: Readonly<Record<string, { size?: number; [field: string]: unknown }>>;
}

/** A cluster that Drover has created, whose machines run an image that is a month old. */
export class Patched extends Servers {
  constructor({ servers = { count: 1 }, pools = { default: {} } }: Options = {}) {
    const written = Object.entries(pools).map(([name, { size: _size, ...pool }]) => ({
      ...{ name, instanceTypes: ["m7g.large"], minSize: 0, maxSize: 9, patching: PATCHING },
      ...pool,
    }));
    super({ cluster: { servers, pools: written } });
    const { ec2, autoScaling } = this.aws;
    this.age(OLD, 30);
    for (const [pool, { size = 2, warmPool }] of Object.entries(pools)) {
      const name = `local-${pool}`;
      const image = {
        introductionPath: introductionsPath("local"),
        datacenter: this.aws.region,
        nodePool: pool,
        failure: (_number: number, id: string) =>
          ec2.get(id).imageId === BAD ? ({ kind: "no-nomad" } as const) : undefined,
      };
      const hooks = [LAUNCH_HOOK, TERMINATE_HOOK];
      this.addGroup({ name, instances: size, launchesFirst: true, hooks, image });
      const prepared = { minSize: Number(warmPool), maxPreparedCapacity: Number(warmPool) };
      if (warmPool) autoScaling.putWarmPool(name, prepared);
    }
    // CloudFormation names a version.
    for (const { launchTemplate } of autoScaling.groups()) launchTemplate.pinned = 1;
    ec2.onStateChange(({ id, state, imageId }) => {
      if (state !== "pending" || autoScaling.findMember(id)?.group !== this.group.name) return;
      this.servers.broken = imageId === BAD ? ["consul"] : [];
    });
  }

  age(image: string, days: number): void {
    const createdAt = new Date(this.clock.now().getTime() - days * 24 * HOUR * 1_000);
    this.aws.ec2.images.set(image, { createdAt });
  }

  /** Amazon or Image Builder publishes an image. */
  publish(image: string): void {
    this.age(image, 0);
    const name = patchedGroups(this.config).find((each) => each.parameter)?.parameter ?? "";
    this.aws.parameters.put({ name, value: image, type: "String", overwrite: true });
  }

  /** What CloudFormation does when the image in the parameter has changed. */
  deploy(pool: string, image: string): void {
    const { launchTemplate } = this.groupOf(pool);
    launchTemplate.pinned = launchTemplate.addVersion(image);
  }

  groupOf(pool: string) {
    return this.aws.autoScaling.group(`local-${pool}`);
  }

  /** The image that the next instance of a pool, or of the `servers`, would get. */
  launches(pool = "default"): string {
    return this.groupOf(pool).launchTemplate.imageOf();
  }

  /** The images of its instances, those in the warm pool included. */
  imagesOf(pool = "default"): string[] {
    return [...this.groupOf(pool).members.keys()].map((id) => this.aws.ec2.get(id).imageId);
  }

  runsOf(pool = "default"): RunItem[] {
    const all = this.table.partition(RUNS_PARTITION).map(runOf);
    const own = all.filter(({ asked }) => asked?.group === `local-${pool}`);
    return own.sort((a, b) => a.askedAt.getTime() - b.askedAt.getTime());
  }

  /** Lets time pass until a group's run with this number has ended. */
  async ended(pool = "default", number = 1, limitSeconds = 7 * HOUR): Promise<RunItem> {
    for (let waited = 0; waited < limitSeconds; waited += 30) {
      const run = this.runsOf(pool)[number - 1];
      if (run?.finished) return run;
      await this.clock.advance(30);
    }
    const said = this.runsOf(pool).map(({ id }) => this.said(id));
    return expect.unreachable(`run ${number} of ${pool} has not ended:\n${said.join("\n")}`);
  }

  /** The journal of a run. */
  said(id: RunId): string {
    const lines = linesIn(this.table.partition(runPartition(id)), RunLine);
    return lines.map(({ text }) => text).join("\n");
  }
}
