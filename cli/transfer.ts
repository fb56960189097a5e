import { Readable } from "node:stream";
import {
  PutObjectCommand,
  type PutObjectCommandInput,
  S3Client,
  type S3ClientConfig,
} from "@aws-sdk/client-s3";
import pRetry from "p-retry";
import { openClient } from "../views/sources/aws.ts";
import { fetchThroughProxy } from "../views/sources/proxy.ts";
import { showStatusLine } from "./output.ts";

// Large transfers of the command. Each lasts as long as it makes progress.

/** @param total undefined if the server does not say. */
export type OnProgress = (bytes: number, total: number | undefined) => void;

/** Shows a transfer's progress in a terminal's status line. */
export function progressOf(title: string): OnProgress {
  const megabytes = (bytes: number): number => Math.ceil(bytes / 2 ** 20);
  let shown = "";
  return (bytes, total) => {
    const text = `${title}: ${megabytes(bytes)}${total ? ` of ${megabytes(total)}` : ""} MB`;
    if (text !== shown) showStatusLine(text);
    shown = text;
  };
}

interface FetchOptions {
  /** How long the server may send nothing. */
  readonly idleSeconds: number;
  readonly signal?: AbortSignal | undefined;
  readonly onProgress?: OnProgress | undefined;
}

/** Reads a whole response, whatever its status. @throws an error named `TimeoutError` if the server has gone silent. */
export async function fetchBody(
  url: string,
  { idleSeconds, signal, onProgress }: FetchOptions,
): Promise<{ readonly ok: boolean; readonly status: number; readonly body: Buffer }> {
  const idle = new AbortController();
  const silence = new DOMException(`no data for ${idleSeconds} s`, "TimeoutError");
  const timer = setTimeout(() => idle.abort(silence), idleSeconds * 1_000);
  try {
    const { ok, status, headers, body } = await fetchThroughProxy(url, {
      signal: AbortSignal.any(signal ? [idle.signal, signal] : [idle.signal]),
    });
    const total = Number(headers.get("content-length")) || undefined;
    const chunks: Uint8Array[] = [];
    let bytes = 0;
    for await (const chunk of body ?? []) {
      timer.refresh();
      chunks.push(chunk);
      bytes += chunk.length;
      onProgress?.(bytes, total);
    }
    return { ok, status, body: Buffer.concat(chunks) };
  } finally {
    clearTimeout(timer);
  }
}

const CHUNK_BYTES = 65_536;
/** Otherwise the SDK warns after each failed attempt that it can't be repeated. */
const SILENT = { debug() {}, info() {}, warn() {}, error() {} };

/**
 * Uploads an object in small writes. Over TLS, Node sees no progress during one large write, and the
 * client's idle timeout would end it. The SDK repeats no request with a stream, so this does.
 * @param object has to have a checksum, or the SDK would add a transfer encoding of its own.
 */
export async function upload(
  options: S3ClientConfig,
  object: PutObjectCommandInput & { readonly Body: Buffer },
  onProgress?: OnProgress,
): Promise<void> {
  const s3 = openClient(S3Client, { ...options, logger: SILENT });
  const { Body: content } = object;
  function* chunks(): Generator<Uint8Array> {
    for (let at = 0; at < content.length; at += CHUNK_BYTES) {
      yield content.subarray(at, at + CHUNK_BYTES);
      onProgress?.(Math.min(at + CHUNK_BYTES, content.length), content.length);
    }
  }
  const put = (): Promise<unknown> => {
    const Body = Readable.from(chunks(), { objectMode: false });
    return s3.send(new PutObjectCommand({ ...object, Body, ContentLength: content.length }));
  };
  await pRetry(put, {
    retries: (await s3.config.maxAttempts()) - 1,
    minTimeout: 500,
    shouldRetry: ({ error }) => isTransient(error),
  });
}

/** S3 answers `RequestTimeout`, with the status 400, if it has got no data for 20 s. */
function isTransient(error: Error): boolean {
  const { httpStatusCode: status, clockSkewCorrected } = Object(error).$metadata ?? {};
  return !status || status >= 500 || clockSkewCorrected === true || error.name === "RequestTimeout";
}
