import type { Notifications } from "../../core/contracts/config/notifications.ts";
import type { NotificationMessage } from "../../core/contracts/events/messages.ts";
import { TickId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { addSeconds, secondsBetween, TIMINGS } from "../../core/contracts/util/time.ts";
import {
  again,
  type Decision,
  finish,
  followsTick,
  isLeased,
  type PassEnd,
  runPass,
  takeLease,
  type Work,
  WorkPass,
} from "../../core/engine/engine.ts";
import {
  type Clock,
  type Metrics,
  PortError,
  type Records,
} from "../../core/engine/ports/index.ts";
import {
  isAllSent,
  type Message,
  messageOf,
  type NotificationRecord,
  type Telling,
  withTellings,
} from "./notification.ts";

/** Where messages go. */
export interface Receiver {
  readonly name: "sns" | "slack" | "webhook";
  /** From one message about the same to the next, or to a change of it. */
  readonly pauseSeconds: number;
  /**
   * Sends a message, or changes the one that was sent before.
   * @param before what the receiver knows that one by.
   * @returns what it knows this one by, if it can be changed.
   * @throws {PortError} when it was not taken, or nobody knows whether it was.
   */
  send(message: Message, before: string | undefined): Promise<string | undefined>;
}

/** The receiver gets too many messages. */
export class TooMany extends PortError {
  /** It takes no more before so long. */
  readonly retryAfterSeconds: number;

  constructor(system: string, message: string, retryAfterSeconds: number) {
    super(system, "throttled", message);
    this.retryAfterSeconds = retryAfterSeconds;
  }
}

/** What notify is made of. */
export interface Notifier {
  readonly about: Notifications["about"];
  readonly receivers: readonly Receiver[];
  readonly notifications: Records<string, NotificationRecord>;
  /** Sends the message that continues a notification. */
  readonly ticks: { send(message: NotificationMessage, afterSeconds: number): Promise<void> };
  readonly log: { info(text: string): void };
  readonly metrics: Metrics;
  readonly clock: Clock;
  readonly newId: () => string;
  /** When events that have arrived together are written down. */
  readonly whenToWrite: (write: () => void) => void;
}

/** What happens within this time is in the first message. */
const GATHER_SECONDS = 10;

/** Writes down what each receiver is to be told. Ticks send it. */
export async function hear(tellings: readonly Telling[], notifier: Notifier): Promise<void> {
  const { receivers, clock, newId, ticks } = notifier;
  const byKind = Map.groupBy(tellings, ({ kind }) => kind);
  const all = receivers.flatMap(({ name }) =>
    [...byKind].map(([kind, same]) => [`${name}/${kind}`, same] as const),
  );

  function decide(
    id: string,
    same: readonly Telling[],
    stored: NotificationRecord | undefined,
  ): Decision<NotificationRecord> {
    const now = clock.now();
    const record = withTellings(stored, same, { id, messageId: newId() }, now);
    if (!record) return { kind: "drop", why: "there is nothing to tell" };
    // One that is overdue was lost: the function died before it sent it.
    const isExpected = stored?.tick && stored.tick.at > now;
    if (isExpected || isAllSent(record)) return { kind: "leave", record };
    const tick = stored?.tick ?? { id: TickId.parse(newId()), at: addSeconds(now, GATHER_SECONDS) };
    const message = { notification: id, tickId: tick.id };
    const afterwards = () => ticks.send(message, secondsBetween(now, tick.at));
    return { kind: "leave", record: { ...record, tick }, afterwards };
  }

  await Promise.all(
    all.map(([id, same]) =>
      takeLease(accessTo(id, notifier), (stored) => decide(id, same, stored)),
    ),
  );
}

/** Sends a notification, if it is time and there is something new. */
export async function goOn(
  { notification: id, tickId }: NotificationMessage,
  notifier: Notifier,
): Promise<void> {
  const receiver = notifier.receivers.find(({ name }) => id.startsWith(`${name}/`));
  // It is no longer in the configuration.
  if (!receiver) return;
  const work = workOf(id, receiver, notifier);
  const { record } = await takeLease(work, (stored) => {
    if (!stored || !followsTick(stored, tickId)) return { kind: "drop", why: "it is sent" };
    if (isLeased(stored, notifier.clock.now())) return { kind: "drop", why: "it is being sent" };
    return { kind: "take", record: stored };
  });
  if (record) await runPass(work, record, tickId);
}

class Pass extends WorkPass<NotificationRecord> {}
type Outcome = "sent" | "unsent";

function accessTo(id: string, { notifications, clock, newId }: Notifier) {
  return {
    subject: `notification ${id}`,
    clock,
    newId,
    get: () => notifications.get(id),
    put: (record: NotificationRecord) => notifications.put(record),
  };
}

function workOf(
  id: string,
  receiver: Receiver,
  notifier: Notifier,
): Work<NotificationRecord, Pass, Outcome> {
  const { clock, ticks, log } = notifier;
  return {
    ...accessTo(id, notifier),
    open: async (record) => new Pass(record, clock),
    run: (pass) => send(pass, receiver, notifier),
    writeJournal: async ({ lines }) => {
      for (const { text } of lines) log.info(`${id}: ${text}`);
    },
    conclude: (_pass, _end, free) => free,
    async goOn({ tick }, { now }) {
      if (!tick) return;
      await ticks.send({ notification: id, tickId: tick.id }, secondsBetween(now, tick.at));
    },
    // Others have heard more, and perhaps begun the next message.
    merge: (stored, { messageId, sent }) =>
      stored.messageId === messageId ? { ...stored, sent } : stored,
  };
}

const SEND = "send";
const TROUBLE = "wait for the receiver";

async function send(
  pass: Pass,
  { name, pauseSeconds, send }: Receiver,
  { metrics }: Notifier,
): Promise<PassEnd<Outcome>> {
  const { record, now } = pass;
  const { sent, count } = record;
  if (isAllSent(record)) return { step: SEND, result: finish("sent", "there is nothing new") };
  const left = sent ? pauseSeconds - secondsBetween(sent.at, now) : 0;
  if (left > 0) return { step: SEND, result: pause(left, "more may come") };
  try {
    const as = await send(messageOf(record), sent?.as);
    pass.record = { ...record, sent: { at: pass.now, count, ...(as && { as }) } };
    return { step: SEND, result: finish("sent", `${name} has it`) };
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    return waitOut(error, pass, metrics);
  }
}

/** Every try that fails is counted, so that the alarm stays on. */
const RETRY_SECONDS = 60;
/** After that a message is given up: it would come too late. */
const PATIENCE_SECONDS = 4 * 3_600;

function waitOut(error: PortError, { record, now }: Pass, metrics: Metrics): PassEnd<Outcome> {
  const { waiting } = record;
  const since = waiting?.step === TROUBLE ? waiting.since : now;
  const isOver = secondsBetween(since, now) > PATIENCE_SECONDS;
  const { message } = error;
  if (isOver || !(error instanceof TooMany)) metrics.count(METRICS.notificationUnsent);
  if (isOver) return { step: TROUBLE, result: finish("unsent", message) };
  const seconds = error instanceof TooMany ? error.retryAfterSeconds : RETRY_SECONDS;
  return { step: TROUBLE, result: pause(seconds, message) };
}

function pause(seconds: number, why: string) {
  return again(Math.min(TIMINGS.longestDelaySeconds, seconds), why);
}
