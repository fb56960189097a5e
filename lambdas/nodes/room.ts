import type { Constraint, Host, TaskGroup, Tenant } from "../engine/ports/workloads.ts";

/** An allocation that needs a place. */
export interface Demand {
  /** As Nomad names it: `job.group[index]`. */
  readonly name: string;
  readonly group: TaskGroup;
  /** Its room is promised already: it is placed before all others, and left out of the answer. */
  readonly isReserved?: boolean;
}

export interface Room {
  /** What fits nowhere, with the reasons of the hosts. */
  readonly unplaced: readonly (Demand & { readonly why: string })[];
  /** What was placed although only Nomad can judge `what`. */
  readonly unsure: readonly (Demand & { readonly what: string })[];
}

const DIMENSIONS = ["memory", "cpu", "disk"] as const;

/**
 * Predicts whether Nomad can place allocations on these hosts. Those with the fewest choices go first, then the
 * largest, each to the fullest host that takes it. Nomad's order may differ, and it may preempt.
 * @param origin where they run now: a host that equals it in a property meets every constraint on that property.
 */
export function findRoom(demands: readonly Demand[], hosts: readonly Host[], origin?: Host): Room {
  const filled = hosts.map(opened);
  const fitting = (demand: Demand): typeof filled =>
    filled.filter((host) => !whyNot(demand, host, origin));
  const queue = demands
    .map((demand) => ({
      demand,
      turn: demand.isReserved ? 0 : 1,
      choices: fitting(demand).length,
      size: demand.group.resources.memory,
    }))
    .sort((a, b) => a.turn - b.turn || a.choices - b.choices || b.size - a.size);
  const unplaced: Room["unplaced"][number][] = [];
  const unsure: Room["unsure"][number][] = [];
  for (const { demand } of queue) {
    const { group } = demand;
    const [host] = fitting(demand).sort((a, b) => free(a, "memory") - free(b, "memory"));
    if (host) {
      host.tenants.push(tenantOf(group));
      unsure.push(...unjudged(group, host, origin).map((what) => ({ ...demand, what })));
    } else {
      const reasons = new Set(filled.map((each) => whyNot(demand, each, origin)));
      unplaced.push({ ...demand, why: [...reasons].sort().join(", ") || "no eligible node" });
    }
  }
  const isAsked = ({ isReserved }: Demand): boolean => !isReserved;
  return { unplaced: unplaced.filter(isAsked), unsure: unsure.filter(isAsked) };
}

/** A host on which work is being planned. */
export interface OpenHost extends Host {
  readonly tenants: Tenant[];
}

export function opened(host: Host): OpenHost {
  return { ...host, tenants: [...host.tenants] };
}

/**
 * Plans up to `count` allocations of one kind, each on the first host that takes it. Unlike `findRoom` it looks at each
 * host once, so it suits thousands of them.
 * @returns the host of each allocation that has found one.
 */
export function place(
  demand: Demand,
  count: number,
  hosts: Iterable<OpenHost>,
  origin?: Host,
): OpenHost[] {
  const tenant = tenantOf(demand.group);
  const places: OpenHost[] = [];
  for (const host of hosts) {
    if (places.length >= count) break;
    while (places.length < count && !whyNot(demand, host, origin)) {
      host.tenants.push(tenant);
      places.push(host);
    }
  }
  return places;
}

function tenantOf(group: TaskGroup): Tenant {
  return { ...group, group: group.name, ports: group.staticPorts };
}

/** Why the host can't take the allocation; undefined if nothing is known against it. */
export function whyNot(demand: Demand, host: Host, origin?: Host): string | undefined {
  const { group } = demand;
  return whyUnfit(group, host, origin) ?? missingVolume(demand, host) ?? whyFull(group, host);
}

