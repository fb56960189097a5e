import type { ConsulService } from "../../core/cluster/ports/cluster.ts";
import { Listeners } from "../listeners.ts";

/** A change of an entry in the catalog. */
interface CatalogChange {
  readonly at: Date;
  readonly name: string;
  /** Undefined when the entry is gone. */
  readonly entry: ModelEntry | undefined;
}

/** What Consul's servers have in their catalog, with an index that each write raises. */
export class ModelCatalog {
  readonly entries = new Map<string, ModelEntry>();
  readonly #now: () => Date;
  readonly #changes = new Listeners<[CatalogChange]>();
  /** Calls a listener after each change, until the returned function is called. */
  readonly onChange = this.#changes.add;
  index = 1;

  constructor(now: () => Date) {
    this.#now = now;
  }

  /** The node of that name, when it has another id and is not seen to have failed: none may take it. */
  ownerOf(name: string, id: string): ModelEntry | undefined {
    const entry = this.entries.get(name);
    if (!id || !entry?.id || entry.id === id) return undefined;
    return entry.checks.get("serfHealth")?.status === "critical" ? undefined : entry;
  }

  /** A write without metadata leaves the node without any, as in Consul. */
  register(write: EntryWrite): ModelEntry {
    const index = ++this.index;
    const before = this.entries.get(write.name);
    const entry = before ?? {
      name: write.name,
      id: "",
      address: "",
      taggedAddresses: null,
      meta: null,
      services: new Map(),
      checks: new Map(),
      modifyIndex: index,
    };
    if (!before || !write.skipNodeUpdate) {
      entry.id = write.id ?? "";
      entry.address = write.address;
      entry.taggedAddresses = write.taggedAddresses ?? null;
      entry.meta = write.meta ?? null;
    }
    for (const service of write.services ?? []) entry.services.set(service.id, service);
    for (const check of write.checks ?? []) entry.checks.set(check.id, check);
    entry.modifyIndex = index;
    this.entries.set(write.name, entry);
    this.#tell(write.name);
    return entry;
  }

  setCheck(entry: ModelEntry, check: ModelCheck): void {
    entry.checks.set(check.id, check);
    entry.modifyIndex = ++this.index;
    this.#tell(entry.name);
  }

  /** Whatever is not there is done. */
  deregister(name: string, what: { readonly serviceId?: string; readonly checkId?: string } = {}) {
    const entry = this.entries.get(name);
    if (!entry) return;
    this.index++;
    if (what.serviceId) {
      entry.services.delete(what.serviceId);
      for (const check of [...entry.checks.values()]) {
        if (check.serviceId === what.serviceId) entry.checks.delete(check.id);
      }
    } else if (what.checkId) entry.checks.delete(what.checkId);
    else this.entries.delete(name);
    this.#tell(name);
  }

  #tell(name: string): void {
    this.#changes.tell({ at: this.#now(), name, entry: this.entries.get(name) });
  }
}

/** A node in the catalog. */
export interface ModelEntry {
  readonly name: string;
  /** Empty for one that was registered without. */
  id: string;
  address: string;
  taggedAddresses: Readonly<Record<string, string>> | null;
  meta: Readonly<Record<string, string>> | null;
  readonly services: Map<string, ModelService>;
  readonly checks: Map<string, ModelCheck>;
  modifyIndex: number;
}

export type ModelService = ConsulService;

export type CheckStatus = "passing" | "warning" | "critical";

export interface ModelCheck {
  readonly id: string;
  readonly name: string;
  readonly status: CheckStatus;
  readonly output: string;
  /** Empty for a check of the node itself. */
  readonly serviceId: string;
  readonly definition: Readonly<Record<string, unknown>>;
}

/** What a write says of a node: what is left out stays, but for the fields of the node itself. */
interface EntryWrite {
  readonly name: string;
  readonly id?: string | undefined;
  readonly address: string;
  readonly taggedAddresses?: Readonly<Record<string, string>> | null | undefined;
  readonly meta?: Readonly<Record<string, string>> | null | undefined;
  /** Leaves an entry's own fields as they are. */
  readonly skipNodeUpdate?: boolean | undefined;
  readonly services?: readonly ModelService[];
  readonly checks?: readonly ModelCheck[];
}
