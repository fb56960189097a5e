// Transfers on a slow line, in real time. They use TLS: on a plain connection Node sees an upload's progress.
import { hash } from "node:crypto";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { getCACertificates, setDefaultCACertificates } from "node:tls";
import { afterAll, expect, it, onTestFinished, vi } from "vitest";
import { copySoftware } from "../../cli/commands/software.ts";
import { followLogs } from "../../cli/follow-logs.ts";
import { fetchBody, progressOf, upload } from "../../cli/transfer.ts";
import { createNodeTransport } from "../../core/clients/http/transport.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { explain } from "../../views/errors.ts";
import { outsideGate } from "../helpers/gate.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { selfSigned } from "../helpers/scripted-server.ts";

const { cert, key } = await selfSigned("localhost");
const trusted = getCACertificates();
setDefaultCACertificates([cert]);
afterAll(() => setDefaultCACertificates(trusted));

async function serve(listener): Promise<string> {
  const server = createServer({ cert, key, requestTimeout: 0 }, listener);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void server.close().closeAllConnections());
  vi.stubEnv("NO_PROXY", "*");
  vi.stubEnv("no_proxy", "*");
  return `https://localhost:${(server.address() as AddressInfo).port}`;
}

/** S3 and Parameter Store behind an uplink of this speed. @param statuses of the first uploads; 0 is no answer. */
async function bucketBehind(megabitsPerSecond: number, statuses: number[] = []) {
  const uploads: { sha256: string; declared: string }[] = [];
  const address = await serve(async (request, response) => {
    const begunAt = Date.now();
    const chunks: Buffer[] = [];
    let bytes = 0;
    try {
      for await (const chunk of request) {
        chunks.push(chunk);
        bytes += chunk.length;
        const ahead = (bytes * 8) / (megabitsPerSecond * 1_000) - (Date.now() - begunAt);
        if (ahead > 20) await sleep(ahead);
      }
    } catch {
      return;
    }
    if (request.method === "HEAD") return response.writeHead(404).end();
    if (request.method === "POST") return response.end('{"Parameters":[{"Value":"B_1"}]}');
    const sha256 = hash("sha256", Buffer.concat(chunks), "base64");
    uploads.push({ sha256, declared: request.headers["x-amz-checksum-sha256"] });
    const status = statuses.shift() ?? 200;
    if (status) response.writeHead(status).end();
  });
  vi.stubEnv("AWS_ENDPOINT_URL", address);
  return uploads;
}

function archiveOf(megabytes: number) {
  const Body = Buffer.alloc(megabytes * 1e6, "an archive");
  const sha256 = hash("sha256", Body, "base64");
  const object = { Bucket: "B_1", Key: "archive", Body, ChecksumSHA256: sha256 };
  return { object, stored: { sha256, declared: sha256 } };
}

const withIdleTimeout = (socketTimeout: number) => ({
  region: "eu-central-1",
  requestHandler: { socketTimeout },
});

it("an upload outlasts the idle timeout while bytes flow", async () => {
  const uploads = await bucketBehind(100);
  const { object, stored } = archiveOf(70);
  await upload(withIdleTimeout(2_000), object);
  expect(uploads).toEqual([stored]);
});

it("an upload is repeated after a failure of S3, but not after a denial", async () => {
  const uploads = await bucketBehind(1_000, [503, 200, 403]);
  const { object, stored } = archiveOf(1);
  const warn = vi.spyOn(console, "warn");
  await upload(withIdleTimeout(30_000), object);
  await expect(upload(withIdleTimeout(30_000), object)).rejects.toThrow();
  expect(uploads).toEqual([stored, stored, stored]);
  expect(warn).not.toHaveBeenCalled();
});

it("an upload to a server that has gone silent ends with advice", async () => {
  await bucketBehind(1_000, [0, 0, 0]);
  const error = await upload(withIdleTimeout(100), archiveOf(1).object).catch((each) => each);
  expect(explain(error)).toContain("no answer: check the network");
});

