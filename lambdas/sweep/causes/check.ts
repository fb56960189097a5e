import type { GroupName, NodeId } from "../../../core/contracts/ids.ts";
import { isInService } from "../../../core/contracts/lifecycle.ts";
import {
  CAPACITY_VALID_SECONDS,
  type CapacityItem,
} from "../../../core/contracts/stored/capacity.ts";
import type { Cause, NodeDemand } from "../../../core/contracts/stored/causes.ts";
import { rowKey, type ServiceList } from "../../../core/contracts/stored/services.ts";
import type { SweepMemory } from "../../../core/contracts/stored/sweep-item.ts";
import type { SetupFailure } from "../../../core/contracts/stored/table.ts";
import { secondsBetween } from "../../../core/contracts/util/time.ts";
import { ifUnreadable } from "../../../core/engine/stored.ts";
import type { SurveyedGroup } from "../ports.ts";
import { checkShortGroups } from "../short-groups.ts";
import { isWorking } from "../survey.ts";
import { causesOf, type FoundCause, type GroupView } from "./cause.ts";
import type { Check } from "./context.ts";
import { demandsOf } from "./demands.ts";
import { DENIAL_MINUTES, isLasting, trackDenials } from "./denials.ts";
import { checkLaunches } from "./launches.ts";
import { checkServers } from "./servers.ts";

/** How long a job has to wait before each cause is reported for its sake. None exceeds the tolerance of an outage. */
const WAITED_SECONDS = { failedJoin: 300, notLaunched: 600, maximum: 900 } as const;
/** Within this time, the stored lists show that a new node has taken a waiting job. */
const PLACEMENT_SECONDS = 180;
/** Limits the sweep's item. */
const MAX_LISTED = 30;

interface Sources {
  /** Undefined if Auto Scaling did not answer. */
  readonly groups: readonly SurveyedGroup[] | undefined;
  readonly list: ServiceList | undefined;
  readonly setups: readonly SetupFailure[];
  /** The nodes with an operation in progress. */
  readonly active: readonly NodeId[];
}

/**
 * Finds out why the servers can't be used and why groups get no nodes, and adds these causes to the sweep's faults.
 * @returns the causes with the task groups that they explain, and the state for the next sweep.
 */
export async function checkCauses(
  { groups, list, setups, active }: Sources,
  check: Check,
): Promise<{ readonly causes: readonly Cause[]; readonly state: Partial<SweepMemory> }> {
  const { survey, before, faults } = check;
  const [servers, capacity] = await Promise.all([checkServers(check), readCapacity(check)]);
  const demands = demandsOf(before.demands ?? [], capacity, list);
  const awaitedFor =
    (seconds: number) =>
    (group: GroupName): boolean =>
      demands.some(
        (each) => each.helpedBy.includes(group) && secondsBetween(each.since, survey.at) >= seconds,
      );
  const setupOf = (name: GroupName): string | undefined =>
    setups.find(({ group }) => group === name)?.why;
  const [denials, launches, short] = await Promise.all([
    trackDenials(active, capacity, check),
    checkLaunches(
      {
        areServersAway: servers.blocksJoins === true,
        isAwaited: awaitedFor(WAITED_SECONDS.failedJoin),
        hasFailingSetup: (group) => setupOf(group) !== undefined,
      },
      check,
    ),
    checkShortGroups(groups, awaitedFor(WAITED_SECONDS.notLaunched), check),
  ]);

  const names = new Set([
    ...(groups ?? []).map(({ name }) => name),
    ...[...setups, ...denials].map(({ group }) => group),
    ...launches.failing.keys(),
  ]);
  const byGroup = new Map<GroupName, FoundCause[]>();
  for (const name of names) {
    const shortage = short.shortages.get(name);
    const isJoining = launches.pendingJoins.some(({ group }) => group === name);
    const causes = causesOf({
      name,
      servers: servers.blocksJoins && isJoining ? servers.cause : undefined,
      denial: denials.find((each) => each.group === name && isLasting(each)),
      setup: setupOf(name),
      launches: launches.failing.get(name),
      notLaunched: shortage?.isNotLaunched ? shortage.why : undefined,
      maximum: maximumOf(name, groups ?? [], demands, check),
    });
    byGroup.set(name, causes);
    const about = { group: name, subject: name };
    for (const { title: _, ...cause } of causes)
      if (cause.subject === name) faults.add({ ...about, ...cause });
    if (shortage && !shortage.isNotLaunched) {
      const suspected = launches.undecided.has(name)
        ? { finding: "launches-failing", subject: name }
        : undefined;
      // The desired capacity never exceeds the maximum, so a maximum explains no shortage.
      const cause = causes.find(({ finding }) => finding !== "group-at-maximum");
      const { why = "For the steps:", command = "drover docs alarms group-short" } = cause ?? {};
      faults.add({
        ...about,
        finding: "group-short",
        why: `${shortage.why} ${why}`,
        command,
        cause: cause ?? suspected,
      });
    }
    const denied = before.denials?.find((each) => each.group === name && isLasting(each));
    if (denied)
      faults.explainEnd(
        { finding: "group-blocked", subject: name },
        `No operation has waited for ${denied.action} for ${DENIAL_MINUTES} minutes. Drover does not test the permission.`,
      );
  }
  return {
    causes: listCauses(servers.cause, byGroup, demands),
    state: {
      serversOutage: servers.outage,
      demands: unlessEmpty(demands),
      completeGroups: demands.length > 0 ? completeGroupsOf(groups ?? [], check) : undefined,
      denials: unlessEmpty(denials),
      pendingJoins: unlessEmpty(launches.pendingJoins),
      failedJoins: unlessEmpty(launches.failedJoins),
      shortGroups: unlessEmpty(short.state),
    },
  };
}

