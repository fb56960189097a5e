import { hash } from "node:crypto";
import {
  type BatchResultErrorEntry,
  GetQueueAttributesCommand,
  GetQueueUrlCommand,
  ListDeadLetterSourceQueuesCommand,
  ReceiveMessageCommand,
  SendMessageBatchCommand,
  SendMessageCommand,
  StartMessageMoveTaskCommand,
} from "@aws-sdk/client-sqs";
import { type Cancel, plusSeconds } from "../clock.ts";
import { Listeners } from "../listeners.ts";
import { type AwsContext, AwsError, arn } from "./context.ts";
import { type Api, operation } from "./operations.ts";

/** The account's queues. */
export class SqsModel {
  /** The start of the queues' URLs. The SDK sends a request to the host in its queue's URL. */
  endpoint = "https://sqs.invalid";
  readonly #context: AwsContext;
  readonly #queues = new Map<string, Queue>();

  constructor(context: AwsContext) {
    this.#context = context;
  }

  /** Makes a queue, or returns the one of that name. */
  createQueue(settings: QueueSettings): Queue {
    return this.#queues.getOrInsertComputed(
      settings.name,
      () => new Queue(this.#context, settings),
    );
  }

  queues(): Queue[] {
    return [...this.#queues.values()];
  }

  /** @param name the queue's name or its URL. @throws {AwsError} when there is none. */
  queue(name: string): Queue {
    const queue = this.#queues.get(name.split("/").at(-1) ?? name);
    if (queue) return queue;
    throw new AwsError("QueueDoesNotExist", "The specified queue does not exist.");
  }

  urlOf({ name }: Queue): string {
    return `${this.endpoint}/${this.#context.account}/${name}`;
  }

  /** The queues that have this dead-letter queue. */
  sourcesOf(deadLetterArn: string): Queue[] {
    return this.queues().filter(({ deadLetter }) => deadLetter?.queue.arn === deadLetterArn);
  }

  /**
   * Moves the messages of a dead-letter queue. Without a destination, those stay that SQS has not moved there itself.
   * @throws {AwsError} when it is none.
   */
  redrive(deadLetterArn: string, destinationArn?: string): void {
    const [source] = this.sourcesOf(deadLetterArn);
    const dead = source?.deadLetter?.queue;
    const to = destinationArn ? this.queues().find(({ arn }) => arn === destinationArn) : source;
    if (!to || !dead) {
      throw new AwsError(
        "ResourceNotFoundException",
        "The resource that you specified doesn't exist.",
      );
    }
    for (const body of dead.take(({ hasSource }) => Boolean(destinationArn || hasSource)))
      to.send(body);
  }
}

interface QueueSettings {
  readonly name: string;
  readonly visibilityTimeoutSeconds?: number;
  /** Where a message goes that was received `maxReceiveCount` times in vain. */
  readonly deadLetter?: { readonly queue: Queue; readonly maxReceiveCount: number };
}

/** SQS's longest delay. */
const LONGEST_DELAY_SECONDS = 900;

/** A standard SQS queue: delays, visibility, receive counts, a dead-letter queue. */
export class Queue {
  readonly name: string;
  readonly arn: string;
  readonly visibilityTimeoutSeconds: number;
  readonly deadLetter: QueueSettings["deadLetter"];
  readonly #context: AwsContext;
  #messages: StoredMessage[] = [];
  readonly #listeners = new Listeners<[]>();
  #alarm: { readonly at: Date; readonly cancel: Cancel } | undefined;
  #duplicates = 0;

  constructor(context: AwsContext, settings: QueueSettings) {
    this.#context = context;
    this.name = settings.name;
    this.arn = arn(context, "sqs", settings.name);
    this.visibilityTimeoutSeconds = settings.visibilityTimeoutSeconds ?? 30;
    this.deadLetter = settings.deadLetter;
  }

  /** @throws {AwsError} InvalidParameterValue for a delay outside 0–900 s. */
  send(body: string, delaySeconds = 0): string {
    if (!(delaySeconds >= 0 && delaySeconds <= LONGEST_DELAY_SECONDS)) {
      throw new AwsError(
        "InvalidParameterValue",
        `Value ${delaySeconds} for parameter DelaySeconds is invalid. Reason: DelaySeconds must be >= 0 and <= 900.`,
      );
    }
    const { clock, ids, account } = this.#context;
    const sentAt = clock.now();
    const message = { messageId: ids.uuid(), body, sentAt, sender: account, receiveCount: 0 };
    const visibleAt = plusSeconds(sentAt, delaySeconds);
    const copies = this.#duplicates > 0 ? 2 : 1;
    this.#duplicates -= copies - 1;
    for (let n = 0; n < copies; n++) this.#add({ ...message, visibleAt });
    return message.messageId;
  }