function whyUnfit(group: TaskGroup, host: Host, origin: Host | undefined): string | undefined {
  const { nodePool, datacenters, drivers, constraints } = group;
  if (nodePool !== "all" && nodePool !== host.properties.get("node.pool"))
    return `not in pool ${nodePool}`;
  const datacenter = host.properties.get("node.datacenter") ?? "";
  // Of a pattern only the beginning is compared.
  const isThere = (name: string): boolean =>
    name.includes("*")
      ? datacenter.startsWith(name.slice(0, name.indexOf("*")))
      : name === datacenter;
  if (!datacenters.some(isThere)) return `not in datacenter ${datacenters.join(" or ")}`;
  const driver = drivers.find((name) => !host.drivers.includes(name));
  if (driver) return `no healthy driver ${driver}`;
  const unmet = constraints.find((each) => meets(each, host, origin) === false);
  return unmet && describe(unmet);
}

function missingVolume({ name, group }: Demand, host: Host): string | undefined {
  for (const { type, source, perAlloc, readOnly, sticky } of group.volumes) {
    if (type !== "host") continue;
    const wanted = perAlloc ? `${source}${name.slice(name.lastIndexOf("["))}` : source;
    if (sticky) return `sticky host volume ${wanted}`;
    const isThere = host.volumes.some(
      (each) => each.name === wanted && (readOnly || !each.readOnly),
    );
    if (!isThere) return `no host volume ${wanted}`;
  }
  return undefined;
}

function whyFull(group: TaskGroup, host: Host): string | undefined {
  const { distinctHosts, namespace, jobId, name } = group;
  const isSibling = (each: Tenant): boolean =>
    each.namespace === namespace &&
    each.jobId === jobId &&
    (distinctHosts === "job" || each.group === name);
  if (distinctHosts && host.tenants.some(isSibling)) {
    // A new node would help only if it had the volumes, too.
    const volumes = group.volumes.filter(({ type }) => type === "host");
    return ["distinct_hosts", ...volumes.map(({ source }) => `host volume ${source}`)].join(
      " with ",
    );
  }
  const port = group.staticPorts.find((each) =>
    host.tenants.some(({ ports }) => ports.includes(each)),
  );
  if (port) return `port ${port} is taken`;
  const short = DIMENSIONS.find((what) => free(host, what) < group.resources[what]);
  return short && `not enough ${short}`;
}

/** What the tenants of a host leave of a resource. */
export function free({ capacity, tenants }: Host, what: (typeof DIMENSIONS)[number]): number {
  return tenants.reduce((left, { resources }) => left - resources[what], capacity[what]);
}

/** What only Nomad can judge about the task group on this host. */
export function unjudged(group: TaskGroup, host: Host, origin?: Host): string[] {
  return [
    ...group.constraints.filter((each) => meets(each, host, origin) === undefined).map(describe),
    ...group.volumes
      .filter(({ type }) => type !== "host")
      .map(({ source }) => `CSI volume ${source}`),
    ...(group.hasOtherResources ? ["devices or cores"] : []),
  ];
}

/** @returns undefined where only Nomad can tell. A job's regular expression is never run: it could take for ever. */
function meets(
  { attribute, operator, value }: Constraint,
  host: Host,
  origin: Host | undefined,
): boolean | undefined {
  const [left, right] = [resolve(attribute, host), resolve(value, host)];
  if (operator === "!=" || operator === "not") return left !== right;
  if (operator === "is_not_set") return left === undefined;
  if (left === undefined || right === undefined) return false;
  const items = (text: string): string[] => text.split(",").map((item) => item.trim());
  const isContained = (item: string): boolean => items(left).includes(item);
  switch (operator) {
    case "is_set":
      return true;
    case "=":
    case "==":
    case "is":
      return left === right;
    case "set_contains":
    case "set_contains_all":
      return items(right).every(isContained);
    case "set_contains_any":
      return items(right).some(isContained);
    default:
      return (
        (origin && left === resolve(attribute, origin) && right === resolve(value, origin)) ||
        undefined
      );
  }
}

function resolve(target: string, { properties }: Host): string | undefined {
  return target.startsWith("${") ? properties.get(target.slice(2, -1)) : target;
}

function describe({ attribute, operator, value }: Constraint): string {
  return `constraint ${attribute} ${operator} ${value}`.trim();
}
