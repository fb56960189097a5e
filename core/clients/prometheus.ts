import * as z from "zod";
import { oneLine } from "../contracts/util/text.ts";
import { PortError } from "../engine/ports/index.ts";
import { type Transport, TransportError } from "./http/transport.ts";
import { tryParseJson } from "./stored-token.ts";

/** The times at which a query is evaluated. */
export interface Steps {
  /** The time of the last step, on a whole second. */
  readonly end: Date;
  readonly stepSeconds: number;
  readonly count: number;
}

/** A series with a value for each step: null where it has no sample, or no finite number. */
export interface Series {
  readonly labels: Readonly<Record<string, string>>;
  readonly values: readonly (number | null)[];
}

/** Evaluates PromQL. @throws {PortError} */
export type RangeQuery = (query: string, steps: Steps) => Promise<Series[]>;

/** Returns the headers for a form POST. */
export type Signer = (path: string, body: string) => Promise<Readonly<Record<string, string>>>;

const PATH = "/api/v1/query_range";

const Matrix = z.object({
  data: z.object({
    result: z.array(
      z.object({
        metric: z.record(z.string(), z.string()),
        values: z.array(z.tuple([z.number(), z.string()])).default([]),
      }),
    ),
  }),
});

const unsigned: Signer = async () => ({ "Content-Type": "application/x-www-form-urlencoded" });

/** @param sign for a workspace in Amazon Managed Service for Prometheus. */
export function createRangeQuery(transport: Transport, sign = unsigned): RangeQuery {
  return async (query, { end, stepSeconds, count }) => {
    const start = end.getTime() / 1_000 - (count - 1) * stepSeconds;
    const form = {
      query,
      start: `${start}`,
      end: `${end.getTime() / 1_000}`,
      step: `${stepSeconds}`,
    };
    const body = new URLSearchParams(form).toString();
    const request = { method: "POST", path: PATH, headers: await sign(PATH, body), body } as const;
    const response = await transport.send(request).catch((cause: Error) => {
      const text =
        cause instanceof TransportError
          ? `no answer from Prometheus at ${cause.message}`
          : cause.message;
      throw new PortError("prometheus", "unavailable", text, { cause });
    });
    const json = tryParseJson(response.body);
    const { data } = Matrix.safeParse(json);
    if (response.status !== 200 || !data) {
      const { error, message = error ?? response.body } = Object(json);
      const why = /^\s*</.test(message) ? "a web page" : oneLine(`${message}`, 300);
      const text = `Prometheus at ${transport.address} answered ${response.status} (${why})`;
      throw new PortError("prometheus", response.status === 403 ? "denied" : "invalid", text);
    }
    return data.data.result.map(({ metric, values }) => {
      // A query frontend, such as Thanos's, moves the range back to a multiple of the step.
      const byStep = new Map(
        values.map(([time, text]) => [Math.ceil((time - start) / stepSeconds), Number(text)]),
      );
      const valueAt = (step: number, value = byStep.get(step) ?? Number.NaN): number | null =>
        Number.isFinite(value) ? value : null;
      return { labels: metric, values: Array.from({ length: count }, (_, step) => valueAt(step)) };
    });
  };
}

/** Quotes a text as a PromQL string. PromQL accepts all JSON escapes. */
export function literal(text: string): string {
  return JSON.stringify(text.toWellFormed());
}
