import { setTimeout as sleep } from "node:timers/promises";
import { explain, UserError } from "../errors.ts";

/**
 * The result of querying a data source: `said` has its data, `not-asked` means that the query was skipped, for example
 * because the source is not configured, and `failed` has the error.
 */
export type Answer<Value> =
  | { readonly kind: "said"; readonly value: Value }
  | { readonly kind: "not-asked"; readonly because: string }
  | { readonly kind: "failed"; readonly error: Error };

/** The data in an answer; undefined if the query failed or was skipped. */
export function answered<Value>(answer: Answer<Value>): Value | undefined {
  return answer.kind === "said" ? answer.value : undefined;
}

/** Queries a source. A failure is returned instead of thrown, so that the other sources can still be shown. */
export async function ask<Value>(read: () => Promise<Value>): Promise<Answer<Value>> {
  try {
    return { kind: "said", value: await read() };
  } catch (error) {
    if (!(error instanceof Error)) throw error;
    return { kind: "failed", error };
  }
}

/** Fails an answer that has not come in time. The query itself goes on. */
export function askWithin<Value>(
  seconds: number,
  answer: Promise<Answer<Value>>,
): Promise<Answer<Value>> {
  const error = new UserError(`no answer within ${seconds} s`);
  const timeout = sleep(seconds * 1_000, { kind: "failed", error } as const, { ref: false });
  return Promise.race([answer, timeout]);
}

export function notAsked(variable: string): Answer<never> {
  return { kind: "not-asked", because: `${variable} is not set` };
}

/** Why a source has given no answer, as a sentence. */
export function describeMissingAnswer(
  title: string,
  answer: Exclude<Answer<unknown>, { kind: "said" }>,
): string {
  return answer.kind === "failed"
    ? `${title} can't be read: ${explain(answer.error)}.`
    : `${title} was not asked, because ${answer.because}.`;
}
