import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { secondsOf } from "../../core/contracts/util/time.ts";
import { explain, isPortError, UserError } from "../../views/errors.ts";
import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";

/** The options of `drover verify`. */
export interface Options {
  readonly config: string;
  readonly nodePool?: string;
  readonly namespace: string;
  readonly image: string;
  readonly ingress?: string;
  readonly grafana?: string;
  readonly timeout: string;
  readonly disrupt?: boolean;
  readonly yes?: boolean;
  readonly table?: string;
  readonly bus?: string;
  readonly json?: boolean;
}

/** One line of the output. A check that throws could not be made. */
export type Check = (run: Verification) => Promise<Result>;

/** What a waiting check has seen. `isFinal`: waiting longer would not change it. */
export type Attempt = Result & { readonly isFinal?: boolean };

interface Created {
  /** The command with which an operator removes it. */
  readonly byHand: string;
  remove(): Promise<unknown>;
}

/** One run of `drover verify`: its connections, what it has created, and its waits. */
export class Verification {
  /** The name of the service and its job. All else that the run creates begins with it. */
  readonly id: string = `drover-verify-${randomBytes(4).toString("hex")}`;
  readonly config: Config;
  readonly options: Options;
  readonly pool: string;
  readonly signal: AbortSignal;
  /** By the name of each check that has ended. */
  readonly passed = new Map<string, boolean>();
  /** `platform` is Nomad, in the namespace of the platform's jobs. */
  readonly servers: { nomad?: ApiHttp; platform?: ApiHttp; vault?: ApiHttp } = {};
  readonly connections: { close(): void }[] = [];
  readonly #created = new Map<string, Created>();
  #removed = 0;

  constructor(config: Config, options: Options, pool: string, signal: AbortSignal) {
    this.config = config;
    this.options = options;
    this.pool = pool;
    this.signal = signal;
  }

  get nomad(): ApiHttp {
    if (!this.servers.nomad) throw new UserError("there is no connection to Nomad");
    return this.servers.nomad;
  }

  /** Looks every second until the result is ok or final. @returns the last result when the time is over. */
  async until(
    look: () => Promise<Attempt>,
    seconds = secondsOf(this.options.timeout),
  ): Promise<Result> {
    const endAt = performance.now() + seconds * 1_000;
    for (;;) {
      this.signal.throwIfAborted();
      const { isFinal, ...result } = await look().catch((error: unknown): Attempt => {
        if (!isPortError(error) || isRefusal(error)) throw error;
        return unsure(error.message);
      });
      if (result.state === "ok" || isFinal || performance.now() >= endAt) return result;
      await sleep(1_000);
    }
  }

  /** Creates something that has to be removed again. It is noted first: a request without an answer may have worked. */
  async create(what: string, make: () => Promise<unknown>, created: Created): Promise<void> {
    this.signal.throwIfAborted();
    this.#created.set(what, created);
    await make().catch((error: unknown) => {
      if (isRefusal(error)) this.#created.delete(what);
      throw error;
    });
  }

  /** @returns why it is still there. Then the clean-up tries again. */
  async remove(what: string): Promise<Result | undefined> {
    const created = this.#created.get(what);
    if (!created) return undefined;
    try {
      await created.remove();
    } catch (error) {
      return wrong(`${what} is left: ${explain(error as Error)}`, created.byHand);
    }
    this.#created.delete(what);
    this.#removed++;
    return undefined;
  }

  /** Removes everything, the newest first, and closes the connections. */
  async cleanUp(): Promise<Result[]> {
    const left: Result[] = [];
    for (const what of [...this.#created.keys()].reverse()) {
      const failure = await this.remove(what);
      if (failure) left.push(failure);
    }
    for (const connection of this.connections) connection.close();
    if (left.length > 0) return left;
    return [ok(this.#removed > 0 ? `removed everything of ${this.id}` : "nothing was created")];
  }
}

function isRefusal(error: unknown): boolean {
  return isPortError(error) && (error.kind === "denied" || error.kind === "invalid");
}
