import { isUrgent, OutOfTime, onDeadline, secondsLeft } from "../../engine/ports/deadline.ts";
import { FailoverError } from "./failover.ts";
import {
  type HttpRequest,
  type HttpResponse,
  type Transport,
  TransportError,
} from "./transport.ts";

interface Options {
  readonly system: string;
  readonly maxSockets: number;
  readonly requestTimeoutSeconds: number;
  /** In milliseconds. */
  readonly now: () => number;
}

/**
 * Queues requests for the connections to one server. A request's timeout starts once it has a connection, so a long queue
 * does not look like an outage. A queued request fails at the invocation's deadline, or when the server has stopped responding.
 */
export class Connections {
  static readonly #all = new WeakMap<Transport, Connections>();
  readonly #transport: Transport;
  readonly #options: Options;
  readonly #urgent = new Set<() => void>();
  readonly #others = new Set<() => void>();
  #busy = 0;
  #respondedAt = Number.NEGATIVE_INFINITY;
  /**
   * When a request last failed. Requests with less than the default timeout don't count: the server forwards those to a Nomad
   * client, so their failure may only mean that this client is down.
   */
  #failedAt = Number.NEGATIVE_INFINITY;

  /** Clients that share a transport share its queue, with the options of the first client. */
  static of(transport: Transport, options: Options): Connections {
    return Connections.#all.getOrInsertComputed(
      transport,
      () => new Connections(transport, options),
    );
  }

  private constructor(transport: Transport, options: Options) {
    this.#transport = transport;
    this.#options = options;
  }

  /** Like `Transport.send`. @param name of the call, for errors. @throws {OutOfTime} at the deadline. */
  async send(
    request: HttpRequest,
    timeoutMilliseconds: number,
    name: string,
  ): Promise<HttpResponse> {
    const { maxSockets, requestTimeoutSeconds, now } = this.#options;
    const queuedAt = now();
    if (this.#busy < maxSockets) this.#busy++;
    else await this.#waitForConnection(name);
    try {
      // Fail without sending if, while this request was queued, others have failed and none got a response for a whole timeout.
      const since = Math.max(queuedAt, this.#respondedAt);
      if (this.#failedAt >= since && now() - since >= requestTimeoutSeconds * 1_000) {
        const why = `no complete response within ${requestTimeoutSeconds} s on any connection`;
        throw new TransportError(`${this.#transport.address}: ${why}`);
      }
      return await this.#exchange(request, timeoutMilliseconds, name);
    } finally {
      const [next] = this.#urgent.size > 0 ? this.#urgent : this.#others;
      if (next) next();
      else this.#busy--;
    }
  }

  #waitForConnection(name: string): Promise<void> {
    const queue = isUrgent() ? this.#urgent : this.#others;
    return new Promise((resolve, reject) => {
      const cancel = onDeadline(() => {
        queue.delete(take);
        reject(new OutOfTime(this.#options.system, name));
      });
      const take = (): void => {
        queue.delete(take);
        cancel();
        resolve();
      };
      queue.add(take);
    });
  }

  async #exchange(request: HttpRequest, timeout: number, name: string): Promise<HttpResponse> {
    const { system, now, requestTimeoutSeconds } = this.#options;
    if (secondsLeft() < TIMER_SLACK_SECONDS) throw new OutOfTime(system, name);
    try {
      const limit = Math.min(timeout, Math.ceil(secondsLeft() * 1_000));
      const answer = await this.#transport.send(request, limit);
      this.#respondedAt = now();
      return answer;
    } catch (error) {
      const isCutOff = error instanceof TransportError && secondsLeft() < TIMER_SLACK_SECONDS;
      if (isCutOff) throw new OutOfTime(system, name);
      // After a failover, the queued requests go to another server.
      if (timeout >= requestTimeoutSeconds * 1_000 && !(error instanceof FailoverError))
        this.#failedAt = now();
      throw error;
    }
  }
}

/** A timer can fire a little early. */
const TIMER_SLACK_SECONDS = 0.01;
