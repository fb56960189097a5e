import type { Instance } from "../../core/cluster/ports/aws.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { Hint } from "../../core/contracts/events/messages.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { type FlowName, METRICS } from "../../core/contracts/names.ts";
import type { SweepReport } from "../../core/contracts/stored/table.ts";
import { redact } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { limitedTo } from "../../core/engine/ports/deadline.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { SweepPorts } from "./ports.ts";

export interface Sweeper {
  readonly ports: SweepPorts;
  readonly config: Config;
  /** Such as `nodejs24.x`. Undefined outside Lambda. */
  readonly runtime?: string | undefined;
  readonly told: RecentHints;
  readonly hosts: KnownHosts;
}

/** Host names read in one sweep: EC2's answer has 5 KB for each instance. */
const MAX_NAMES = 2_000;

export type Host = Pick<Instance, "id" | "privateDnsName" | "privateIpAddress">;

/**
 * The host names of instances, for clusters whose agents join under them. They never change, so each is read
 * once and kept as long as the function instance lives.
 */
export class KnownHosts {
  readonly #hosts = new Map<InstanceId, Host>();

  /** Reads names that are not known yet, a part of them in each sweep. @returns those known by now. */
  async of(
    members: readonly InstanceId[],
    { instances, clock }: Pick<SweepPorts, "instances" | "clock">,
    look: Look,
  ): Promise<ReadonlyMap<InstanceId, Host>> {
    const current = new Set(members);
    for (const id of this.#hosts.keys()) if (!current.has(id)) this.#hosts.delete(id);
    const unknown = members.filter((id) => !this.#hosts.has(id));
    const ids = inTurn(unknown, MAX_NAMES, clock.now());
    const found =
      ids.length > 0 ? await look("the names of EC2's instances", () => instances.byId(ids)) : [];
    for (const host of found ?? []) if (host.privateDnsName) this.#hosts.set(host.id, host);
    return this.#hosts;
  }
}

/** How long a hint may wait in its queue before it is sent again. */
const PAUSE_SECONDS = 180;

/**
 * Hints that were sent recently. As long as the flow has not read a hint, the node's record does not show it,
 * and a slow flow would get the same one every minute. The list lives as long as the function instance;
 * without it a hint is sent twice, which does no harm.
 */
export class RecentHints {
  readonly #at = new Map<string, number>();

  has(flow: FlowName, hint: Hint, now: Date): boolean {
    const at = this.#at.get(nameOf(flow, hint));
    return at !== undefined && !isExpired(at, now);
  }

  add(flow: FlowName, hints: readonly Hint[], now: Date): void {
    for (const [name, at] of this.#at) if (isExpired(at, now)) this.#at.delete(name);
    for (const hint of hints) this.#at.set(nameOf(flow, hint), now.getTime());
  }
}

function nameOf(flow: FlowName, { nodeId, hint }: Hint): string {
  return `${flow}/${nodeId}/${hint.key}`;
}

function isExpired(at: number, now: Date): boolean {
  return now.getTime() - at >= PAUSE_SECONDS * 1_000;
}

/** The time limit for all pages of one source. */
const SOURCE_SECONDS = 10;

/** The maximum number of unreadable sources in a sweep's report. */
const MAX_UNREAD = 20;

/** Reads one source. Undefined means that it could not be read, never that nothing is there. */
export type Look = <Seen>(source: string, read: () => Promise<Seen>) => Promise<Seen | undefined>;

/**
 * Makes the reader of the sources. If a source fails, the failure is logged, and only the rules that need that source are
 * skipped.
 * @param until the deadline for all reads, so that one slow source can't use up the time of the others.
 * @param unread collects the sources that fail, at most 20 of them.
 */
export function looking(
  { metrics, log, clock, within }: Pick<SweepPorts, "metrics" | "log" | "clock" | "within">,
  until: Date,
  unread: SweepReport["unread"][number][] = [],
): Look {
  return async (source, read) => {
    try {
      const left = secondsBetween(clock.now(), until);
      if (left <= 0) throw new PortError("sweep", "unavailable", "the sweep ran out of time");
      const seconds = Math.min(left, SOURCE_SECONDS);
      return await within(limitedTo(seconds, clock, read), seconds);
    } catch (error) {
      if (!(error instanceof PortError)) throw error;
      metrics.count(METRICS.sweepBlind);
      log.warn(`a request for ${source} failed`, { source, reason: error.message });
      if (unread.length < MAX_UNREAD) unread.push({ source, why: redact(error.message) });
      return undefined;
    }
  };
}

const MINUTE = 60_000;

/** The slice of a long list that this sweep handles. The slice advances every minute. */
export function inTurn<Item>(items: readonly Item[], most: number, now: Date): readonly Item[] {
  if (items.length <= most) return items;
  const from = (Math.floor(now.getTime() / MINUTE) * most) % items.length;
  return [...items.slice(from), ...items.slice(0, from)].slice(0, most);
}

/** Waits for all promises, even if some reject. @throws an `AggregateError` with all errors. */
export async function allDone(works: readonly Promise<unknown>[]): Promise<void> {
  const results = await Promise.allSettled(works);
  const errors = results.flatMap((each) => (each.status === "rejected" ? [each.reason] : []));
  if (errors.length > 0) throw new AggregateError(errors, errors.map(String).join("; "));
}
