import type { Context } from "aws-lambda";
import { createNodeTransport } from "../../core/clients/http/transport.ts";
import type { Worker } from "../../core/nodes/work.ts";
import { queueHandler } from "../../lambdas/runtime/handler.ts";

/** The value below which a share (0 to 1) of the values lies, by the nearest rank. */
export function percentile(values: readonly number[], share: number): number {
  const sorted = values.toSorted((a, b) => a - b);
  const rank = Math.max(1, Math.ceil(share * sorted.length));
  return sorted[rank - 1] ?? Number.NaN;
}

/** A number with two decimals, for a report. */
export function round(value: number): number {
  return Math.round(value * 100) / 100;
}

/** How long Drover took, and how long the bare calls took that the task needs at least. */
export interface Turn {
  readonly seconds: number;
  readonly floorSeconds: number;
}

/** The medians of several turns, for a report. */
export function medians(turns: readonly Turn[]) {
  const median = (of: (turn: Turn) => number) => round(percentile(turns.map(of), 0.5));
  return {
    rounds: turns.length,
    seconds: median(({ seconds }) => seconds),
    floorSeconds: median(({ floorSeconds }) => floorSeconds),
    ratio: median(({ seconds, floorSeconds }) => seconds / floorSeconds),
  };
}

/** Has function instances handle messages, each a batch at a time. @throws when a message fails. */
export async function handleAll(
  workers: readonly Worker[],
  bodies: readonly string[],
  batchSize: number,
): Promise<void> {
  const left = bodies.map((body, index) => ({
    messageId: `message-${index}`,
    receiptHandle: "",
    body,
    attributes: {
      ApproximateReceiveCount: "1",
      SentTimestamp: "0",
      SenderId: "",
      ApproximateFirstReceiveTimestamp: "0",
    },
    messageAttributes: {},
    md5OfBody: "",
    eventSource: "aws:sqs",
    eventSourceARN: "arn:aws:sqs:eu-central-1:111111111111:bench",
    awsRegion: "eu-central-1",
  }));
  await Promise.all(
    workers.map(async (worker) => {
      const handler = queueHandler(() => worker);
      while (left.length > 0) {
        const event = { Records: left.splice(0, batchSize) };
        const { batchItemFailures } = await handler(event, {} as Context);
        if (batchItemFailures.length > 0) throw new Error("a message failed");
      }
    }),
  );
}

/** A server over HTTP, and a token for it. */
export interface Server {
  readonly address: string;
  readonly token: string;
}

/** Makes a bare call of a server. @returns the body of the answer. @throws unless its status is 200. */
export type Call = (method: "GET" | "POST" | "PUT", path: string, sent?: object) => Promise<string>;

/** As many connections as a function instance opens to a server by default. */
const MAX_SOCKETS = 3;

/** Opens connections for bare calls. @param headers the one for the token, and those of every call. */
export function openServer(
  { address, token }: Server,
  tokenHeader: string,
  headers: Readonly<Record<string, string>> = {},
): { readonly call: Call; close(): void } {
  const transport = createNodeTransport({
    address,
    requestTimeoutSeconds: 30,
    maxSockets: MAX_SOCKETS,
  });
  return {
    async call(method, path, sent) {
      const { status, body } = await transport.send({
        method,
        path,
        headers: { ...headers, [tokenHeader]: token, "content-type": "application/json" },
        ...(sent && { body: JSON.stringify(sent) }),
      });
      if (status !== 200) throw new Error(`${address}${path}: ${status} ${body}`);
      return body;
    },
    close: () => transport.close(),
  };
}

interface LoopOptions<Client> {
  readonly clients: number;
  /** Items that each client has in work at once. */
  readonly atOnce: number;
  open(): Client;
}

/** Works through all items with nothing but bare calls. @returns seconds. */
export async function bareLoop<Item, Client extends { close(): void }>(
  items: readonly Item[],
  { clients, atOnce, open }: LoopOptions<Client>,
  work: (item: Item, client: Client) => Promise<void>,
): Promise<number> {
  const left = items.values();
  const began = performance.now();
  await Promise.all(
    Array.from({ length: clients }, async () => {
      const client = open();
      const workOn = async () => {
        for (const item of left) await work(item, client);
      };
      await Promise.all(Array.from({ length: atOnce }, workOn));
      client.close();
    }),
  );
  return (performance.now() - began) / 1_000;
}
