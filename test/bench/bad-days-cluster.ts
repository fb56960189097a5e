import { secondsBetween } from "../../core/contracts/util/time.ts";
import { failHost, type Recover } from "../helpers/aws-outages.ts";
import { requireCertificates } from "../helpers/certify.ts";
import { createPools, SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const HOLD_SECONDS = 2 * 3_600;
const BOOT_SECONDS = 90;

const WEB = { id: "web", distinctHosts: true };
const DATABASE = {
  id: "database",
  warmUpSeconds: 20,
  nodePool: "database",
  hostVolume: "database",
};

/** A cluster with a web service and a database, and what happens to it on one day. */
export class Day {
  readonly world: WholeCluster;
  startedAt: Date;
  /** Whether an instance has no network now. @param launchedAt in seconds of the incident. */
  lacksNetwork = (_launchedAt: number): boolean => false;
  /** Instances that have ended although their hosts had not failed. */
  readonly terminated = { serving: 0, keptReplacements: 0, newWithinTwoHours: 0, otherNew: 0 };
  readonly #hasDrover: boolean;
  readonly #failed = new Set<string>();
  /** The instances that were there from the beginning. */
  readonly #established = new Set<string>();
  #replicas = 3;
  #isVolumeHung = false;

  static async begin(hasDrover: boolean): Promise<Day> {
    const settings = hasDrover ? {} : { clientIntroduction: { enforcement: "none" } };
    const world = new WholeCluster(SHIPPED.production(), { settings });
    await world.settle();
    const day = new Day(world, hasDrover);
    // A plain group has no hooks, and its image has all credentials.
    const image = hasDrover
      ? { certify: await requireCertificates(world) }
      : { introductionPath: false, defaultIneligible: false };
    if (!hasDrover) await world.stop();
    for (const { name } of world.config.cluster.pools)
      world.setImage(name, { ...image, bootSeconds: BOOT_SECONDS, install: day.#install });
    createPools(world, hasDrover ? undefined : () => []);
    await world.clock.advance(480);
    world.nomad.registerJob({ ...WEB, count: day.#replicas });
    world.nomad.registerJob(DATABASE);
    await world.clock.advance(120);
    if (day.shortJobs().length > 0) throw new Error(`${day.shortJobs()} did not start`);
    for (const { id } of world.aws.ec2.list()) day.#established.add(id);
    world.aws.ec2.onStateChange(({ id, state }) => state === "shutting-down" && day.#count(id));
    return day;
  }

  constructor(world: WholeCluster, hasDrover: boolean) {
    this.world = world;
    this.#hasDrover = hasDrover;
    this.startedAt = world.clock.now();
  }

  /** Since the incident's start. */
  get seconds(): number {
    return secondsBetween(this.startedAt, this.world.clock.now());
  }

  get databaseHost(): string {
    return this.world.nomad.serving("database")[0].nodeName;
  }

  /** The jobs that lack a replica. */
  shortJobs(): ("web" | "database")[] {
    const { nomad } = this.world;
    return [
      ...(nomad.serving("web").length < this.#replicas ? ["web"] : []),
      ...(nomad.serving("database").length === 0 || this.#isVolumeHung ? ["database"] : []),
    ];
  }

  /** The service gets two more replicas. Ends when their instances have launched. */
  async scaleUp(): Promise<void> {
    const { nomad, aws, clock } = this.world;
    const pool = this.world.pool();
    this.#replicas += 2;
    nomad.scaleJob(nomad.job(WEB.id), this.#replicas);
    if (!this.#hasDrover) aws.autoScaling.updateGroup(pool.name, { desired: this.#replicas });
    await clock.until(() => pool.members.size === this.#replicas, 300);
  }

  /** Ends when the replacement has launched. */
  async loseDatabaseHost(): Promise<void> {
    await this.fail(this.databaseHost);
    await this.#untilDatabaseLaunch();
  }

  /** Ends when the standby has launched. A plain group has no such thing, and is left alone. */
  async roll(): Promise<void> {
    if (!this.#hasDrover) return;
    const { name, launchTemplate } = this.world.pool("database");
    launchTemplate.pinned = launchTemplate.addVersion(launchTemplate.imageOf());
    this.world.ask("Roll Group", { group: name });
    await this.#untilDatabaseLaunch();
  }

  fail(id: string): Promise<void> {
    this.#failed.add(id);
    return failHost(this.world, id);
  }

  /** All clients in the database's zone fail. */
  async failZone(): Promise<void> {
    const { aws, machines } = this.world;
    const { zone } = aws.ec2.get(this.databaseHost);
    const servers = this.world.serverIds();
    const clients = aws.ec2.list().filter(({ id }) => !servers.includes(id) && machines.find(id));
    await Promise.all(clients.flatMap((each) => (each.zone === zone ? this.fail(each.id) : [])));
  }

  hangVolume(): Recover {
    const { ec2 } = this.world.aws;
    const host = this.databaseHost;
    this.#isVolumeHung = true;
    ec2.impair(host, "attachedEbs");
    return () => {
      this.#isVolumeHung = false;
      if (ec2.find(host)?.state === "running") ec2.recover(host);
    };
  }

  async #untilDatabaseLaunch(): Promise<void> {
    const { members } = this.world.pool("database");
    const isNew = (id: string) => !this.#established.has(id);
    await this.world.clock.until(() => [...members.keys()].some(isNew), 1_800);
  }

  #isWithoutNetwork(id: string): boolean {
    return this.lacksNetwork(secondsBetween(this.startedAt, this.world.aws.ec2.get(id).launchedAt));
  }

  readonly #install = (id: string): string | undefined =>
    this.#isWithoutNetwork(id) ? "no route to host" : undefined;

  #count(id: string): void {
    if (this.#failed.has(id)) return;
    const { aws, nomad, clock } = this.world;
    const replicas = [...nomad.serving("web"), ...nomad.serving("database")];
    const age = secondsBetween(aws.ec2.get(id).launchedAt, clock.now());
    if (replicas.some(({ nodeName }) => nodeName === id)) this.terminated.serving += 1;
    else if (this.#established.has(id)) return;
    else if (this.#isWithoutNetwork(id)) this.terminated.otherNew += 1;
    else if (this.world.pool("database").members.has(id)) this.terminated.keptReplacements += 1;
    else if (age < HOLD_SECONDS) this.terminated.newWithinTwoHours += 1;
    else this.terminated.otherNew += 1;
  }
}
