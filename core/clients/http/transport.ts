import { createReadStream } from "node:fs";
import { writeFile } from "node:fs/promises";
import { Agent as HttpAgent, type ProxyEnv } from "node:http";
import { Agent as HttpsAgent } from "node:https";
import { pipeline, type Readable } from "node:stream";
import { createGunzip } from "node:zlib";
import { HttpRequest as SmithyRequest } from "@smithy/core/protocols";
import { NodeHttpHandler } from "@smithy/node-http-handler";

/** A request. The path contains the encoded query. */
export interface HttpRequest {
  readonly method: "GET" | "POST" | "PUT" | "DELETE";
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Text that is sent as it is. */
  readonly body?: string;
  /** A file of any size, sent instead of `body`. */
  readonly bodyFile?: string;
  /** If the status is 200, the response body is written to this file, whatever its size. */
  readonly responseFile?: string;
  /** If the status is 200, the response body is streamed to this callback instead of being returned. */
  readonly onText?: (text: string) => void;
  /** Ends the exchange with a `TransportError`. */
  readonly signal?: AbortSignal;
  /** The limit on the uncompressed response size, which protects the function's memory. @default 32 MB */
  readonly maxResponseBytes?: number;
}

/** A complete response. Header names are in lower case. */
export interface HttpResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** Sends requests to one server. */
export interface Transport {
  readonly address: string;
  /**
   * Sends a request and reads the whole response, whatever its status.
   * @param timeoutMilliseconds covers waiting for a socket, connecting, sending and reading.
   * @throws {TransportError} if no complete response arrived in time.
   * @throws {ResponseTooLargeError} if the response exceeds the size limit.
   */
  send(request: HttpRequest, timeoutMilliseconds?: number): Promise<HttpResponse>;
  /** Closes the connections. */
  close(): void;
}

/** No complete response arrived: connection refused or reset, unknown host, TLS error, or timeout. */
export class TransportError extends Error {
  override readonly name = "TransportError";
}

/** The response exceeds the size limit. */
export class ResponseTooLargeError extends Error {
  override readonly name = "ResponseTooLargeError";
}

/** TLS settings, all in PEM. */
export interface TlsOptions {
  /** The CA of the server's certificate. @default the public CAs */
  readonly ca?: string;
  readonly certificate?: string;
  readonly privateKey?: string;
  /** The name to expect in the server's certificate instead of the address's host. */
  readonly serverName?: string;
}

interface NodeTransportOptions {
  /** For example `https://nomad.example.internal:4646`. A path in the address is prefixed to each request's path. */
  readonly address: string;
  readonly tls?: TlsOptions;
  /** @default a direct connection */
  readonly proxyEnv?: ProxyEnv | undefined;
  /** The timeout of a whole exchange, including reading the body. */
  readonly requestTimeoutSeconds: number;
  /** Each part of a response restarts the timeout. That suits the command, which has no deadline, and may have a slow line. */
  readonly isIdleTimeout?: boolean | undefined;
  /** The maximum of concurrent connections. Further requests wait for a free connection, within their timeout. */
  readonly maxSockets: number;
}

/** Idle connections are closed after this time, since servers limit their number. */
const IDLE_MILLISECONDS = 30_000;

/**
 * A transport over HTTP/1.1 with keep-alive. It uses the AWS SDK's handler, which every function's bundle
 * contains anyway.
 */
