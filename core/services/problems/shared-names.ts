import type { JobRef, TaskGroup } from "../../cluster/ports/workloads.ts";
import type { ServiceRow } from "../../contracts/stored/services.ts";
import { listed, MAX_LISTED } from "../../contracts/util/text.ts";

// Consul does not know Nomad's namespaces, so DNS and the ingress treat all replicas with one service name as one service.

/** A namespace and its jobs, which are sorted and written as `namespace/job`. */
type NamespaceJobs = readonly [namespace: string, jobs: readonly string[]];

/** The first jobs that register each name that occurs in several namespaces. */
export type SharedNames = ReadonlyMap<string, readonly NamespaceJobs[]>;

/** Jobs of one namespace may share a name, as in a blue/green release. */
export function findSharedNames(groups: readonly TaskGroup[]): SharedNames {
  const shared = [...jobsByName(groups, registeredNames)].filter(([, jobs]) =>
    jobs.some(({ namespace }) => namespace !== jobs[0]?.namespace),
  );
  return new Map(shared.map(([name, jobs]) => [name, firstJobsByNamespace(jobs)]));
}

/** The shared names of a task group, and the text of its problem. Undefined if it has none. */
export function sharingOf(
  group: TaskGroup,
  shared: SharedNames,
): { readonly names: string[]; readonly text: string } | undefined {
  const names = registeredNames(group).filter((name) => shared.has(name));
  if (names.length === 0) return undefined;
  const uses = names.map((name) => {
    const others = shared.get(name)?.filter(([namespace]) => namespace !== group.namespace);
    return `${name} is also registered by ${listJobs(others ?? [])}`;
  });
  const text = `in Consul, ${listed(uses, "; ")}, so requests can reach the wrong job: begin the name with the namespace`;
  return { names, text };
}

/** A shared name as `drover status` and the notification describe it. */
interface SharedName {
  readonly name: string;
  readonly why: string;
  readonly command: string;
}

/** The shared names in a list of services. */
export function describeSharedNames(rows: readonly ServiceRow[]): SharedName[] {
  return [...jobsByName(rows, ({ sharedNames = [] }) => sharedNames)].map(([name, jobs]) => ({
    name,
    why: `These jobs register ${name} in Consul: ${listJobs(firstJobsByNamespace(jobs))}. Requests for one of them can reach another, whatever their hosts and allow lists. Begin each service's name with its namespace. For the steps:`,
    command: "drover docs expose service-names",
  }));
}

function registeredNames({ count, consulServices = [] }: TaskGroup): readonly string[] {
  return count > 0 ? consulServices : [];
}

function jobsByName<Job extends JobRef>(
  jobs: readonly Job[],
  namesOf: (job: Job) => readonly string[],
): Map<string, Job[]> {
  const uses = jobs.flatMap((job) => namesOf(job).map((name) => ({ name, job })));
  const byName = Map.groupBy(uses, ({ name }) => name);
  return new Map([...byName].map(([name, some]) => [name, some.map(({ job }) => job)]));
}

/**
 * As many jobs as a message can need. Every task group with the name gets a message, so keeping all jobs would take
 * quadratic time.
 */
function firstJobsByNamespace(jobs: readonly JobRef[]): NamespaceJobs[] {
  // An item beyond those that are shown brings the ellipsis, and a task group's message skips its own namespace.
  const [maxJobs, maxNamespaces] = [MAX_LISTED + 1, MAX_LISTED + 2];
  const names = new Set(jobs.map(({ namespace, jobId }) => `${namespace}/${jobId}`).sort());
  return [...Map.groupBy(names, (name) => name.slice(0, name.indexOf("/")))]
    .slice(0, maxNamespaces)
    .map(([namespace, some]) => [namespace, some.slice(0, maxJobs)]);
}

/** A job of each namespace comes first, since a long list is cut. */
function listJobs(namespaces: readonly NamespaceJobs[]): string {
  return listed([
    ...namespaces.flatMap(([, jobs]) => jobs.slice(0, 1)),
    ...namespaces.flatMap(([, jobs]) => jobs.slice(1)),
  ]);
}
