import { expect, onTestFinished, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { followLog, type LogRef } from "../../../core/clients/nomad/logs.ts";
import { startScriptedServer } from "../../helpers/scripted-server.ts";

const LOG: LogRef = { namespace: "default", allocation: "a", task: "t", stream: "stdout" };

test.each([
  ["a part of a line", "the end", ["[earlier text is cut off] the end"]],
  ["no text", "", []],
])("a long log whose stream ends after %s has that much", async (_, streamed, expected) => {
  const server = await startScriptedServer(({ url }, response) => {
    const isStream = url.searchParams.has("follow");
    response.end(isStream ? JSON.stringify({ Data: btoa(streamed) }) : "the end");
  });
  const { http, close } = openApi(NOMAD, { address: server.address, token: async () => "token" });
  onTestFinished(async () => {
    close();
    await server.close();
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
