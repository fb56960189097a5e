import type { IncomingMessage } from "node:http";
import { buffer } from "node:stream/consumers";
import {
  CloudWatchLogs,
  paginateDescribeLogStreams,
  paginateGetLogEvents,
} from "@aws-sdk/client-cloudwatch-logs";
import { Processes } from "../../e2e/machinery/processes.ts";
import { startMiniStack } from "../../e2e/machinery/servers.ts";
import { FOLDER, MACHINE_LOGS } from "../settings.ts";
import { resources } from "./assembly.ts";
import type { Answer } from "./services.ts";

const PORT = 4566;
const ENDPOINT = `http://127.0.0.1:${PORT}`;
const client = new CloudWatchLogs({
  endpoint: ENDPOINT,
  region: "eu-central-1",
  credentials: { accessKeyId: "test", secretAccessKey: "test" },
});

/** CloudWatch Logs is MiniStack, with the synthesized log groups. It ends with the hub. */
export async function startLogs(): Promise<void> {
  const processes = new Processes(MACHINE_LOGS, new AbortController().signal);
  await startMiniStack(processes, { port: PORT, folder: FOLDER });
  for (const { LogGroupName: logGroupName } of resources("Logs::LogGroup"))
    if (logGroupName) await client.createLogGroup({ logGroupName });
}

export function isForLogs({ headers }: IncomingMessage): boolean {
  return `${headers["x-amz-target"]}`.startsWith("Logs_");
}

export async function answerLogs(request: IncomingMessage): Promise<Answer> {
  const body = await buffer(request);
  const { "x-amz-target": target, "content-type": type, authorization } = request.headers;
  if (target.endsWith(".FilterLogEvents"))
    return { body: JSON.stringify(await filterLogEvents(JSON.parse(`${body}`))) };
  const headers = { "x-amz-target": target, "content-type": type, authorization };
  const answer = await fetch(ENDPOINT, { method: "POST", headers, body });
  return { status: answer.status, headers: { "content-type": type }, body: await answer.text() };
}

/** The rest of each search, by the token of its next page. */
const searches = new Map<string, object[]>();

/** MiniStack's own ignores the prefix and the direction, and has no second page. */
async function filterLogEvents({ nextToken, limit = 10_000, ...search }) {
  const rest = searches.get(nextToken) ?? (await readEvents(search));
  searches.delete(nextToken);
  const events = rest.splice(0, limit);
  if (rest.length === 0) return { events };
  const next = crypto.randomUUID();
  searches.set(next, rest);
  return { events, nextToken: next };
}

async function readEvents({ logGroupName, logStreamNamePrefix, startTime, startFromHead = true }) {
  const all = [];
  const streams = paginateDescribeLogStreams({ client }, { logGroupName, logStreamNamePrefix });
  for await (const { logStreams } of streams) {
    for (const { logStreamName } of logStreams) {
      const request = { logGroupName, logStreamName, startTime, startFromHead: true };
      for await (const { events } of paginateGetLogEvents(
        { client, stopOnSameToken: true },
        request,
      ))
        for (const event of events)
          all.push({
            ...event,
            logStreamName,
            eventId: `${logStreamName} ${event.timestamp} ${event.message}`,
          });
    }
  }
  all.sort((a, b) => a.timestamp - b.timestamp);
  return startFromHead ? all : all.reverse();
}
