import { isDeepStrictEqual } from "node:util";
import * as z from "zod";
import type { CriticalChecks } from "../../cluster/ports/cluster.ts";
import {
  type ConsulCheck,
  type ConsulEntry,
  type ConsulNode,
  type ConsulService,
  type ExternalRegistration,
  SERF_HEALTH,
} from "../../cluster/ports/cluster.ts";
import { PortError } from "../../engine/ports/index.ts";
import type { ApiHttp, NamedCall } from "../http/api.ts";
import type { HttpResponse } from "../http/transport.ts";
import { AUTHORIZE_PATH } from "./api.ts";

/** Reads and writes the catalog's entry of a node. */
export class Catalog {
  readonly #http: ApiHttp;
  readonly #datacenter: string | undefined;

  constructor(http: ApiHttp, datacenter: string | undefined) {
    this.#http = http;
    this.#datacenter = datacenter;
  }

  async entry(name: string): Promise<CatalogEntry | undefined> {
    const call = { method: "GET", path: `/v1/catalog/node/${encodeURIComponent(name)}` } as const;
    const found = await this.#http.read(call, EntryResponse);
    const entry = entryIn(found?.value);
    if (!entry) await assertNoneHidden(this.#http, call, found?.answer, name);
    return entry;
  }

  async checks(name: string): Promise<CatalogCheck[]> {
    const call = { method: "GET", path: `/v1/health/node/${encodeURIComponent(name)}` } as const;
    const found = await this.#http.read(call, ChecksResponse);
    const checks = found?.value ?? [];
    if (checks.length === 0) await assertNoneHidden(this.#http, call, found?.answer, name);
    return checks;
  }

  /** Writes only the parts that the registration contains. */
  register(registration: { readonly Node: string } & Record<string, unknown>): Promise<void> {
    return this.#put("/v1/catalog/register", registration);
  }

  /** Removes a node, or only the named service or check. */
  deregister(what: {
    readonly Node: string;
    readonly ServiceID?: string;
    readonly CheckID?: string;
  }): Promise<void> {
    return this.#put("/v1/catalog/deregister", what);
  }

  async #put(path: string, body: object): Promise<void> {
    // These two calls take the datacenter only from the body.
    const whole = { ...body, ...(this.#datacenter && { Datacenter: this.#datacenter }) };
    await this.#http.send({ method: "PUT", path, body: whole, repeatable: true });
  }
}

const Texts = z.record(z.string(), z.string()).nullish();

const Service = z.object({
  ID: z.string(),
  Service: z.string(),
  Port: z.number().int().default(0),
  Tags: z.array(z.string()).nullish(),
});

const EntryFields = z.object({
  ID: z.string().nullish(),
  Node: z.string(),
  Address: z.string(),
  Datacenter: z.string(),
  TaggedAddresses: Texts,
  Meta: Texts,
});

/** `GET /v1/catalog/node/:name`: null for an unknown node. */
const EntryResponse = z
  .object({ Node: EntryFields.nullish(), Services: z.record(z.string(), Service).nullish() })
  .nullish();

type CatalogEntry = z.infer<typeof EntryFields> & {
  readonly Services: readonly z.infer<typeof Service>[];
};

function entryIn(answer: z.infer<typeof EntryResponse>): CatalogEntry | undefined {
  // For an unknown node, some Consul versions return a node without a name.
  if (!answer?.Node?.Node) return undefined;
  return { ...answer.Node, Services: Object.values(answer.Services ?? {}) };
}

export function nodeOf(entry: CatalogEntry): ConsulNode {
  return {
    name: entry.Node,
    id: entry.ID || null,
    address: entry.Address,
    datacenter: entry.Datacenter,
    meta: entry.Meta ?? {},
    services: entry.Services.map(({ ID, Service, Port, Tags }) => ({
      id: ID,
      name: Service,
      port: Port,
      tags: Tags ?? [],
    })),
  };
}

/** An unknown status counts as critical. */
const Status = z.string().pipe(z.enum(["passing", "warning", "critical"]).catch("critical"));

const Definition = z
  .object({
    HTTP: z.string().nullish(),
    TCP: z.string().nullish(),
    Interval: z.string().nullish(),
    Timeout: z.string().nullish(),
  })
  .nullish();

/** `GET /v1/health/node/:name` */
const ChecksResponse = z.array(
  z.object({
    CheckID: z.string(),
    Name: z.string(),
    Status,
    Output: z.string().default(""),
    ServiceID: z.string().nullish(),
    Definition,
  }),
);

type CatalogCheck = z.infer<typeof ChecksResponse>[number];

export function checkOf(check: CatalogCheck): ConsulCheck {
  return {
    id: check.CheckID,
    name: check.Name,
    status: isMaintenance(check.CheckID) ? "maintenance" : check.Status,
    serviceId: check.ServiceID || null,
    output: check.Output,
  };
}

const NODE_MAINTENANCE = "_node_maintenance";

/** Maintenance is a critical check with a reserved id. */
function isMaintenance(checkId: string): boolean {
  return checkId === NODE_MAINTENANCE || checkId.startsWith("_service_maintenance:");
}

/**
 * Adds metadata to a node's entry. The entry is read again first, because a write replaces all of its metadata and addresses.
 * If the node is gone, or its name now belongs to another node, nothing is written.
 */
export async function addMeta(
  catalog: Catalog,
  node: ConsulNode,
  meta: Readonly<Record<string, string>>,
): Promise<void> {
  const entry = await catalog.entry(node.name);
  if (!entry || (entry.ID || null) !== node.id) return;
  const before = entry.Meta ?? {};
  if (Object.entries(meta).every(([key, value]) => before[key] === value)) return;
  await catalog.register({
    Node: entry.Node,
    Address: entry.Address,
    ...(entry.ID && { ID: entry.ID }),
    ...(entry.TaggedAddresses && { TaggedAddresses: entry.TaggedAddresses }),
    NodeMeta: { ...before, ...meta },
  });
}

/** The id of the check that Drover registers for an external node. */
const CHECK_ID = "drover-probe";
/** Marks a node without an agent. */
export const EXTERNAL_NODE = "external-node";
/** The metadata by which consul-esm finds nodes. */
const EXTERNAL_META = { [EXTERNAL_NODE]: "true", "external-probe": "true" };

/**
 * Creates or updates the entry of an external node with as few writes as possible. An unchanged check is not rewritten, so
 * that it keeps the status from consul-esm.
 * @throws {PortError} `invalid` if the name belongs to a node with an agent.
 */
export async function registerExternal(
  catalog: Catalog,
  registration: ExternalRegistration,
): Promise<void> {
  const { name: Node, address: Address } = registration;
  const [entry, checks] = await Promise.all([catalog.entry(Node), catalog.checks(Node)]);
  assertNoAgent(Node, entry, checks);

  const meta = { ...registration.meta, ...EXTERNAL_META };
  const before = entry && nodeOf(entry);
  if (before?.address !== Address || !isDeepStrictEqual(before.meta, meta)) {
    await catalog.register({ Node, Address, ...(entry?.ID && { ID: entry.ID }), NodeMeta: meta });
  }

  const services = new Map((before?.services ?? []).map((service) => [service.id, service]));
  for (const service of registration.services) {
    if (!isDeepStrictEqual(services.get(service.id), service)) {
      await catalog.register({ Node, SkipNodeUpdate: true, Service: serviceBody(service) });
    }
    services.delete(service.id);
  }
  for (const ServiceID of services.keys()) await catalog.deregister({ Node, ServiceID });

  await syncCheck(catalog, registration, checks);
}

async function syncCheck(
  catalog: Catalog,
  { name: Node, check }: ExternalRegistration,
  checks: readonly CatalogCheck[],
): Promise<void> {
  const old = checks.find(({ CheckID }) => CheckID === CHECK_ID);
  if (!check) {
    if (old) await catalog.deregister({ Node, CheckID: CHECK_ID });
    return;
  }
  const definition = definitionOf(check);
  if (old && isSameDefinition(old.Definition, definition)) return;
  const Check = {
    CheckID: CHECK_ID,
    Name: "Drover's probe of the node",
    // Critical until the first check, like Consul's own checks.
    Status: old?.Status ?? "critical",
    Output: old?.Output ?? "",
    Definition: definition,
  };
  await catalog.register({ Node, SkipNodeUpdate: true, Check });
}

/** Only an agent's entry has an id or a Serf check. The Serf check can be missing for up to a minute, so the id counts too. */
function assertNoAgent(
  name: string,
  entry: CatalogEntry | undefined,
  checks: readonly CatalogCheck[],
): void {
  const isExternal = entry?.Meta?.[EXTERNAL_NODE] === "true";
  const hasSerf = checks.some(({ CheckID }) => CheckID === SERF_HEALTH);
  if (!hasSerf && (!entry?.ID || isExternal)) return;
  throw new PortError(
    "consul",
    "invalid",
    `PUT /v1/catalog/register: ${name} is the name of a node with a Consul agent, which registers itself, so it can't be registered as an external node`,
  );
}

type Probe = NonNullable<ExternalRegistration["check"]>;

function definitionOf({ probe, intervalSeconds, timeoutSeconds }: Probe) {
  return {
    ...("http" in probe ? { HTTP: probe.http } : { TCP: probe.tcp }),
    Interval: `${intervalSeconds}s`,
    Timeout: `${timeoutSeconds}s`,
  };
}

function isSameDefinition(
  old: CatalogCheck["Definition"],
  definition: ReturnType<typeof definitionOf>,
) {
  const wanted: CatalogCheck["Definition"] = definition;
  return (
    (old?.HTTP ?? "") === (wanted.HTTP ?? "") &&
    (old?.TCP ?? "") === (wanted.TCP ?? "") &&
    parseSeconds(old?.Interval) === parseSeconds(wanted.Interval) &&
    parseSeconds(old?.Timeout) === parseSeconds(wanted.Timeout)
  );
}

/** Consul returns durations in Go's format: `90s` as `1m30s`. */
function parseSeconds(duration: string | null | undefined): number {
  const parts = /^(?:(\d+)h)?(?:(\d+)m)?(?:([\d.]+)s)?$/.exec(duration ?? "");
  if (!parts) return Number.NaN;
  const [, hours = "0", minutes = "0", rest = "0"] = parts;
  return Number(hours) * 3_600 + Number(minutes) * 60 + Number(rest);
}

function serviceBody({ id, name, port, tags }: ConsulService) {
  return { ID: id, Service: name, Port: port, Tags: tags };
}

/** A catalog entry as the list of nodes shows it. */
type ListedEntry = Pick<ConsulNode, "name" | "id" | "address" | "meta">;

const Entries = z.array(
  EntryFields.pick({ ID: true, Node: true, Address: true, Meta: true }).transform(
    (entry): ListedEntry => ({
      name: entry.Node,
      id: entry.ID || null,
      address: entry.Address,
      meta: entry.Meta ?? {},
    }),
  ),
);

const SERF_CHECK = `CheckID == ${JSON.stringify(SERF_HEALTH)}`;
/** Selects node-level checks, except the Serf and maintenance checks. */
const OTHER_CHECKS = `ServiceID == "" and CheckID != ${JSON.stringify(SERF_HEALTH)} and CheckID != "${NODE_MAINTENANCE}"`;

const FailingChecks = z.array(
  z.object({ Node: z.string(), CheckID: z.string().default(""), Name: z.string().default("") }),
);

/**
 * All nodes of the catalog, or the nodes that match a query. Consul does not paginate.
 * @throws {PortError} also `denied` if Consul omitted nodes that the token may not read.
 */
export async function listCatalogNodes(
  http: ApiHttp,
  query: Readonly<Record<string, string>> = {},
): Promise<ListedEntry[]> {
  const call = { method: "GET", path: "/v1/catalog/nodes" } as const;
  const found = await http.read({ ...call, query }, Entries);
  await assertNoneHidden(http, call, found?.answer);
  return found?.value ?? [];
}

/** All nodes of the catalog. @throws as `listCatalogNodes`. */
export async function listEntries(http: ApiHttp): Promise<ConsulEntry[]> {
  return (await listCatalogNodes(http)).map(({ name, id, meta }) => ({
    name,
    meta,
    hasAgent: id !== null && meta[EXTERNAL_NODE] !== "true",
  }));
}

/** The names of the nodes whose agent has failed according to Serf. @throws as `listCritical`. */
export async function listFailedAgents(http: ApiHttp): Promise<Set<string>> {
  return new Set((await listCritical(http, SERF_CHECK)).keys());
}

/**
 * The critical checks, by the name of their node.
 * @param filter selects the checks. @default node-level checks, except the Serf and maintenance checks
 * @throws {PortError} also `denied` if Consul omitted checks that the token may not read.
 */
export async function listCritical(http: ApiHttp, filter = OTHER_CHECKS): Promise<CriticalChecks> {
  const call = { method: "GET", path: "/v1/health/state/critical" } as const;
  const found = await http.read({ ...call, query: { filter } }, FailingChecks);
  await assertNoneHidden(http, call, found?.answer);
  const checks = (found?.value ?? []).map(({ Node, CheckID, Name }) => ({
    node: Node,
    id: CheckID,
    name: Name,
  }));
  return Map.groupBy(checks, ({ node }) => node);
}

/** The leader's RPC address; undefined without a leader. */
export async function leader(http: ApiHttp): Promise<string | undefined> {
  const found = await http.read({ method: "GET", path: "/v1/status/leader" }, z.string());
  return found?.value || undefined;
}

const AuthorizeResponse = z.array(z.object({ Allow: z.boolean() }));

/**
 * Asserts that ACLs did not filter a response. Consul omits what the token may not read, and still returns 200. From 1.11 a
 * header reports the filtering; older versions need a separate authorization request.
 * @param name of the requested node. @default all nodes
 * @throws {PortError} `denied` if the token may not read the node. Before Consul 1.11, a rule that denies a single node of a
 * list goes unnoticed.
 */
export async function assertNoneHidden(
  http: ApiHttp,
  { method, path }: NamedCall,
  answer: HttpResponse | undefined,
  name = "",
): Promise<void> {
  if (!isFiltered(answer) && (await mayReadNode(http, name))) return;
  const text = 'the token needs node_prefix "" and service_prefix "" { policy = "read" }';
  const message = `${method} ${path}: Consul leaves nodes out that the token may not read: ${text}`;
  throw new PortError("consul", "denied", message);
}

export function isFiltered(answer: HttpResponse | undefined): boolean {
  return answer?.headers["x-consul-results-filtered-by-acls"] === "true";
}

async function mayReadNode(http: ApiHttp, name: string): Promise<boolean> {
  const question = [{ Resource: "node", Access: "read", Segment: name }];
  const call = { method: "POST", path: AUTHORIZE_PATH, body: question, repeatable: true } as const;
  const found = await http.read(call, AuthorizeResponse);
  // Without a result, either ACLs are disabled, or Consul is so new that the header is sufficient.
  return found?.value.every(({ Allow }) => Allow) ?? true;
}
