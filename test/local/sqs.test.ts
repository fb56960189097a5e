import type { SQSBatchResponse, SQSEvent } from "aws-lambda";
import { describe, expect, it } from "vitest";
import { AwsModel } from "../../local/aws/model.ts";
import { VirtualClock } from "../../local/clock.ts";
import { QueuePoller } from "../../local/stack/queues.ts";

function start() {
  const clock = new VirtualClock();
  const { sqs, region } = new AwsModel({ clock });
  const dlq = sqs.createQueue({ name: "drain-dlq" });
  const queue = sqs.createQueue({
    name: "drain",
    visibilityTimeoutSeconds: 90,
    deadLetter: { queue: dlq, maxReceiveCount: 3 },
  });
  /** What the poller has handed over: after how many seconds, and the bodies. */
  const calls: [number, string[]][] = [];
  const poll = (answer: (event: SQSEvent) => SQSBatchResponse | undefined = () => undefined) =>
    new QueuePoller(
      queue,
      async (event) => {
        const seconds = (clock.now().getTime() - Date.UTC(2026, 0, 1)) / 1_000;
        calls.push([seconds, event.Records.map(({ body }) => body)]);
        return answer(event);
      },
      { region },
    );
  return { clock, queue, dlq, region, calls, poll };
}

describe("a queue", () => {
  it("hides an in-flight message until its visibility timeout, and removes a deleted message", async () => {
    const { clock, queue } = start();
    queue.send("a");
    const [first] = queue.receive();
    expect(queue.receive()).toEqual([]);
    expect(queue.counts()).toEqual({ visible: 0, inFlight: 1, delayed: 0 });
    await clock.advance(90);
    const [second] = queue.receive();
    expect(second?.messageId).toBe(first?.messageId);
    expect(second?.attributes.ApproximateReceiveCount).toBe("2");
    queue.delete(first?.receiptHandle ?? "");
    expect(queue.bodies()).toEqual(["a"]);
    queue.delete(second?.receiptHandle ?? "");
    expect(queue.bodies()).toEqual([]);
  });

  it("delivers a message twice after duplicateNext()", () => {
    const { queue } = start();
    queue.duplicateNext();
    const id = queue.send("a");
    queue.send("b");
    expect(
      queue
        .receive(10)
        .map(({ messageId }) => messageId)
        .slice(0, 2),
    ).toEqual([id, id]);
  });
});

describe("Lambda's poller", () => {
  it("calls the handler when messages become visible, ten at a time", async () => {
    const { clock, queue, calls, poll } = start();
    poll();
    for (let n = 0; n < 12; n++) queue.send(String(n));
    queue.send("later", 30);
    await clock.advance(29);
    expect(calls.map(([at, bodies]) => [at, bodies.length])).toEqual([
      [0, 10],
      [0, 2],
    ]);
    await clock.advance(1);
    expect(calls.at(-1)).toEqual([30, ["later"]]);
    expect(queue.bodies()).toEqual([]);
  });

  it("leaves what failed to the visibility timeout and the DLQ, its neighbours pass", async () => {
    const { clock, queue, dlq, calls, poll } = start();
    poll(({ Records }) => {
      const poison = Records.filter(({ body }) => body === "poison");
      return { batchItemFailures: poison.map(({ messageId }) => ({ itemIdentifier: messageId })) };
    });
    for (const body of ["a", "poison", "b"]) queue.send(body);
    await clock.advance(600);
    expect(calls).toEqual([
      [0, ["a", "poison", "b"]],
      [90, ["poison"]],
      [180, ["poison"]],
    ]);
    expect(queue.bodies()).toEqual([]);
    expect(dlq.bodies()).toEqual(["poison"]);
  });

  it("hands over what Lambda hands over", async () => {
    const { clock, queue, poll } = start();
    let event: SQSEvent | undefined;
    poll((given) => {
      event = given;
      return undefined;
    });
    queue.send("hello", 2);
    await clock.advance(2);
    expect(event?.Records).toMatchObject([
      {
        body: "hello",
        md5OfBody: "5d41402abc4b2a76b9719d911017c592",
        eventSource: "aws:sqs",
        eventSourceARN: "arn:aws:sqs:eu-central-1:111111111111:drain",
        awsRegion: "eu-central-1",
        attributes: {
          ApproximateReceiveCount: "1",
          SentTimestamp: String(Date.UTC(2026, 0, 1)),
          ApproximateFirstReceiveTimestamp: String(Date.UTC(2026, 0, 1, 0, 0, 2)),
        },
      },
    ]);
  });

  it("works on no more batches at once than it may", async () => {
    const { clock, queue, region } = start();
    let now = 0;
    let most = 0;
    const handler = async () => {
      now += 1;
      most = Math.max(most, now);
      await new Promise((resolve) => setImmediate(resolve));
      now -= 1;
      return undefined;
    };
    new QueuePoller(queue, handler, { region, batchSize: 1, maxConcurrency: 3 });
    for (let n = 0; n < 10; n++) queue.send(String(n));
    await clock.advance(0);
    expect(most).toBe(3);
    expect(queue.bodies()).toEqual([]);
  });
});