  /** Hands out up to `max` visible messages and hides them for the visibility timeout. */
  receive(max = 1, hiddenSeconds = this.visibilityTimeoutSeconds): ReceivedMessage[] {
    const { clock, ids } = this.#context;
    const now = clock.now();
    const received: ReceivedMessage[] = [];
    for (const message of this.#messages.filter((each) => each.visibleAt <= now)) {
      if (received.length >= max) break;
      if (this.#giveUp(message)) continue;
      message.visibleAt = plusSeconds(now, hiddenSeconds);
      this.#alert(message.visibleAt);
      received.push(receive(message, ids.uuid(), now));
    }
    return received;
  }

  /** Deletes a message; a receipt that is no longer the latest does nothing, as with SQS. */
  delete(receiptHandle: string): void {
    this.#messages = this.#messages.filter((each) => each.receiptHandle !== receiptHandle);
  }

  purge(): void {
    this.#messages = [];
  }

  /** Removes messages. @returns their bodies. */
  take(isWanted: (message: StoredMessage) => boolean): string[] {
    const taken = this.#messages.filter(isWanted);
    this.#messages = this.#messages.filter((each) => !isWanted(each));
    return taken.map(({ body }) => body);
  }

  /** The bodies of all messages, visible or not. */
  bodies(): string[] {
    return this.#messages.map((message) => message.body);
  }

  /** How many messages it holds, and in what state. */
  counts(): { readonly visible: number; readonly inFlight: number; readonly delayed: number } {
    const now = this.#context.clock.now();
    const hidden = this.#messages.filter((message) => message.visibleAt > now);
    const delayed = hidden.filter((message) => message.receiveCount === 0).length;
    return {
      visible: this.#messages.length - hidden.length,
      inFlight: hidden.length - delayed,
      delayed,
    };
  }

  /** The next `times` messages are delivered twice, as at-least-once delivery may. */
  duplicateNext(times = 1): void {
    this.#duplicates += times;
  }

  /** Calls the listener whenever a message becomes visible. @returns a call that ends this. */
  onVisible(listener: () => unknown): () => void {
    this.#alert(this.#context.clock.now());
    return this.#listeners.add(listener);
  }

  #add(message: StoredMessage): void {
    this.#messages.push(message);
    this.#alert(message.visibleAt);
  }

  #giveUp(message: StoredMessage): boolean {
    if (!this.deadLetter || message.receiveCount < this.deadLetter.maxReceiveCount) return false;
    this.#messages = this.#messages.filter((each) => each !== message);
    const { receiptHandle: _spent, ...rest } = message;
    this.deadLetter.queue.#add({ ...rest, hasSource: true });
    return true;
  }

