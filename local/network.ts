import { scheduleBatch } from "../core/clients/cache.ts";
import {
  type HttpResponse,
  type Transport,
  TransportError,
} from "../core/clients/http/transport.ts";
import type { ServerKind } from "../core/clients/http/variables.ts";
import type { Config } from "../core/contracts/config/index.ts";
import type { FunctionName } from "../core/contracts/functions.ts";
import type { Clock } from "../core/engine/ports/index.ts";
import type { Surroundings } from "../lambdas/runtime/compose.ts";
import { within } from "../lambdas/runtime/handler.ts";
import { asSdkError } from "./aws/clients.ts";
import { AwsError } from "./aws/context.ts";
import { runningFunction } from "./lambda.ts";

/** A call that has left a function. */
export interface Call {
  readonly by: FunctionName | undefined;
  readonly system: string;
  /** An operation of AWS, or a method with path and query. */
  readonly what: string;
  readonly input?: unknown;
  readonly answer?: HttpResponse;
}

const MAX_BYTES: Readonly<Record<string, number>> = {
  Put: 409_600,
  SendMessage: 262_144,
  PutEvents: 262_144,
};

/**
 * The way from the functions of a `LambdaModel` to the other models. Every call takes time, and AWS refuses what is too
 * large. A request to a server waits for one of `maxSockets` connections, within its timeout, as in Node's HTTP agent.
 * Handshakes and the transfer of large answers take no time.
 */
export class NetworkModel {
  /** The latency of one call. `aws` is for the control planes: Auto Scaling, EC2, Systems Manager and so on. */
  readonly milliseconds = { nomad: 20, consul: 20, vault: 20, dynamodb: 10, sqs: 20, aws: 100 };
  readonly requests: Record<ServerKind, number> = { nomad: 0, consul: 0, vault: 0 };
  /** Requests to any server that ran into their timeout. */
  unanswered = 0;
  /** The latency of a single request, if it differs. @param count of the requests to that server, with this one. */
  latencyOf: (server: ServerKind, count: number, path: string) => number | undefined = () =>
    undefined;
  /** Hears of each call. It may take more time, or throw. */
  onCall: (call: Call) => unknown = () => {};
  readonly #clock: Clock;
  readonly #config: Config;

  constructor(clock: Clock, config: Config) {
    this.#clock = clock;
    this.#config = config;
  }

  before(models: Required<Surroundings>): Required<Surroundings> {
    return {
      ...models,
      within,
      retry: {},
      batchScheduler: (send) =>
        (this.milliseconds.aws > 0 ? scheduleBatch : models.batchScheduler)(send),
      openTable: () => this.#client("dynamodb", models.openTable()),
      openClient: (Client) =>
        this.#client(Client.name.replace(/Client$/, "").toLowerCase(), models.openClient(Client)),
      transportTo: (server, address, maxSockets) =>
        this.#transport(
          server === "consul-agent" ? "consul" : server,
          models.transportTo(server, address),
          maxSockets,
        ),
    };
  }

  #client<Client>(system: string, client: Client): Client {
    const model = Object(client).send;
    const kind = system === "dynamodb" || system === "sqs" ? system : "aws";
    const send = async (command: { readonly input: unknown }): Promise<unknown> => {
      const what = command.constructor.name.replace(/Command$/, "");
      await this.onCall({ by: runningFunction(), system, what, input: command.input });
      await sleep(this.milliseconds[kind]);
      const maxBytes = MAX_BYTES[what];
      if (maxBytes && JSON.stringify(command.input).length > maxBytes)
        throw asSdkError(new AwsError("ValidationException", "The size has exceeded the maximum"));
      return model(command);
    };
    return Object.assign(Object(client), { send });
  }

  #transport(
    system: ServerKind,
    model: Transport,
    maxSockets = this.#config[system]?.maxSockets ?? 3,
  ): Transport {
    const { requestTimeoutSeconds = 5 } = this.#config[system] ?? {};
    /** When each connection is free again. */
    const sockets: number[] = Array(maxSockets).fill(0);
    const send: Transport["send"] = async (request, timeout = requestTimeoutSeconds * 1_000) => {
      this.requests[system]++;
      const now = this.#clock.now().getTime();
      const [freeAt = 0] = sockets.sort((a, b) => a - b);
      const queued = Math.max(0, freeAt - now);
      const latency =
        this.latencyOf(system, this.requests[system], request.path) ?? this.milliseconds[system];
      const needed = queued + latency;
      sockets[0] = Math.max(freeAt, now + Math.min(needed, timeout));
      await sleep(Math.min(needed, timeout));
      if (needed > timeout) {
        this.unanswered++;
        // A server carries out a write that has reached it, even if nobody waits for the answer.
        if (queued < timeout && request.method !== "GET") await model.send(request);
        throw new TransportError(`${system}: no complete response within ${timeout / 1_000} s`);
      }
      const answer = await model.send(request);
      const what = `${request.method} ${request.path}`;
      await this.onCall({ by: runningFunction(), system, what, answer });
      return answer;
    };
    return { ...model, send };
  }
}

/** In a function this takes virtual time, and never ends once Lambda has ended the function instance. */
function sleep(milliseconds: number): Promise<void> | undefined {
  return milliseconds > 0 ? new Promise((wake) => setTimeout(wake, milliseconds)) : undefined;
}
