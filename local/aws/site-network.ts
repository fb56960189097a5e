import type { Probe } from "../../core/cluster/ports/index.ts";
import { SITE_PORTS } from "../../core/contracts/config/platform-parts.ts";

/** What the VPC reaches of the machines outside AWS. No probe of a model ever opens a socket. */
export class SiteNetwork {
  readonly #machines = new Map<string, () => boolean>();
  readonly #firewalls = new Map<string, Firewall>();

  /** @param isLinked whether the machine is on, and its site's link works. */
  add(address: string, isLinked: () => boolean): void {
    this.#machines.set(address, isLinked);
  }

  /** Closes a machine for connections from the VPC, while its own still work. Without a firewall it is open again. */
  setFirewall(address: string, firewall?: Firewall): void {
    if (firewall) this.#firewalls.set(address, firewall);
    else this.#firewalls.delete(address);
  }

  readonly probe: Probe = async (address, port) => {
    if (this.#machines.get(address)?.() === false) return "blocked";
    const { ports, rejects } = this.#firewalls.get(address) ?? { ports: [] };
    if (ports?.includes(port) ?? true) return rejects ? "refused" : "blocked";
    return port === SITE_PORTS.tasks ? "refused" : "open";
  };
}

interface Firewall {
  /** @default all */
  readonly ports?: readonly number[];
  /** @default it drops packets */
  readonly rejects?: boolean;
}
