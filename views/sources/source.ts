import { oneLine } from "../../core/contracts/util/text.ts";
import { explain } from "../errors.ts";
import { isCurrent } from "../freshness.ts";
import type { SourceState } from "../types.ts";
import { type Answer, ask, askWithin } from "./answer.ts";

/** Without a timeout, the AWS SDK would wait forever on a connection that a sleeping laptop has lost. */
const TIMEOUT_SECONDS = 30;

/** An answer is stale once the next answer is overdue by this much. */
const LATE_SECONDS = 10;

/** A data source that is polled while a browser is watching. It keeps its last answer when a read fails. */
export class Source<Value> {
  /** The last answer, however old. */
  value: Value | undefined;
  readonly #title: string;
  readonly #everySeconds: number;
  readonly #read: () => Promise<Answer<Value>>;
  #answer: Answer<Value> | undefined;
  #answeredAt: Date | undefined;
  #dueAt = 0;
  #reading: Promise<void> | undefined;

  constructor(title: string, everySeconds: number, read: () => Promise<Answer<Value>>) {
    this.#title = title;
    this.#everySeconds = everySeconds;
    this.#read = read;
  }

  /** Starts a read if one is due. @returns the read in progress, which never rejects. */
  refresh(): Promise<void> | undefined {
    if (Date.now() >= this.#dueAt) this.#reading ??= this.#ask();
    return this.#reading;
  }

  /** Makes the next read due now. */
  expire(): void {
    if (this.#answer?.kind === "said") this.#dueAt = 0;
  }

  /** The last answer, unless it is stale. */
  get fresh(): Value | undefined {
    const failure = this.#answer?.kind === "said" ? undefined : this.#answer?.kind;
    const reading = { at: this.#answeredAt, failure };
    return isCurrent(reading, this.#everySeconds + LATE_SECONDS, new Date())
      ? this.value
      : undefined;
  }

  get state(): SourceState {
    const [title, answer, asOf] = [this.#title, this.#answer, this.#answeredAt?.getTime()];
    if (answer?.kind === "not-asked") return { title, state: "not-asked", why: answer.because };
    if (answer?.kind === "failed")
      return { title, state: "failed", why: describe(answer.error), asOf };
    return this.fresh === undefined ? { title, state: "reading", asOf } : { title, state: "live" };
  }

  async #ask(): Promise<void> {
    const answer = await askWithin(TIMEOUT_SECONDS, this.#read());
    if (answer.kind === "said") [this.value, this.#answeredAt] = [answer.value, new Date()];
    this.#answer = answer;
    this.#dueAt =
      Date.now() + (answer.kind === "failed" ? LATE_SECONDS : this.#everySeconds) * 1_000;
    this.#reading = undefined;
  }
}

/** A source from a reader that throws. */
export function polled<Value>(title: string, everySeconds: number, read: () => Promise<Value>) {
  return new Source(title, everySeconds, () => ask(read));
}

/**
 * An error as a sentence. For an AWS error it explains the cause, since here the credentials are the
 * user's, not a function's role.
 */
export function describe(error: Error): string {
  const { cause } = error;
  const isOfAws =
    cause instanceof Error && ("$metadata" in cause || cause.name === "CredentialsProviderError");
  return oneLine(explain(isOfAws ? cause : error), 500);
}
