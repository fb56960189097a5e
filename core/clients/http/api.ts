import pRetry from "p-retry";
import * as z from "zod";
import { compiled } from "../../contracts/stored/codec.ts";
import { oneLine } from "../../contracts/util/text.ts";
import { OutOfTime, secondsLeft } from "../../engine/ports/deadline.ts";
import { PortError, type PortErrorKind } from "../../engine/ports/index.ts";
import { HEADER_VALUE } from "../stored-token.ts";
import { Connections } from "./connections.ts";
import { createFailoverTransport, FailoverError, type ServerList } from "./failover.ts";
import {
  createNodeTransport,
  type HttpRequest,
  type HttpResponse,
  ResponseTooLargeError,
  type TlsOptions,
  type Transport,
  TransportError,
} from "./transport.ts";

/** Options that the clients of Nomad, Consul and Vault have in common. */
export interface ApiClientOptions {
  /** For example `https://nomad.example.internal:4646`. */
  readonly address: string;
  /** The servers to call instead of the host of `address`. */
  readonly servers?: ServerList;
  /** The token, fetched for each call; undefined if the servers require none. */
  readonly token: () => Promise<string | undefined>;
  /** Called once after a 403: fetches the token again, since it may have been rotated. */
  readonly refreshToken?: () => Promise<string | undefined>;
  readonly tls?: TlsOptions;
  /** The timeout of each attempt, from getting a connection to the end of the response. @default 5 */
  readonly requestTimeoutSeconds?: number;
  /** Each part of a response restarts that timeout. @default false */
  readonly isIdleTimeout?: boolean;
  /** The maximum of concurrent connections. @default 5 */
  readonly maxSockets?: number;
  /** The advice in the error if the server does not respond. @default check the address setting */
  readonly unreachableAdvice?: string;
  /** For calls that are safe to repeat. */
  readonly retry?: Partial<RetryOptions>;
  /** Carries the requests instead of HTTP connections to `address`. */
  readonly transport?: Transport;
  /** Milliseconds on a monotonic clock. @default performance.now */
  readonly now?: () => number;
}

export interface RetryOptions {
  /** Attempts after the first. */
  readonly retries: number;
  /** The delay before the first retry. Each further delay doubles, and jitter adds up to 100%. */
  readonly firstDelayMilliseconds: number;
  /** The time limit for all attempts and delays together. */
  readonly totalMilliseconds: number;
}

/** Stays below a Lambda function's timeout, with time left for its other work. */
const RETRY: RetryOptions = { retries: 4, firstDelayMilliseconds: 200, totalMilliseconds: 6_000 };

/** Sent with every call. */
interface CommonParameters {
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
}

/** Opens an API. @returns the API, its transport, and `close` for the transport's connections. */
export function openApi(
  api: Api,
  options: ApiClientOptions,
  common: CommonParameters = {},
): { readonly http: ApiHttp; readonly transport: Transport; close(): void } {
  const { servers, tls, requestTimeoutSeconds = 5, maxSockets = 5, isIdleTimeout } = options;
  const { now = () => performance.now() } = options;
  const open = (address: string) =>
    createNodeTransport({
      address,
      ...(tls && { tls }),
      requestTimeoutSeconds,
      maxSockets,
      isIdleTimeout,
    });
  const transport =
    options.transport ??
    (servers ? createFailoverTransport(servers, open, now) : open(options.address));
  const http = new ApiHttp(api, transport, options, common);
  return { http, transport, close: () => transport.close() };
}

/** A request to a server's HTTP API. */
export interface ApiCall
  extends NamedCall,
    Pick<HttpRequest, "maxResponseBytes" | "bodyFile" | "responseFile" | "onText" | "signal"> {
  readonly method: HttpRequest["method"];
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: unknown;
  /** Whether the call is idempotent, and so may be retried. GETs are always retried. */
  readonly repeatable?: boolean;
  /** Makes one attempt with this time limit. @default the client's limits and retries */
  readonly singleTryTimeoutSeconds?: number | undefined;
  /** Secrets in the path, headers or body that no message may show. The token is never shown. */
  readonly secrets?: readonly string[];
}

/**
 * Calls the HTTP API of Nomad, Consul or Vault with a token, and retries idempotent calls. A call returns a complete response
 * or throws a `PortError`.
 */
export class ApiHttp {
  readonly #api: Api;
  readonly #connections: Connections;
  readonly #now: () => number;
  readonly #options: ApiClientOptions;
  readonly #common: CommonParameters;

