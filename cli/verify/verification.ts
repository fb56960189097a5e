import { randomBytes } from "node:crypto";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { ServerKind } from "../../core/clients/http/variables.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { addSeconds, secondsOf } from "../../core/contracts/util/time.ts";
import { explain, isPortError, UserError } from "../../views/errors.ts";
import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";
import { REAL } from "../servers.ts";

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
  /** Whether the cluster is that of `drover local`, which runs no tasks and simulates the requests. */
  readonly isSimulated?: boolean;
}

/** A check, which yields one line of the output. If it throws, it is reported as "could not check". */
export type Check = (run: Verification) => Promise<Result>;

/** The result of one poll of a check. `isFinal` means that waiting longer would not change it. */
export type Attempt = Result & { readonly isFinal?: boolean };

interface Created {
  /** The command with which an operator removes the resource. */
  readonly byHand: string;
  remove(): Promise<unknown>;
}

/** One run of `drover verify` or of a drill: its connections, what it has created, and its waits. */
export class Verification {
  /** The name of the service and its job. It is also the name prefix of everything else that the run creates. */
  readonly id: string;
  readonly config: Config;
  readonly options: Options;
  readonly pool: string;
  readonly signal: AbortSignal;
  /** Whether each finished check has passed, by the check's name. */
  readonly passed = new Map<string, boolean>();
  /** `nomad` is in the run's namespace, `platform` in that of the platform's jobs, and `anyNamespace` in that of each call. */
  readonly servers: Partial<Record<ServerKind | "platform" | "anyNamespace", ApiHttp>> = {};
  /** The server to which the Session Manager tunnels lead, if the run has opened any. */
  tunnelServer: string | undefined;
  readonly connections: { close(): void }[] = [];
  readonly #created = new Map<string, Created>();
  #removed = 0;

  constructor(
    config: Config,
    options: Options,
    pool: string,
    signal: AbortSignal,
    prefix = "drover-verify",
  ) {
    this.id = `${prefix}-${randomBytes(4).toString("hex")}`;
    this.config = config;
    this.options = options;
    this.pool = pool;
    this.signal = signal;
  }

  get nomad(): ApiHttp {
    if (!this.servers.nomad) throw new UserError("there is no connection to Nomad");
    return this.servers.nomad;
  }

  /** Polls until the result is ok or final. @returns the last result after the timeout. */
  async until(
    poll: () => Promise<Attempt>,
    seconds = secondsOf(this.options.timeout),
    everySeconds = 1,
  ): Promise<Result> {
    const endAt = addSeconds(REAL.now(), seconds);
    for (;;) {
      this.signal.throwIfAborted();
      const { isFinal, ...result } = await poll().catch((error: unknown): Attempt => {
        if (!isPortError(error) || isRefusal(error)) throw error;
        return unsure(error.message);
      });
      if (result.state === "ok" || isFinal || REAL.now() >= endAt) return result;
      await REAL.pause(everySeconds);
    }
  }

  /**
   * Creates a resource that the clean-up has to remove. It is recorded first, since a request may
   * succeed even if its response is lost.
   */
  async create(what: string, make: () => Promise<unknown>, created: Created): Promise<void> {
    this.signal.throwIfAborted();
    this.#created.set(what, created);
    await make().catch((error: unknown) => {
      if (isRefusal(error)) this.#created.delete(what);
      throw error;
    });
  }

  /** Removes a resource that `create` has recorded. @returns a finding if the removal has failed. The clean-up then tries again. */
  async remove(what: string): Promise<Result | undefined> {
    const created = this.#created.get(what);
    if (!created) return undefined;
    try {
      await created.remove();
    } catch (error) {
      return wrong(`${what} could not be removed: ${explain(error as Error)}`, created.byHand);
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
    return [
      ok(this.#removed > 0 ? `removed everything that ${this.id} created` : "nothing was created"),
    ];
  }
}

function isRefusal(error: unknown): boolean {
  return isPortError(error) && (error.kind === "denied" || error.kind === "invalid");
}
