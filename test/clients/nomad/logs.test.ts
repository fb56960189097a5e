import { expect, onTestFinished, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { followLog, type LogRef, tailOf } from "../../../core/clients/nomad/logs.ts";
import { startScriptedServer } from "../../helpers/scripted-server.ts";

const LOG: LogRef = { namespace: "default", allocation: "a", task: "t", stream: "stdout" };

async function connect(script) {
  const server = await startScriptedServer(script);
  const { http, close } = openApi(NOMAD, {
    address: server.address,
    token: async () => "token",
    retry: { retries: 0 },
  });
  onTestFinished(async () => {
    close();
    await server.close();
  });
  return http;
}

/** Nomad, whose stream of a log ends at once without a byte. */
const withEmptyStream = (status, body) =>
  connect(({ url }, response) => {
    if (url.pathname.includes("/fs/logs/")) response.end();
    else response.writeHead(status).end(body);
  });

test("a log is empty if its client answers", async () => {
  expect(await tailOf(await withEmptyStream(200, "{}"), LOG, 100)).toEqual([]);
});

test("a log has its lines if Nomad has dropped a former connection of its client", async () => {
  const streams = ["", "ready\n"];
  const http = await connect(({ url }, response) =>
    response.end(url.pathname.includes("/fs/logs/") ? streams.shift() : "{}"),
  );
  expect(await tailOf(http, LOG, 100)).toEqual(["ready"]);
});

test.each([
  [404, "No path to node"],
  [500, "EOF"],
])("a log is unread if Nomad has dropped its client, and answers %i (%s)", async (status, body) => {
  await expect(tailOf(await withEmptyStream(status, body), LOG, 100)).rejects.toThrow(body);
});

test.each([
  ["a part of a line", "the end", ["[earlier text is cut off] the end"]],
  ["no text", "", []],
])("a long log whose stream ends after %s has that much", async (_, streamed, expected) => {
  const http = await connect(({ url }, response) => {
    const isStream = url.searchParams.has("follow");
    response.end(isStream ? JSON.stringify({ Data: btoa(streamed) }) : "the end");
  });
  const lines: string[] = [];
  await followLog(http, LOG, {
    bytes: "the end".length,
    signal: new AbortController().signal,
    onLine: (line) => lines.push(line),
    onFrame() {},
  });
  expect(lines).toEqual(expected);
});