export function createNodeTransport(options: NodeTransportOptions): Transport {
  const url = new URL(options.address);
  const prefix = url.pathname.replace(/\/$/, "");
  const handler = createHandler(options);

  async function send(
    request: HttpRequest,
    timeoutMilliseconds = options.requestTimeoutSeconds * 1_000,
  ): Promise<HttpResponse> {
    // One signal for the whole exchange, since a server can also stop in the middle of a body.
    const abort = new AbortController();
    const timer = setTimeout(() => abort.abort(), timeoutMilliseconds);
    const file = request.bodyFile ? createReadStream(request.bodyFile) : undefined;
    try {
      const { response } = await handler.handle(
        new SmithyRequest({
          protocol: url.protocol,
          hostname: url.hostname,
          ...(url.port && { port: Number(url.port) }),
          method: request.method,
          path: prefix + request.path,
          headers: headersOf(request),
          body: file ?? request.body,
        }),
        {
          abortSignal: request.signal
            ? AbortSignal.any([abort.signal, request.signal])
            : abort.signal,
        },
      );
      if (request.responseFile && response.statusCode === 200) {
        await writeFile(request.responseFile, response.body as Readable);
        return { status: 200, headers: response.headers, body: "" };
      }
      if (request.onText && response.statusCode === 200) {
        for await (const text of (response.body as Readable).setEncoding("utf8"))
          request.onText(text);
        return { status: 200, headers: response.headers, body: "" };
      }
      // The pipeline forwards errors to its last stream, so `readText` throws them.
      // Nomad also marks a 204 as compressed, although it has no body.
      const content: Readable =
        response.headers["content-encoding"] === "gzip" && response.statusCode !== 204
          ? pipeline(response.body, createGunzip(), () => {})
          : response.body;
      const onChunk = options.isIdleTimeout ? () => timer.refresh() : undefined;
      const body = await readText(content, request.maxResponseBytes, onChunk);
      return { status: response.statusCode, headers: response.headers, body };
    } catch (cause) {
      if (cause instanceof ResponseTooLargeError) throw cause;
      const why = abort.signal.aborted
        ? `no complete response within ${timeoutMilliseconds / 1_000} s`
        : reason(cause);
      throw new TransportError(`${options.address}: ${why}`, { cause });
    } finally {
      clearTimeout(timer);
      file?.destroy();
    }
  }

  return { address: options.address, send, close: () => handler.destroy() };
}

async function readText(
  body: Readable,
  maxResponseBytes = 32_000_000,
  onChunk?: () => void,
): Promise<string> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of body) {
    onChunk?.();
    length += chunk.length;
    if (length > maxResponseBytes)
      throw new ResponseTooLargeError(`the answer is longer than ${maxResponseBytes / 1e6} MB`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

function createHandler(options: NodeTransportOptions): NodeHttpHandler {
  const { tls, maxSockets, proxyEnv } = options;
  const agent = { keepAlive: true, maxSockets, proxyEnv, timeout: IDLE_MILLISECONDS };
  const milliseconds = options.requestTimeoutSeconds * 1_000;
  return new NodeHttpHandler({
    httpAgent: new HttpAgent(agent),
    httpsAgent: new HttpsAgent({
      ...agent,
      ...(tls?.ca && { ca: tls.ca }),
      ...(tls?.certificate && { cert: tls.certificate }),
      ...(tls?.privateKey && { key: tls.privateKey }),
      ...(tls?.serverName && { servername: tls.serverName }),
    }),
    connectionTimeout: milliseconds,
    // Suppresses the SDK's warning about waiting requests, since `send` already limits their wait.
    socketAcquisitionWarningTimeout: milliseconds * 10,
  });
}

function headersOf(request: HttpRequest): Record<string, string> {
  const headers = { ...request.headers };
  // No gzip for files and streams: a snapshot is compressed already, and a server would hold back the lines of a log to
  // compress them.
  if (!request.responseFile && !request.onText) headers["accept-encoding"] = "gzip";
  if (request.body !== undefined) headers["content-length"] = `${Buffer.byteLength(request.body)}`;
  return headers;
}

/** Node.js gives some network errors only a code and an empty message. */
function reason(cause: unknown): string {
  if (!(cause instanceof Error)) return String(cause);
  const code = "code" in cause ? String(cause.code) : "";
  if (!cause.message) return code || cause.name;
  return code && !cause.message.includes(code) ? `${cause.message} (${code})` : cause.message;
}