/** @returns undefined unless the record of scale-pools is current. */
async function readCapacity({ survey, ports, tryCall }: Check): Promise<CapacityItem | undefined> {
  const item = await tryCall("the waiting jobs", () =>
    ports.capacity().catch(ifUnreadable(undefined)),
  );
  const isCurrent =
    item?.checkedAt && secondsBetween(item.checkedAt, survey.at) <= CAPACITY_VALID_SECONDS;
  return isCurrent ? item : undefined;
}

function completeGroupsOf(
  groups: readonly SurveyedGroup[],
  { survey, before }: Check,
): SweepMemory["completeGroups"] {
  return groups
    .filter(
      ({ serving, maxSize, members }) =>
        serving >= maxSize &&
        members.filter(isInService).every(({ instanceId }) => isWorking(survey, instanceId)),
    )
    .map(
      ({ name }) =>
        before.completeGroups?.find(({ group }) => group === name) ?? {
          group: name,
          since: survey.at,
        },
    );
}

/** A maximum is the cause only if no other group can grow for the job, and no node is missing. It stays so while a job waits. */
function maximumOf(
  name: GroupName,
  groups: readonly SurveyedGroup[],
  demands: readonly NodeDemand[],
  { survey, before, faults }: Check,
): GroupView["maximum"] {
  const full = groups.filter(({ desired, maxSize }) => desired >= maxSize);
  const group = full.find((each) => each.name === name);
  const jobs = demands.filter(
    ({ helpedBy }) =>
      helpedBy.includes(name) &&
      helpedBy.every((other) => full.some((each) => each.name === other)),
  );
  if (!group || jobs.length === 0) return undefined;
  const isComplete = before.completeGroups?.some(
    (each) => each.group === name && secondsBetween(each.since, survey.at) >= PLACEMENT_SECONDS,
  );
  const hasWaited = jobs.some(
    ({ isCertain, since }) =>
      isCertain && secondsBetween(since, survey.at) >= WAITED_SECONDS.maximum,
  );
  const holds = (isComplete && hasWaited) || faults.isReported("group-at-maximum", name);
  return holds ? { size: group.maxSize, jobs } : undefined;
}

/** Each cause once, with the task groups that quote it. */
function listCauses(
  ofServers: Cause | undefined,
  byGroup: ReadonlyMap<GroupName, readonly Cause[]>,
  demands: readonly NodeDemand[],
): Cause[] {
  const explained = Map.groupBy(
    demands,
    ({ helpedBy }) => helpedBy.flatMap((group) => byGroup.get(group) ?? [])[0]?.title,
  );
  const all = [ofServers ?? [], ...byGroup.values()].flat();
  return [...new Map(all.map((cause) => [cause.title, cause])).values()]
    .slice(0, MAX_LISTED)
    .map((cause) => ({ ...cause, taskGroups: explained.get(cause.title)?.map(rowKey) }));
}

function unlessEmpty<Item>(items: readonly Item[]): readonly Item[] | undefined {
  return items.length > 0 ? items : undefined;
}
