import { createHash } from "node:crypto";
import { inspect } from "node:util";
import type { SQSBatchResponse, SQSEvent, SQSRecord } from "aws-lambda";
import { type Trigger, triggeredMessage } from "../../core/contracts/config/runbooks.ts";
import { queueRules } from "../../core/contracts/events/replay.ts";
import type { FunctionName } from "../../core/contracts/functions.ts";
import { redact } from "../../core/contracts/util/text.ts";
import { TIMINGS } from "../../core/contracts/util/time.ts";
import { arn } from "../aws/context.ts";
import { DEFAULT_BUS } from "../aws/event-bridge.ts";
import type { AwsModel } from "../aws/model.ts";
import type { Queue, ReceivedMessage } from "../aws/sqs.ts";

/** A flow's queue and where its hopeless messages go. */
export interface FlowQueues {
  readonly queue: Queue;
  readonly deadLetters: Queue;
}

/** Makes the queues of a function, and the rules that lead its events there. */
export function createFlowQueues(aws: AwsModel, flow: FunctionName, busName: string): FlowQueues {
  const deadLetters = aws.sqs.createQueue({ name: `${flow}-dead-letters` });
  const queue = aws.sqs.createQueue({
    name: flow,
    visibilityTimeoutSeconds: TIMINGS.visibilityTimeoutSeconds,
    deadLetter: { queue: deadLetters, maxReceiveCount: TIMINGS.maxReceiveCount },
  });
  aws.eventBridge.createBus(busName);
  for (const { id, bus, pattern } of queueRules(flow)) {
    aws.eventBridge.putRule(bus ? busName : DEFAULT_BUS, {
      name: `${flow}-${id}`,
      pattern,
      targets: [queue],
    });
  }
  return { queue, deadLetters };
}

/** Makes the rule by which an event of any kind starts a runbook. */
export function putTrigger(aws: AwsModel, trigger: Trigger, { queue }: FlowQueues): void {
  const { name, pattern } = trigger;
  const transform = (field: (path: string) => unknown) => triggeredMessage(trigger, field);
  aws.eventBridge.putRule(DEFAULT_BUS, { name, pattern, targets: [queue], transform });
}

/** The ARN of a function's dead-letter queue. */
export function deadLettersOf(aws: AwsModel, name: FunctionName): string {
  return arn(aws, "sqs", `${name}-dead-letters`);
}

/** A function as Lambda's event source mapping calls it. */
export type QueueHandler = (event: SQSEvent) => Promise<SQSBatchResponse | undefined>;

interface PollerSettings {
  readonly region: string;
  /** @default 10 */
  readonly batchSize?: number;
  /** Batches in work at once. @default 10 */
  readonly maxConcurrency?: number;
  /** Hears what a handler threw; its batch comes back after the visibility timeout. */
  readonly onError?: (error: unknown) => void;
}

/**
 * Lambda's poller of a queue: receives batches, calls the handler, deletes what succeeded and leaves
 * the rest to the visibility timeout. A mapping with `ReportBatchItemFailures`.
 */
export class QueuePoller {
  readonly #queue: Queue;
  readonly #handler: QueueHandler;
  readonly #settings: Required<PollerSettings>;
  readonly #inWork = new Set<Promise<void>>();
  readonly #forgetQueue: () => void;
  #stopped = false;

  constructor(queue: Queue, handler: QueueHandler, settings: PollerSettings) {
    this.#queue = queue;
    this.#handler = handler;
    this.#settings = {
      batchSize: 10,
      maxConcurrency: 10,
      onError: (error) => console.error(redact(inspect(error))),
      ...settings,
    };
    this.#forgetQueue = queue.onVisible(() => this.#work());
  }

  /** Takes no more messages and waits for those in work. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#forgetQueue();
    while (this.#inWork.size > 0) await Promise.all(this.#inWork);
  }

  /** Starts batches while there are messages and room; settles when all work is done. */
  async #work(): Promise<void> {
    while (!this.#stopped && this.#inWork.size < this.#settings.maxConcurrency) {
      const messages = this.#queue.receive(this.#settings.batchSize);
      if (messages.length === 0) break;
      const work: Promise<void> = this.#invoke(messages).finally(() => this.#inWork.delete(work));
      this.#inWork.add(work);
    }
    if (this.#inWork.size === 0) return;
    await Promise.race(this.#inWork);
    await this.#work();
  }

  async #invoke(messages: readonly ReceivedMessage[]): Promise<void> {
    try {
      const answer = await this.#handler({ Records: messages.map((each) => this.#record(each)) });
      const failed = new Set((answer?.batchItemFailures ?? []).map((each) => each.itemIdentifier));
      // An id the batch does not have makes Lambda take the whole batch as failed.
      if ([...failed].some((id) => !messages.some((each) => each.messageId === id))) return;
      for (const message of messages) {
        if (!failed.has(message.messageId)) this.#queue.delete(message.receiptHandle);
      }
    } catch (error) {
      this.#settings.onError(error);
    }
  }

  #record(message: ReceivedMessage): SQSRecord {
    return {
      messageId: message.messageId,
      receiptHandle: message.receiptHandle,
      body: message.body,
      attributes: { ...message.attributes },
      messageAttributes: {},
      md5OfBody: createHash("md5").update(message.body).digest("hex"),
      eventSource: "aws:sqs",
      eventSourceARN: this.#queue.arn,
      awsRegion: this.#settings.region,
    };
  }
}