outsideGate(() =>
  it("drover software copies 100 MB at 9 Mbit/s, which takes a minute and a half", async () => {
    const uploads = await bucketBehind(9);
    const { object, stored } = archiveOf(100);
    vi.spyOn(globalThis, "fetch").mockImplementation(async () => new Response(object.Body));
    // Only the archives of the CNI plugins need no signature.
    const file = "cni-plugins-linux-arm64-v1.10.0.tgz";
    const archives = [{ file, sha256: hash("sha256", object.Body) }];
    await copySoftware(join(REPOSITORY, "examples/small.yaml"), archives);
    expect(uploads).toEqual([stored]);
  }),
);

/** Sends 25 bytes in 2.5 s. `/silent` stops after the first. */
const trickle = () =>
  serve(async ({ url }, response) => {
    response.writeHead(200, { "content-length": 25 }).write("x");
    if (url === "/silent") return;
    for (let sent = 1; sent < 25; sent++) await sleep(100).then(() => response.write("x"));
    response.end();
  });

it("a download lasts while bytes flow, and ends when they stop", async () => {
  const address = await trickle();
  const onProgress = vi.fn();
  const [slow, silent] = await Promise.all([
    fetchBody(address, { idleSeconds: 1.5, onProgress }),
    fetchBody(`${address}/silent`, { idleSeconds: 1.5 }).catch(explain),
  ]);
  expect([slow.body.length, onProgress.mock.lastCall]).toEqual([25, [25, 25]]);
  expect(silent).toContain("no answer: check the network");
});

it("so does an answer of the cluster's servers to the command, but not to a function", async () => {
  const address = await trickle();
  const read = (path: string, isIdleTimeout: boolean) =>
    createNodeTransport({ address, requestTimeoutSeconds: 1.5, maxSockets: 1, isIdleTimeout })
      .send({ method: "GET", path })
      .then(({ body }) => body.length, explain);
  const timeout = expect.stringContaining("no complete response within 1.5 s");
  const results = await Promise.all([read("/", true), read("/silent", true), read("/", false)]);
  expect(results).toEqual([25, timeout, timeout]);
});

it("a followed log stays open while one frame takes a minute", async () => {
  vi.useFakeTimers({ toFake: ["Date"] });
  onTestFinished(() => void vi.useRealTimers());
  const frame = JSON.stringify({ Data: btoa("a line that arrives byte by byte\n") });
  const http = {
    async send({ onText, signal }) {
      for (const byte of onText ? frame : "") {
        await sleep(50);
        if (signal.aborted) return;
        vi.setSystemTime(Date.now() + 1_000);
        onText(byte);
      }
    },
  };
  const lines = [];
  let polls = 0;
  const find = async () => {
    if (lines.length > 0 || ++polls > 30) throw new PortError("nomad", "denied", "the end");
    return [{ allocation: "a", task: "t", stream: "stdout", isRunning: true }];
  };
  const printLine = (_log, line: string) => lines.push(line);
  await expect(followLogs(http, { find, done: [], printLine })).rejects.toThrow("the end");
  expect(lines[0]).toBe("a line that arrives byte by byte");
});

it.each([
  [true, ["Uploading: 1 of 3 MB", "Uploading: 3 of 3 MB"]],
  [false, []],
])("the progress is shown only in a terminal: %s", (isTTY, lines) => {
  const before = process.stdout.isTTY;
  const write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  process.stdout.isTTY = isTTY;
  const show = progressOf("Uploading");
  for (const bytes of [1, 2, 3 * 2 ** 20]) show(bytes, 3 * 2 ** 20);
  const written = write.mock.calls.map(([text]) => text);
  process.stdout.isTTY = before;
  write.mockRestore();
  expect(written).toEqual(lines.map((line) => `\r\u001b[K${line}`));
});
