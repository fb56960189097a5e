import type * as z from "zod";
import type { Notifications } from "../../core/contracts/config/notifications.ts";
import { type DroverEvent, isEssential, newsOf } from "../../core/contracts/events/news.ts";
import type { FindingDetail } from "../../core/contracts/events/outcomes.ts";
import type { NotificationItem } from "../../core/contracts/stored/notification-item.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";

export type NotificationRecord = Readonly<z.output<typeof NotificationItem>>;

/** An event as people are told of it. */
export interface Telling
  extends Pick<NotificationRecord, "one" | "several" | "says" | "meanwhile"> {
  /** What is of the same kind is told in one message. */
  readonly kind: string;
  /** What is heard again with the same id is no news. @default the name */
  readonly id?: string;
  readonly name: string;
  readonly why: string;
}

/** @returns undefined when nobody wants to hear of the event. */
export function tellingOf(event: DroverEvent, about: Notifications["about"]): Telling | undefined {
  const { says, meanwhile } = newsOf(event);
  const isRun = event["detail-type"] === "Run";
  if (isRun && event.detail.dryRun) return undefined;
  if (about === "essentials" && !isEssential(event)) return undefined;
  const telling = describe(event);
  const isAlone = isRun || ("job" in event.detail && !event.detail.isOneOfMany);
  return {
    ...telling,
    kind: `${event["detail-type"]}/${telling.kind}`,
    name: oneLine(telling.name, MOST_CHARACTERS),
    why: oneLine(telling.why, isAlone ? MAX_OWN_CHARACTERS : MOST_CHARACTERS),
    says,
    meanwhile,
  };
}

/** Others have written parts of what is told. */
const MOST_CHARACTERS = 300;
/** A run or a job has a message of its own, with causes and what to do about them. */
const MAX_OWN_CHARACTERS = 1_500;

function describe(event: DroverEvent): Omit<Telling, "says" | "meanwhile"> {
  switch (event["detail-type"]) {
    case "Outcome": {
      const { nodeId: name, group, outcome, why } = event.detail;
      const place = group ? ` of ${group}` : "";
      // Without the option it lists only what needs somebody.
      const all = newsOf(event).needsYou ? "" : " --all";
      return {
        kind: `${outcome}/${group}`,
        name,
        why,
        one: { what: name + place, command: `drover history ${name}` },
        several: { what: `nodes${place}`, command: `drover outcomes --since 24h${all}` },
      };
    }
    case "Finding": {
      const { finding, group = "the cluster", job, why } = event.detail;
      if (job) return describeJob(job, event.detail);
      const command = "drover nodes";
      return {
        kind: `${finding}/${group}`,
        name: why,
        why,
        one: { what: group, command },
        several: { what: `findings about ${group}`, command },
      };
    }
    case "Rotation": {
      const { name, outcome, why } = event.detail;
      const command = "drover rotations";
      return {
        kind: outcome,
        name,
        why,
        one: { what: name, command },
        several: { what: "credentials", command },
      };
    }
    case "Run": {
      const { run: name, runbook, outcome, by = "somebody", why, at } = event.detail;
      const about = { what: `run ${name}`, command: `drover runs ${name}` };
      return {
        // Whoever waits for the end of a run would not notice the change of an older message.
        kind: `${outcome}/${name}`,
        // It can be stopped and continued several times.
        id: `${name} ${at.toISOString()}`,
        name,
        why: `${runbook}, for ${by}: ${why}`,
        one: about,
        several: about,
      };
    }
  }
}

/** A job has a message of its own, since nobody would notice the change of one about another job. */
function describeJob(
  job: string,
  { finding, why, command = "drover status", isOneOfMany, at }: FindingDetail,
): Omit<Telling, "says" | "meanwhile"> {
  const one = { what: job, command: oneLine(command, MAX_OWN_CHARACTERS) };
  return {
    kind: isOneOfMany ? finding : `${finding}/${job}`,
    // The sweep reports each outage once, so a second one is news.
    id: `${job} ${at.toISOString()}`,
    name: job,
    why,
    one,
    several: { what: "services", command: "drover status" },
  };
}

/** The sweep tells again within an hour what is still true, and rotate-tokens every few minutes. */
const REPEATED_SECONDS = 7_200;
/** Two thousand names and times take some 150 KB of the 400 that an item can have. */
const MOST_HEARD = 2_000;
const MOST_NAMED = 5;

/**
 * The record with more to tell. What is heard again within two hours is no news, however often it comes.
 * @param tellings of the same kind.
 * @param newMessage what another message begins with.
 */
export function withTellings(
  stored: NotificationRecord | undefined,
  tellings: readonly Telling[],
  newMessage: { readonly id: string; readonly messageId: string },
  now: Date,
): NotificationRecord | undefined {
  const heard = new Map(stored?.heard.map(({ id, at }) => [id, at]));
  const news = tellings.filter(({ name, id = name }) => {
    const before = heard.get(id);
    // Behind the others: what was heard first is forgotten first.
    heard.delete(id);
    heard.set(id, now);
    return !before || secondsBetween(before, now) > REPEATED_SECONDS;
  });
  const latestHeard = Array.from(heard, ([id, at]) => ({ id, at })).slice(-MOST_HEARD);
  const [latest] = news;
  if (!latest) return stored && { ...stored, heard: latestHeard };
  const { one, several, says, meanwhile } = latest;
  const empty = { count: 0, first: [], beganAt: now, one, several, says, meanwhile, ...newMessage };
  const { version = 0, lease, tick } = stored ?? {};
  const message = stored && !isOver(stored, now) ? stored : { version, lease, tick, ...empty };
  const named = [...message.first, ...news.map(({ name, why }) => ({ name, why }))];
  return {
    ...message,
    latestAt: now,
    count: message.count + news.length,
    first: named.slice(0, MOST_NAMED),
    heard: latestHeard,
  };
}

/** After so long without news, or so long in all, the next event is worth a new message. */
const QUIET_SECONDS = 900;
const LONGEST_SECONDS = 3_600;

function isOver(record: NotificationRecord, now: Date): boolean {
  const isQuiet = secondsBetween(record.latestAt, now) > QUIET_SECONDS;
  return isAllSent(record) && (isQuiet || secondsBetween(record.beganAt, now) > LONGEST_SECONDS);
}

export function isAllSent({ sent, count }: NotificationRecord): boolean {
  return sent?.count === count;
}

/** A message as a receiver gets it: plain texts, each in one line and without recognizable secrets. */
export interface Message {
  readonly id: string;
  /** How many it is about. It only grows, so the message with the highest one is the latest. */
  readonly count: number;
  readonly title: string;
  readonly lines: readonly string[];
  readonly meanwhile: string;
  /** One command to copy. */
  readonly command: string;
}

export function messageOf(record: NotificationRecord): Message {
  const { messageId: id, one, several, count, says, first, beganAt, meanwhile } = record;
  const isOne = count === 1;
  const { what, command } = isOne ? one : several;
  const more = count - first.length;
  const since = beganAt.toISOString().slice(11, 16);
  return {
    id,
    count,
    title: oneLine(`${isOne ? "" : `${count} `}${what}: ${says}`, MOST_CHARACTERS),
    lines: [
      ...first.map(({ name, why }) => (isOne || name === why ? why : `${name}: ${why}`)),
      ...(more > 0 ? [`and ${more} more since ${since} UTC`] : []),
    ],
    meanwhile,
    command,
  };
}
