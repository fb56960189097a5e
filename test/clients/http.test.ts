import { gzipSync } from "node:zlib";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { openApi } from "../../core/clients/http/api.ts";
import { TransportError } from "../../core/clients/http/transport.ts";
import { NOMAD } from "../../core/clients/nomad/index.ts";
import { asInvocation, limitedTo, OutOfTime, urgently } from "../../core/engine/ports/deadline.ts";
import { startScriptedServer } from "../helpers/scripted-server.ts";

const OPTIONS = { token: async () => undefined, retry: { retries: 0 } };

describe("a compressed answer", () => {
  const TEXT = "allocation ".repeat(10_000);

  async function get(body: Buffer, maxResponseBytes?: number) {
    const server = await startScriptedServer(({ headers }, response) => {
      if (headers["accept-encoding"] !== "gzip") response.writeHead(406).end();
      else response.writeHead(200, { "Content-Encoding": "gzip" }).end(body);
    });
    onTestFinished(server.close);
    const { http, close } = openApi(NOMAD, { ...OPTIONS, address: server.address });
    return http.send({ method: "GET", path: "/v1/nodes", maxResponseBytes }).finally(close);
  }

  it("is asked for and read", async () => {
    expect((await get(gzipSync(TEXT)))?.body).toBe(TEXT);
  });

  it("counts with its uncompressed size", async () => {
    await expect(get(gzipSync(TEXT), 50_000)).rejects.toThrow("longer than");
  });

  it("is no answer if it is cut off", async () => {
    await expect(get(gzipSync(TEXT).subarray(0, -20))).rejects.toMatchObject({
      kind: "unavailable",
    });
  });
});

describe("requests that share one connection", () => {
  function serverThatTakes(milliseconds: number) {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const sent: string[] = [];
    async function send({ path }, timeout) {
      sent.push(path);
      await new Promise((wake) => setTimeout(wake, Math.min(milliseconds, timeout)));
      if (milliseconds > timeout) throw new TransportError("too slow");
      return { status: 200, headers: {}, body: "" };
    }
    const transport = { address: "model:", send, close() {} };
    const { http } = openApi(NOMAD, {
      ...OPTIONS,
      address: "model:",
      transport,
      maxSockets: 1,
      now: Date.now,
    });
    const get = (path: string, more = {}) =>
      http.send({ method: "GET", path, ...more }).then(
        (answer) => answer?.status,
        (error) => error,
      );
    return { sent, get };
  }

  it("each have their whole timeout, and urgent ones go first", async () => {
    const { sent, get } = serverThatTakes(4_000);
    const all = Promise.all([get("a"), get("b"), get("c"), urgently(() => get("urgent"))]);
    await vi.runAllTimersAsync();
    expect(await all).toEqual([200, 200, 200, 200]);
    expect(sent).toEqual(["a", "urgent", "b", "c"]);
  });

  it("fail together when the server has stopped answering", async () => {
    const { sent, get } = serverThatTakes(60_000);
    const all = Promise.all(["a", "b", "c"].map(get));
    await vi.runAllTimersAsync();
    expect(await all).toMatchObject(Array(3).fill({ kind: "unavailable" }));
    expect(sent).toEqual(["a"]);
  });

  it("are still sent after requests for clients that are down", async () => {
    const { get } = serverThatTakes(3_000);
    const checks = ["a", "b", "c"].map((path) => get(path, { singleTryTimeoutSeconds: 2 }));
    const all = Promise.all([...checks, get("d")]);
    await vi.runAllTimersAsync();
    expect((await all).at(-1)).toBe(200);
  });

  it("end at their deadline, and leave the connection to others", async () => {
    const { sent, get } = serverThatTakes(2_000);
    const limited = limitedTo(3, { now: () => new Date() }, () => ["a", "b", "c"].map(get));
    const all = Promise.all([...limited, get("d")]);
    await vi.runAllTimersAsync();
    expect(await all).toEqual([200, expect.any(OutOfTime), expect.any(OutOfTime), 200]);
    expect(sent).toEqual(["a", "b", "d"]);
  });

  it("are not sent after their invocation", async () => {
    const { sent, get } = serverThatTakes(1_000);
    void asInvocation(
      () => 30,
      () => Promise.race(["a", "b", "c"].map(get)),
    );
    await vi.runAllTimersAsync();
    expect(sent).not.toContain("c");
  });
});
