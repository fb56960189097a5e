import * as fc from "fast-check";
import type { NodeAction } from "../../core/contracts/config/groups.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { plusSeconds } from "../../local/clock.ts";
import type { Scenario } from "../helpers/scenario.ts";
import { type Setting, WINDOWS } from "./setting.ts";

/** Drover notices within this time that maintenance is cancelled or postponed. */
const NOTICE_SECONDS = 45;
/** The functions' clock may be ahead, and events have whole seconds. */
const EARLY_SECONDS = 10;

/** One date for which EC2 has announced maintenance. */
interface Announcement {
  readonly instanceId: string;
  readonly eventId: string;
  readonly notBefore: Date;
  /** When it was cancelled or postponed. */
  withdrawnAt?: Date;
}

/** What it needs of a story's world. */
interface World extends Pick<Scenario, "clock" | "cluster"> {
  readonly setting: Setting;
  readonly isHindered: boolean;
  later(seconds: number, action: () => unknown): void;
  tell(text: string): void;
}

export const maintenanceCode = fc.constantFrom("instance-retirement", "system-reboot");

/** The maintenance that EC2 schedules, and what the group's policy makes of it. */
export class Maintenance {
  readonly #world: World;
  readonly #all: Announcement[] = [];

  constructor(world: World) {
    this.#world = world;
  }

  schedule(id: string, code: "instance-retirement" | "system-reboot", seconds: number): string {
    const notBefore = plusSeconds(this.#now, seconds);
    const [eventId = ""] = this.#scheduled.add([id], { code, notBefore });
    this.#announce({ instanceId: id, eventId, notBefore });
    return `EC2 schedules ${code} for ${id} in ${seconds} s`;
  }

  cancel(id: string): string | undefined {
    const withdrawn = this.#withdraw(id);
    if (withdrawn) this.#scheduled.end(withdrawn.eventId, "Canceled");
    return withdrawn && `EC2 cancels the maintenance of ${id}`;
  }

  postpone(id: string, seconds: number): string | undefined {
    const { eventId, notBefore: former } = this.#withdraw(id) ?? {};
    if (!eventId || !former) return undefined;
    const notBefore = plusSeconds(former, seconds);
    this.#scheduled.reschedule(eventId, notBefore);
    this.#announce({ instanceId: id, eventId, notBefore });
    return `EC2 postpones the maintenance of ${id} by ${seconds} s`;
  }

  /** When EC2 takes the instance down, or did so. */
  startsAt(id: string): Date[] {
    return this.#of(id).flatMap(({ withdrawnAt, notBefore }) => (withdrawnAt ? [] : notBefore));
  }

  /** Whether the policy has the node drained now, whatever becomes of its services. */
  forces(id: string): boolean {
    if (this.#action === "ignore" || this.#action === "cordon") return false;
    return this.#of(id).some((each) => {
      const isBelieved = this.#isBelieved(each) || this.#world.isHindered;
      return isBelieved && this.#lastMoment(each) <= (each.withdrawnAt ?? this.#now);
    });
  }

  /** What the policy allows now: its action while maintenance is ahead, from the window or the last moment on. */
  allows(id: string): NodeAction {
    const { window } = this.#world.setting;
    const isOpen = !window || plusSeconds(WINDOWS[window].opensAt, -EARLY_SECONDS) <= this.#now;
    const isDue = (each: Announcement) =>
      this.#isBelieved(each) &&
      secondsBetween(each.notBefore, this.#now) <= NOTICE_SECONDS &&
      (isOpen || this.#lastMoment(each) <= this.#now);
    return this.#of(id).some(isDue) ? this.#action : "ignore";
  }

  /** Whether maintenance was ever announced for the instance. */
  concerned(id: string): boolean {
    return this.#of(id).length > 0;
  }

  #announce(announcement: Announcement): void {
    this.#all.push(announcement);
    // The story lasts until then, also if it is withdrawn: nothing may happen at the former time.
    this.#world.later(secondsBetween(this.#now, announcement.notBefore), () => {
      if (!announcement.withdrawnAt)
        this.#world.tell(`the time of the maintenance of ${announcement.instanceId} has come`);
    });
  }

  #withdraw(id: string): Announcement | undefined {
    const upcoming = this.#scheduled.of(id).find(({ isOver }) => !isOver);
    const found = this.#all.findLast(({ eventId }) => eventId === upcoming?.id);
    if (found) found.withdrawnAt = this.#now;
    return found;
  }

  #isBelieved({ withdrawnAt }: Announcement): boolean {
    return !withdrawnAt || secondsBetween(withdrawnAt, this.#now) <= NOTICE_SECONDS;
  }

  #lastMoment({ notBefore }: Announcement): Date {
    return plusSeconds(notBefore, -this.#world.setting.drainTimeoutSeconds - EARLY_SECONDS);
  }

  #of(id: string): Announcement[] {
    return this.#all.filter(({ instanceId }) => instanceId === id);
  }

  get #action(): NodeAction {
    return this.#world.setting.health ?? "replace";
  }

  get #now(): Date {
    return this.#world.clock.now();
  }

  get #scheduled() {
    return this.#world.cluster.aws.ec2.scheduled;
  }
}
