import { oneLine } from "../../contracts/util/text.ts";
import { secondsLeft } from "../../engine/ports/deadline.ts";
import { PortError } from "../../engine/ports/index.ts";
import { type HttpResponse, type Transport, TransportError } from "./transport.ts";

/** One server has stopped responding. The next request goes to another server. */
export class FailoverError extends TransportError {}

/** Servers that are called directly, without a load balancer. */
export interface ServerList {
  /** What selects the servers, for messages: `the group nomad-servers`. */
  readonly description: string;
  /** The servers' URLs. @throws {PortError} */
  addresses(): Promise<readonly string[]>;
  /** Carries the requests to one server instead of HTTP connections. */
  readonly transportTo?: (address: string) => Transport;
}

/** A selection expires after this time, so that an address that has left the list gets no more tokens. */
const SELECTION_MILLISECONDS = 60_000;
const PROBE_MILLISECONDS = 2_000;

/** Nomad and Consul answer this without a token. With `stale`, the server answers itself instead of asking the leader. */
const PROBE = { method: "GET", path: "/v1/status/leader?stale=" } as const;

interface Selection {
  readonly server: Promise<Transport>;
  readonly selectedAt: number;
}

/**
 * A transport to whichever server of Nomad or Consul works. It selects a server by probing all of them at once, so a dead one
 * costs no time, and selects again when that server fails. It never repeats a request: only the caller knows whether that is
 * safe.
 * @param open opens the transport to one server.
 * @param now milliseconds on a monotonic clock.
 */
export function createFailoverTransport(
  list: ServerList,
  open: (address: string) => Transport,
  now: () => number,
): Transport {
  const transports = new Map<string, Transport>();
  let selection: Selection | undefined;
  /** The server that failed last, until any server responds again. */
  let failed: Transport | undefined;

  async function listServers(): Promise<Transport[]> {
    const addresses = await list.addresses().catch((cause: unknown) => {
      if (!(cause instanceof PortError)) throw cause;
      // Passed on as it is, EC2's "denied" would be taken for a refusal of the token.
      throw new TransportError(`${list.description}: ${cause.message}`, { cause });
    });
    // The idle connections of a removed server close by themselves, and its requests in progress can end.
    for (const address of transports.keys())
      if (!addresses.includes(address)) transports.delete(address);
    for (const address of addresses)
      transports.getOrInsertComputed(address, list.transportTo ?? open);
    return [...transports.values()];
  }

  function currentSelection(): Selection {
    if (selection && now() - selection.selectedAt < SELECTION_MILLISECONDS) return selection;
    const server = listServers().then((all) => selectServer(all, failed, list.description));
    selection = { server, selectedAt: now() };
    return selection;
  }

  const send: Transport["send"] = async (request, timeout = Number.POSITIVE_INFINITY) => {
    const used = currentSelection();
    const discard = (): void => {
      if (selection === used) selection = undefined;
    };
    const server = await used.server.catch((error: unknown) => {
      discard();
      throw error;
    });
    const isFirstFailure = failed === undefined;
    try {
      const response = await server.send(request, withinDeadline(timeout));
      failed = hasNoLeader(response) ? server : undefined;
      if (failed) discard();
      return response;
    } catch (cause) {
      if (!(cause instanceof TransportError)) throw cause;
      failed = server;
      discard();
      // If the next server fails too, the cluster is at fault, and callers must not wait for each server in turn.
      throw isFirstFailure ? new FailoverError(cause.message, { cause }) : cause;
    }
  };

  function close(): void {
    for (const transport of transports.values()) transport.close();
  }

  return { address: list.description, send, close };
}

/**
 * The first server that names a leader, other than `failed`. Without one, any server that answers: its errors then say that
 * the cluster has no leader.
 * @throws {TransportError} if none answers.
 */
async function selectServer(
  servers: readonly Transport[],
  failed: Transport | undefined,
  description: string,
): Promise<Transport> {
  const probes = servers.map(async (server) => ({ server, leader: await readLeader(server) }));
  const preferred = probes.map(async (probe) => {
    const { server, leader } = await probe;
    if (leader === "" || server === failed) throw new TransportError("only a last resort");
    return server;
  });
  const lastResort = async (): Promise<Transport> => {
    const answers = (await Promise.allSettled(probes)).flatMap((each) =>
      each.status === "fulfilled" ? [each.value] : [],
    );
    const { server } = answers.find(({ leader }) => leader !== "") ?? (await Promise.any(probes));
    return server;
  };
  return Promise.any(preferred)
    .catch(lastResort)
    .catch((cause: AggregateError) => {
      const [first]: (Error | undefined)[] = cause.errors;
      const why = first ? `${servers.length} tried; ${first.message}` : "no running instance";
      throw new TransportError(`${description} (${why})`, { cause });
    });
}

/** The leader's address as the server knows it, or the empty string. @throws {TransportError} for any other answer. */
async function readLeader(server: Transport): Promise<string> {
  const response = await server.send(PROBE, withinDeadline(PROBE_MILLISECONDS));
  if (hasNoLeader(response)) return "";
  const { status, body } = response;
  const [, leader] = /^"([^"]*)"\s*$/.exec(body) ?? [];
  if (status === 200 && leader !== undefined) return leader;
  throw new TransportError(`${server.address}: status ${status}, ${oneLine(body, 60)}`);
}

/** A server that is cut off from the others says this, although they may have a leader. */
function hasNoLeader({ status, body }: HttpResponse): boolean {
  return status === 500 && body.includes("No cluster leader");
}

function withinDeadline(milliseconds: number): number | undefined {
  const limit = Math.max(1, Math.min(milliseconds, Math.ceil(secondsLeft() * 1_000)));
  return Number.isFinite(limit) ? limit : undefined;
}