  constructor(api: Api, transport: Transport, options: ApiClientOptions, common: CommonParameters) {
    this.#api = api;
    const { maxSockets = 5, requestTimeoutSeconds = 5, now = () => performance.now() } = options;
    this.#connections = Connections.of(transport, {
      system: api.system,
      maxSockets,
      requestTimeoutSeconds,
      now,
    });
    this.#now = now;
    this.#options = options;
    this.#common = common;
  }

  /**
   * @returns the response, or undefined if the server does not know the object.
   * @throws {PortError} for any other response, unless it is a 2xx or the API's `meaningOf` treats it as a success.
   */
  async send(call: ApiCall): Promise<HttpResponse | undefined> {
    if (call.singleTryTimeoutSeconds)
      return this.#sendWithToken(call, call.singleTryTimeoutSeconds * 1_000);
    const { requestTimeoutSeconds = 5, retry } = this.#options;
    const milliseconds = requestTimeoutSeconds * 1_000;
    // A call that can't be retried gets one attempt with the full request timeout.
    if (call.method !== "GET" && !call.repeatable) return this.#sendWithToken(call, milliseconds);
    const limits = { ...RETRY, ...retry };
    let end = this.#now() + limits.totalMilliseconds;
    const attempt = () => {
      const left = Math.max(1, Math.ceil(end - this.#now()));
      return this.#sendWithToken(call, Math.min(milliseconds, left));
    };
    return pRetry(attempt, {
      retries: limits.retries,
      minTimeout: limits.firstDelayMilliseconds,
      factor: 2,
      randomize: true,
      onFailedAttempt: ({ error }) => {
        // A dead server can use up nearly all the time, so the next one gets its own.
        if (error.cause instanceof FailoverError) end = this.#now() + limits.totalMilliseconds;
      },
      shouldRetry: ({ error, attemptNumber }) => {
        const longestPause = limits.firstDelayMilliseconds * 2 ** attemptNumber;
        return (
          isTransient(error) && longestPause < Math.min(end - this.#now(), secondsLeft() * 1_000)
        );
      },
    });
  }

  /** Like `send`, but parses the response with a schema. Returns undefined for a 204. */
  async read<Schema extends z.ZodType>(
    call: ApiCall,
    schema: Schema,
  ): Promise<{ value: z.infer<Schema>; answer: HttpResponse } | undefined> {
    const answer = await this.send(call);
    if (!answer || answer.status === 204) return undefined;
    const result = compiled(schema).safeParse(this.#parseJson(call, answer.body));
    if (result.success) return { value: result.data, answer };
    const issue = result.error.issues[0];
    const field = issue?.path.join(".") || "the whole body";
    throw this.#unreadable(call, `${field}: ${issue?.message}`, result.error);
  }

  async #sendWithToken(call: ApiCall, timeout: number): Promise<HttpResponse | undefined> {
    const { token, refreshToken } = this.#options;
    const used = await token();
    try {
      return await this.#sendOnce(call, used, timeout);
    } catch (error) {
      if (!refreshToken || !(error instanceof PortError) || error.kind !== "denied") throw error;
      const fresh = await refreshToken();
      if (fresh === used) throw error;
      return this.#sendOnce(call, fresh, timeout);
    }
  }

  async #sendOnce(
    call: ApiCall,
    token: string | undefined,
    timeout: number,
  ): Promise<HttpResponse | undefined> {
    const { system, title, addressSetting, fixForDenied, meaningOf } = this.#api;
    if (token && !HEADER_VALUE.test(token)) {
      const text =
        "the token is malformed: it has several lines, or a character that HTTP can't send";
      throw new PortError(system, "denied", `${nameOf(call)}: ${text}`);
    }
    const secrets = [token ?? "", ...(call.secrets ?? [])].filter((secret) => secret !== "");
    const request = this.#request(call, token);
    const sent = this.#connections.send(request, timeout, nameOf(call));
    const answer = await sent.catch((cause: unknown) => {
      if (cause instanceof ResponseTooLargeError) {
        throw new PortError(system, "invalid", `${nameOf(call)}: ${cause.message}`, { cause });
      }
      if (!(cause instanceof TransportError)) throw cause;
      const { unreachableAdvice = `Check ${addressSetting} and the network path to that address` } =
        this.#options;
      const text = `no answer from ${quote(cause.message, secrets)}. ${unreachableAdvice}`;
      throw new PortError(system, "unavailable", `${nameOf(call)}: ${text}`, { cause });
    });
    if (answer.status >= 200 && answer.status < 300) return answer;
    const meaning = meaningOf(answer.status, answer.body, call);
    if (meaning === "answer") return answer;
    if (meaning === "absent") return undefined;
    const excerpt = quote(answer.body, secrets);
    const fix = meaning === "denied" ? `. ${fixForDenied(call, Boolean(token), answer.body)}` : "";
    const text = `${title} answered ${answer.status}${excerpt && ` (${excerpt})`}${fix}`;
    throw new PortError(system, meaning, `${nameOf(call)}: ${text}`);
  }

  #request(call: ApiCall, token: string | undefined): HttpRequest {
    const query = new URLSearchParams({ ...call.query, ...this.#common.query }).toString();
    return {
      method: call.method,
      path: query ? `${call.path}?${query}` : call.path,
      ...(call.maxResponseBytes !== undefined && { maxResponseBytes: call.maxResponseBytes }),
      ...(call.bodyFile && { bodyFile: call.bodyFile }),
      ...(call.responseFile && { responseFile: call.responseFile }),
      ...(call.onText && { onText: call.onText }),
      ...(call.signal && { signal: call.signal }),
      headers: {
        ...(token && { [this.#api.tokenHeader]: token }),
        ...this.#common.headers,
        ...call.headers,
        ...(call.body !== undefined && { "Content-Type": "application/json" }),
      },
      ...(call.body !== undefined && { body: JSON.stringify(call.body) }),
    };
  }

  #parseJson(call: NamedCall, body: string): unknown {
    try {
      return JSON.parse(body);
    } catch (error) {
      // The error is not attached as the cause, since JSON.parse's message quotes the text, which may be a secret.
      if (!(error instanceof SyntaxError)) throw error;
      throw this.#unreadable(call, "it is not JSON");
    }
  }

  #unreadable(call: NamedCall, problem: string, cause?: unknown): PortError {
    const { system, title } = this.#api;
    const text = `${nameOf(call)}: can't read ${title}'s answer: ${problem}`;
    return new PortError(system, "invalid", text, cause === undefined ? {} : { cause });
  }
}

/** Whether a call has failed because its response exceeds the size limit. */
export function isTooLarge(error: unknown): boolean {
  return error instanceof PortError && error.cause instanceof ResponseTooLargeError;
}

function isTransient(error: Error): boolean {
  if (!(error instanceof PortError) || error instanceof OutOfTime) return false;
  return error.kind === "unavailable" || error.kind === "throttled";
}

/** The parts of a call that error messages show. */
export interface NamedCall {
  readonly method: string;
  /** The path without its query, which can be thousands of characters of filter. */
  readonly path: string;
}

function nameOf({ method, path }: NamedCall): string {
  return `${method} ${path}`;
}

/** A timestamp in the servers' format (RFC 3339). */
export const Time = z.iso.datetime({ offset: true }).transform((text) => new Date(text));

const TEXT_LIMIT = 200;

/** Shortens a server's response to one line, and redacts secrets. */
function quote(text: string, secrets: readonly string[]): string {
  const redacted = secrets.reduce((text, secret) => text.replaceAll(secret, "[token]"), text);
  return oneLine(redacted, TEXT_LIMIT);
}

/** How one system's HTTP API differs from another's. */
export interface Api {
  /** The `system` of the API's errors, for example `nomad`. */
  readonly system: string;
  /** The product's name in messages, for example `Nomad`. */
  readonly title: string;
  /** The header that carries the token. */
  readonly tokenHeader: string;
  /** The configuration field that holds the server's address, for messages. */
  readonly addressSetting: string;
  /** Classifies a non-2xx response. */
  readonly meaningOf: (status: number, body: string, call: NamedCall) => Meaning;
  /** What an operator has to do after a 403. */
  readonly fixForDenied: (call: NamedCall, hasToken: boolean, body: string) => string;
}

/** `absent`: the server does not know the object. `answer`: the response is treated like a 2xx. */
export type Meaning = PortErrorKind | "absent" | "answer";

/** A rule that classifies non-2xx responses. An omitted field matches every response. */
export interface MeaningRow {
  readonly status?: number | readonly number[];
  /** This status and all above it. */
  readonly statusFrom?: number;
  readonly path?: string | RegExp;
  readonly text?: RegExp;
  readonly means: Meaning;
}

/** The meaning in the first matching row; `invalid` if no row matches. */
export function findMeaning(
  table: readonly MeaningRow[],
  status: number,
  body: string,
  call: NamedCall,
): Meaning {
  const text = body.trim();
  const row = table.find(
    (row) =>
      (row.status === undefined || [row.status].flat().includes(status)) &&
      status >= (row.statusFrom ?? 0) &&
      (row.path instanceof RegExp
        ? row.path.test(call.path)
        : (row.path ?? call.path) === call.path) &&
      (row.text?.test(text) ?? true),
  );
  return row?.means ?? "invalid";
}
