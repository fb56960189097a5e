import type { JobRef, TaskGroup } from "../../cluster/ports/workloads.ts";
import type { ServiceRow } from "../../contracts/stored/services.ts";
import { listed } from "../../contracts/util/text.ts";

// Consul does not know Nomad's namespaces, so DNS and the ingress treat all replicas with one service name as one service.

/** The jobs that register each name that occurs in several namespaces. */
export type SharedNames = ReadonlyMap<string, readonly JobRef[]>;

/** Jobs of one namespace may share a name, as in a blue/green release. */
export function findSharedNames(groups: readonly TaskGroup[]): SharedNames {
  const isShared = (jobs: readonly JobRef[]): boolean =>
    jobs.some(({ namespace }) => namespace !== jobs[0]?.namespace);
  return new Map([...jobsByName(groups, registeredNames)].filter(([, jobs]) => isShared(jobs)));
}

/** The shared names of a task group, and the text of its problem. Undefined if it has none. */
export function sharingOf(
  group: TaskGroup,
  shared: SharedNames,
): { readonly names: string[]; readonly text: string } | undefined {
  const names = registeredNames(group).filter((name) => shared.has(name));
  if (names.length === 0) return undefined;
  const uses = names.map((name) => {
    const others = shared.get(name)?.filter(({ namespace }) => namespace !== group.namespace);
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
    why: `These jobs register ${name} in Consul: ${listJobs(jobs)}. Requests for one of them can reach another, whatever their hosts and allow lists. Begin each service's name with its namespace. For the steps:`,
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

/** A job of each namespace comes first, since a long list is cut. */
function listJobs(jobs: readonly JobRef[]): string {
  const names = jobs.map(({ namespace, jobId }) => `${namespace}/${jobId}`).sort();
  const byNamespace = Map.groupBy(names, (name) => name.split("/")[0]);
  const firsts = [...byNamespace.values()].flatMap((some) => some.slice(0, 1));
  return listed([...new Set([...firsts, ...names])]);
}