  /** One timer for the earliest message, since a queue can hold thousands. */
  #alert(at: Date): void {
    if (this.#alarm && this.#alarm.at <= at) return;
    this.#alarm?.cancel();
    const { clock } = this.#context;
    const cancel = clock.at(at, () => {
      this.#alarm = undefined;
      const now = clock.now();
      const later = this.#messages.filter((message) => message.visibleAt > now);
      const times = later.map((message) => message.visibleAt.getTime());
      if (times.length > 0) this.#alert(new Date(times.reduce((a, b) => Math.min(a, b))));
      return Promise.all(this.#listeners.tell());
    });
    this.#alarm = { at, cancel };
  }
}

/** A message in a queue. */
interface StoredMessage {
  readonly messageId: string;
  readonly body: string;
  readonly sentAt: Date;
  readonly sender: string;
  visibleAt: Date;
  receiveCount: number;
  firstReceivedAt?: Date;
  receiptHandle?: string;
  /** SQS has moved it from another queue. */
  readonly hasSource?: true;
}

/** A message as somebody received it. */
export interface ReceivedMessage {
  readonly messageId: string;
  readonly receiptHandle: string;
  readonly body: string;
  readonly attributes: {
    readonly ApproximateReceiveCount: string;
    readonly SentTimestamp: string;
    readonly SenderId: string;
    readonly ApproximateFirstReceiveTimestamp: string;
  };
}

/** Hands a message out: counts the receive and gives it a new receipt handle. */
function receive(message: StoredMessage, handle: string, now: Date): ReceivedMessage {
  message.receiveCount += 1;
  message.firstReceivedAt ??= now;
  message.receiptHandle = handle;
  return {
    messageId: message.messageId,
    receiptHandle: handle,
    body: message.body,
    attributes: {
      ApproximateReceiveCount: String(message.receiveCount),
      SentTimestamp: String(message.sentAt.getTime()),
      SenderId: message.sender,
      ApproximateFirstReceiveTimestamp: String(message.firstReceivedAt.getTime()),
    },
  };
}

/** SQS standard queues, as far as Drover uses them. */
export function sqsApi({ sqs }: { readonly sqs: SqsModel }): Api {
  const send = (queueUrl: string, { MessageBody, DelaySeconds }: Message) => ({
    MessageId: sqs.queue(queueUrl).send(MessageBody, DelaySeconds),
    MD5OfMessageBody: md5Of(MessageBody),
  });
  return {
    name: "sqs",
    permissions: { SendMessageBatch: "SendMessage" },
    operations: [
      operation(SendMessageCommand, ({ QueueUrl, ...message }) => send(QueueUrl, message)),
      operation(StartMessageMoveTaskCommand, ({ SourceArn, DestinationArn }) => {
        sqs.redrive(SourceArn, DestinationArn);
        return { TaskHandle: "model" };
      }),
      operation(ListDeadLetterSourceQueuesCommand, ({ QueueUrl }) => ({
        queueUrls: sqs.sourcesOf(sqs.queue(QueueUrl).arn).map((queue) => sqs.urlOf(queue)),
      })),
      operation(SendMessageBatchCommand, ({ QueueUrl, Entries = [] }) =>
        batch(Entries, (entry) => ({ Id: entry.Id, ...send(QueueUrl, entry) })),
      ),
      operation(GetQueueUrlCommand, ({ QueueName }) => ({
        QueueUrl: sqs.urlOf(sqs.queue(QueueName)),
      })),
      // Like the next one, it gives all that it knows, whichever attributes are asked for.
      operation(ReceiveMessageCommand, ({ QueueUrl, MaxNumberOfMessages, VisibilityTimeout }) => ({
        Messages: sqs
          .queue(QueueUrl)
          .receive(MaxNumberOfMessages, VisibilityTimeout)
          .map(({ messageId, receiptHandle, body, attributes }) => ({
            MessageId: messageId,
            ReceiptHandle: receiptHandle,
            Body: body,
            MD5OfBody: md5Of(body),
            Attributes: attributes,
          })),
      })),
      operation(GetQueueAttributesCommand, ({ QueueUrl }) => {
        const queue = sqs.queue(QueueUrl);
        const { deadLetter } = queue;
        const policy = deadLetter && {
          deadLetterTargetArn: deadLetter.queue.arn,
          maxReceiveCount: deadLetter.maxReceiveCount,
        };
        return {
          Attributes: {
            QueueArn: queue.arn,
            ApproximateNumberOfMessages: String(queue.counts().visible),
            ...(policy && { RedrivePolicy: JSON.stringify(policy) }),
          },
        };
      }),
    ],
  };
}

/** The SDK compares it. */
function md5Of(body: string): string {
  return hash("md5", body);
}

interface Message {
  readonly MessageBody: string;
  readonly DelaySeconds?: number | undefined;
}

/** Makes a call for each entry; one that fails does not keep the others from theirs. */
function batch<Entry extends { readonly Id: string }, Result>(
  entries: readonly Entry[],
  call: (entry: Entry) => Result,
) {
  if (entries.length < 1 || entries.length > 10) {
    throw new AwsError("TooManyEntriesInBatchRequest", "A batch has 1 to 10 entries.");
  }
  const Successful: Result[] = [];
  const Failed: BatchResultErrorEntry[] = [];
  for (const entry of entries) {
    try {
      Successful.push(call(entry));
    } catch (error) {
      if (!(error instanceof AwsError) || error.code === "QueueDoesNotExist") throw error;
      Failed.push({ Id: entry.Id, SenderFault: true, Code: error.code, Message: error.message });
    }
  }
  return { Successful, Failed };
}
