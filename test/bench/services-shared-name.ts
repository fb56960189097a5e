import { JobBody, jobOf } from "../../core/clients/nomad/task-groups.ts";
import type { Picture } from "../../core/cluster/picture.ts";
import { overviewOf } from "../../core/services/list.ts";
import { percentile, round } from "./measure.ts";

const NAMESPACES = 3_000;
const ROUNDS = 9;

/**
 * Builds the list of services where the jobs of all namespaces register one name in Consul, in turns with a list where
 * each job has a name of its own. Nothing is fetched, and the times are processor time.
 */
export function measureSharedName(): Record<string, unknown> {
  const distinct = pictureWith((namespace) => `${namespace}-api`);
  const shared = pictureWith(() => "api");
  const turns = Array.from({ length: ROUNDS }, () => ({
    floor: cpuSecondsOf(distinct),
    seconds: cpuSecondsOf(shared),
  }));
  const median = (of: (turn: (typeof turns)[number]) => number): number =>
    round(percentile(turns.map(of), 0.5));
  const cpuRatio = median(({ seconds, floor }) => seconds / floor);
  const { services } = overviewOf(shared, []);
  const rowsWithSharedName = services.filter(({ sharedNames }) => sharedNames).length;
  return {
    namespaces: NAMESPACES,
    rowsWithSharedName,
    distinctCpuSeconds: median(({ floor }) => floor),
    sharedCpuSeconds: median(({ seconds }) => seconds),
    cpuRatio,
    isWithinLimits: rowsWithSharedName === NAMESPACES && cpuRatio <= 3,
  };
}

/** Each namespace has one job, without allocations. */
function pictureWith(serviceNameIn: (namespace: string) => string): Picture {
  const groups = Array.from({ length: NAMESPACES }, (_, n) => `team-${n}`).flatMap((namespace) => {
    const TaskGroups = [{ Name: "web", Count: 1, Services: [{ Name: serviceNameIn(namespace) }] }];
    const job = jobOf({ namespace, jobId: "api" }, JobBody.parse({ TaskGroups }));
    return job.groups.map((group) => ({ job, group, type: "service" as const, allocations: [] }));
  });
  return { at: new Date(0), nodes: [], groups };
}

function cpuSecondsOf(picture: Picture): number {
  const before = process.cpuUsage();
  overviewOf(picture, []);
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1e6;
}
