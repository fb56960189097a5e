import { earlier, secondsBetween } from "../../core/contracts/util/time.ts";
import type { State } from "./state.ts";

/** A node pool's `node_identity_ttl`. */
const DEFAULT_TTL_SECONDS = 86_400;
/** The servers accept a JWT for so long after its expiry. */
const LEEWAY_SECONDS = 60;

/** The identities with which clients authenticate. Heartbeats renew one when a third of its life is left, so only that third is certain. */
export class Identities {
  /** By node pool. */
  readonly ttlSeconds = new Map<string, number>();
  readonly #state: State;
  /** Since when no heartbeat of a client has been accepted. */
  readonly #unheardSince = new Map<string, Date>();

  constructor(state: State) {
    this.#state = state;
  }

  unheard(nodeId: string, since = this.#state.now()): void {
    this.#unheardSince.set(nodeId, earlier(since, this.#unheardSince.get(nodeId) ?? since));
  }

  renew(nodeId: string): void {
    this.#unheardSince.delete(nodeId);
  }

  hasExpired(nodeId: string, nodePool = "default"): boolean {
    const since = this.#unheardSince.get(nodeId);
    const ttl = this.ttlSeconds.get(nodePool) ?? DEFAULT_TTL_SECONDS;
    return !!since && secondsBetween(since, this.#state.now()) > ttl / 3 + LEEWAY_SECONDS;
  }
}
