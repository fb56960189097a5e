import { hash } from "node:crypto";
import { PLATFORM_NAMESPACE } from "../../../core/contracts/config/platform.ts";
import type { Alarms } from "../../helpers/alarms.ts";
import { DAY, HOUR, MINUTE, type SeasonCluster } from "./cluster.ts";
import { wearVolume } from "./database.ts";
import { CYCLE_DAYS, type Fault, victimIn } from "./faults.ts";
import type { Functions } from "./functions.ts";
import { Harms, harmsOf, softwareAgesAt } from "./harm.ts";

/** After so long a fault counts as needing a person. */
const REPAIR_MINUTES = 180;
/** A cluster is repaired when it has had no harm for so long. */
const STABLE_MINUTES = 5;

/** Strikes the faults, looks at the cluster each minute, and measures how long each repair takes. */
export class Repairs {
  readonly harms = new Harms();
  /** For each fault that is repaired, from its end. */
  readonly minutes: number[] = [];
  /** What has not been repaired in time. */
  needsPerson: string | undefined;
  readonly #world: SeasonCluster;
  readonly #functions: Functions;
  #open:
    | { name: string; endsAt: number; wholeFrom: number; id: string; mustEnd: boolean }
    | undefined;

  constructor(
    world: SeasonCluster,
    functions: Functions,
    alarms: Alarms,
    faults: Readonly<Record<string, Fault>>,
    seed: number,
  ) {
    this.#world = world;
    this.#functions = functions;
    for (const [name, fault] of Object.entries(faults)) {
      world.repeat(fault.day * DAY - 20 * MINUTE, CYCLE_DAYS * DAY, () => {
        const drawn = hash("sha256", `${seed} ${name} ${world.minute}`, "buffer").readUInt32BE();
        const seconds = fault.hour === undefined ? drawn % (20 * HOUR) : fault.hour * HOUR;
        // The newest snapshot is then as old as in a real cluster.
        world.clock.in(seconds, () => functions.wake("all", 20));
        world.clock.in(seconds + 20 * MINUTE + 10, () => this.#strike(name, fault));
      });
    }
    const [tried, broken] = [new Set<string>(), new Set<string>()];
    const agesAt = softwareAgesAt(world);
    const volumeHarms = wearVolume(world, CYCLE_DAYS, () => functions.wake("clients", 20));
    let targets = 0;
    world.repeat(30, MINUTE, () => {
      const { minute, badImages, breakingImages, newestImage, nomad } = world;
      // Whatever changes the cluster wakes the functions.
      if (functions.isAwake()) {
        this.#look(minute);
        targets = nomad.serving("traefik", PLATFORM_NAMESPACE).length;
      }
      if (agesAt && world.clock.now() >= agesAt)
        this.harms.see("software: a release is a year old", minute);
      for (const harm of volumeHarms()) this.harms.see(harm, minute);
      alarms.put("platform", "HealthyHostCount", targets, minute);
      if (badImages.has(newestImage) && tried.has(newestImage))
        this.harms.see("image: the newest does not boot", minute);
      if (breakingImages.has(newestImage) && broken.has(newestImage))
        this.harms.see("image: the newest breaks a service", minute);
    });
    world.aws.ec2.onStateChange(({ imageId }) => tried.add(imageId));
    world.nomad.onAllocationChange(({ job, nodeName, migrateDisablePlacement, clientStatus }) => {
      if (
        job.type === "batch" &&
        ((migrateDisablePlacement && clientStatus === "running") || clientStatus === "lost")
      )
        this.harms.see(`batch: ${job.id} is stopped`, world.minute);
      if (job.id === "api") broken.add(world.aws.ec2.find(nodeName)?.imageId);
    });
  }

  /** The fault of a machine that is not repaired yet. */
  faultOf(id: string): string | undefined {
    return this.#open?.id === id ? `fault ${this.minutes.length + 1}` : undefined;
  }

  #strike(name: string, { pool: poolOf, strike, endsMachine, lastsSeconds = 0 }: Fault): unknown {
    const world = this.#world;
    const pool = poolOf(world);
    if (!pool) return;
    const id = victimIn(world, pool);
    if (!id) throw new Error(`${name}: ${pool} has no machine`);
    world.tell(`fault: ${name} (${id})`);
    const endsAt = world.minute + lastsSeconds / MINUTE;
    this.#open = { name, endsAt, wholeFrom: endsAt, id, mustEnd: Boolean(endsMachine) };
    this.#functions.wake("all");
    return strike(world, id);
  }

  #look(minute: number): void {
    const world = this.#world;
    const open = this.#open;
    const harms = harmsOf(world);
    for (const harm of harms) {
      if (this.harms.see(harm, minute) > REPAIR_MINUTES && !open) this.needsPerson ??= harm;
      this.#functions.wake("clients", 1);
    }
    if (!open) return;
    this.#functions.wake("all");
    const stays = open.mustEnd && world.poolOf(open.id) ? [`${open.id} is still there`] : [];
    const left = [...harms, ...stays];
    if (left.length > 0) open.wholeFrom = Math.max(open.endsAt, minute + 1);
    const minutes = open.wholeFrom - open.endsAt;
    if (minutes > REPAIR_MINUTES)
      this.needsPerson ??= `${open.name}, and three hours later: ${left.join(", ")}`;
    else if (minute >= open.wholeFrom + STABLE_MINUTES) {
      world.tell(`repaired after ${minutes} minutes`, open.wholeFrom);
      this.minutes.push(minutes);
      this.#open = undefined;
    }
  }
}
