import type { AllocationStatus, ServiceStatus } from "../../cluster/picture.ts";
import { isLive } from "../../cluster/services.ts";
import { PortError } from "../../engine/ports/index.ts";
import type { ApiHttp } from "../http/api.ts";
import { lateAfter, readEach } from "./lists.ts";
import { createWorkloads } from "./workloads.ts";

/** Only an allocation's client knows the checks that Nomad runs, so each costs a request. */
export const MAX_CHECKED = 200;
/** A silent client takes two seconds to time out. */
const CHECKS_SECONDS = 4;
/** A task group that has had no reading for so long may be down, and its turn comes before that of single replicas. */
const GROUP_MILLISECONDS = 600_000;

/** Whether the checks that Consul runs pass, by the id of the allocation. Undefined if they can't be read. */
export type ConsulChecks = () => Promise<ReadonlyMap<string, boolean> | undefined>;

/** Sets `passesChecks` of the replicas that have started. */
export type CheckReader = (
  http: ApiHttp,
  groups: readonly ServiceStatus[],
  consulChecks: ConsulChecks | undefined,
) => Promise<void>;

interface CheckReading {
  readonly passes: boolean | undefined;
  readonly readAt: number;
  /** Of the allocation. */
  readonly changedAt: number;
}

/**
 * Reads the checks of allocations that are new, have changed or did not pass, and those of the others in turn. The oldest
 * reading goes first; without one, the first replica of every group, then the second. When a replica begins to fail, the
 * others of its group are read at once.
 * @param rechecks how many of the others a call reads.
 */
export function createCheckReader(now: () => number, rechecks: number): CheckReader {
  const readings = new Map<string, CheckReading>();
  const readAt = ({ id }: AllocationStatus): number => readings.get(id)?.readAt ?? -1;
  const byAge = (a: AllocationStatus, b: AllocationStatus): number => readAt(a) - readAt(b);
  const passes = ({ id }: AllocationStatus): boolean | undefined => readings.get(id)?.passes;

  /** One replica of each overdue group, and then all replicas. */
  function inTurn(groups: readonly AllocationStatus[][], passing: AllocationStatus[]) {
    const overdue = groups
      .map((replicas) => replicas.filter(passes).sort(byAge))
      .flatMap((sorted) => {
        const [oldest, latest] = [sorted[0], sorted.at(-1)];
        return oldest && latest && now() - readAt(latest) >= GROUP_MILLISECONDS
          ? { oldest, latest }
          : [];
      })
      .sort((a, b) => byAge(a.latest, b.latest));
    return [...new Set([...overdue.map(({ oldest }) => oldest), ...passing])];
  }

  async function addNomadChecks(http: ApiHttp, groups: readonly AllocationStatus[][]) {
    const { passesChecks } = createWorkloads(http);
    const read = async (each: AllocationStatus): Promise<void> => {
      const passes = await passesChecks(each, each.id).catch(ifUnanswered);
      readings.set(each.id, { passes, readAt: now(), changedAt: each.changedAt.getTime() });
    };
    const started = groups
      .flatMap((replicas) => [...replicas.entries()])
      .sort(([a], [b]) => a - b)
      .map(([, each]) => each);
    const changes = new Map(started.map(({ id, changedAt }) => [id, changedAt.getTime()]));
    for (const [id, { changedAt }] of readings)
      if (changes.get(id) !== changedAt) readings.delete(id);
    const { passing = [], open = [] } = Object.groupBy(started.sort(byAge), (each) =>
      passes(each) ? "passing" : "open",
    );
    const rechecked = inTurn(groups, passing).slice(0, rechecks);
    const due = [...open, ...rechecked].sort(byAge).slice(0, MAX_CHECKED);
    const isLate = lateAfter(CHECKS_SECONDS, now);
    await readEach(due, read, isLate);
    const failing = rechecked.filter((each) => passes(each) === false);
    const siblings = groups
      .filter((replicas) => failing.some((each) => replicas.includes(each)))
      .flatMap((replicas) => replicas.filter((each) => !due.includes(each)));
    await readEach(siblings.slice(0, MAX_CHECKED), read, isLate);
    for (const each of started) each.passesChecks = passes(each);
  }

  return async (http, groups, consulChecks) => {
    const startedOf = (provider: "nomad" | "consul" | undefined) =>
      groups
        .filter(({ group }) => group.checkedBy === provider)
        .map(({ allocations }) => allocations.filter((each) => isLive(each) && !each.isPending));
    const inConsul = startedOf("consul").flat();
    const [results] = await Promise.all([
      inConsul.length > 0 ? consulChecks?.() : undefined,
      addNomadChecks(http, startedOf("nomad")),
    ]);
    // Nomad never revises its verdict, and without checks nothing else would.
    for (const each of startedOf(undefined).flat()) each.passesChecks = each.hasStartedLate;
    for (const each of inConsul) each.passesChecks = results?.get(each.id);
  };
}

/** For `catch`, where one client that does not answer must not hide the others. */
export function ifUnanswered(error: unknown): undefined {
  if (error instanceof PortError) return undefined;
  throw error;
}
