import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { listGroups } from "../core/clients/aws/auto-scaling.ts";
import { readScalingGroup } from "../core/clients/aws/scaling-group.ts";
import { jobName } from "../core/cluster/job-names.ts";
import { selects } from "../core/contracts/config/group-names.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { isInService, lifecycleOf } from "../core/contracts/lifecycle.ts";
import { describeStaleHealth } from "../core/contracts/server-outage.ts";
import { CONSEQUENCES, describeMode, type Modes } from "../core/contracts/stored/mode.ts";
import type { ServerHealth } from "../core/contracts/stored/server-health.ts";
import { faultsOf, hasFault } from "../core/contracts/stored/services.ts";
import { TITLES } from "../core/contracts/stored/snapshots.ts";
import type { SweepReport } from "../core/contracts/stored/table.ts";
import { counted, listed } from "../core/contracts/util/text.ts";
import { secondsBetween } from "../core/contracts/util/time.ts";
import { causeOf, type FailingNode } from "../views/failing-nodes.ts";
import { formatDuration } from "../views/format.ts";
import { groupsByOwnMode } from "../views/modes.ts";
import type { Problem } from "../views/problems/problem.ts";
import { describeVersions, serverProblems } from "../views/servers.ts";
import { type Services, summaryOf } from "../views/services.ts";
import { siteStateOf } from "../views/sites.ts";
import { openClient } from "../views/sources/aws.ts";
import { describeOverdueSweep } from "../views/sweep.ts";

/* The sentences of `drover status` about the mode, the servers, the nodes and the services. */

/** The global mode, and the modes of the groups that differ from it. A pause comes first. */
export function modeLines(modes: Modes, now: Date): string[] {
  const general = describeMode(modes, undefined, now);
  const line = (mode: string, where: string): string => {
    const consequence = CONSEQUENCES[mode.split(" ")[0] ?? ""];
    const text = `${mode.replace(/^pause/, "PAUSED")}${where}`;
    return consequence ? `${text}. ${consequence}` : text;
  };
  const others = [...groupsByOwnMode(modes, now)].map(([mode, names]) =>
    line(mode, ` in ${listed(names)}`),
  );
  const isPause = (text: string): number => Number(text.startsWith("PAUSED"));
  return [line(general, ""), ...others].sort((a, b) => isPause(b) - isPause(a));
}

/** What is wrong with the servers of a cluster that Drover has created, and then each product's quorum. */
export function serverLines(health: ServerHealth, now: Date): string[] {
  const quorums = health.products
    .filter(({ why }) => !why)
    .map(({ product, healthy, voters }) => `${TITLES[product]} ${healthy} of ${voters}`);
  const isKnown = quorums.length > 0 && !describeStaleHealth(health, now);
  const summary = `Healthy voters: ${quorums.join(", ")}; ${counted(health.wanted, "server")} wanted`;
  const versions = describeVersions(health);
  return [
    ...serverProblems(health, now),
    ...(isKnown ? [summary] : []),
    ...(versions ? [`Versions: ${versions}`] : []),
  ];
}

/** What the last sweep could not reach, and what it saw of Nomad's servers. */
export function sweepLines(sweep: SweepReport | undefined, now: Date): string[] {
  if (!sweep) return ["Not known: no sweep has finished yet."];
  const overdue = describeOverdueSweep(sweep, now);
  const voters = sweep.servers?.filter(({ voter }) => voter);
  const healthy = voters?.filter((each) => each.healthy).length;
  const leader = voters?.find((each) => each.leader)?.name;
  return [
    overdue && `Out of date: ${overdue}.`,
    ...sweep.unread.map(({ source, why }) => `Drover can't read ${source}: ${why}`),
    voters &&
      `Nomad: ${healthy} of ${counted(voters.length, "voter")} healthy, ${leader ? `leader ${leader}` : "NO LEADER"}`,
  ].flatMap((line) => line || []);
}

/** A line for each site, or none if the last sweep is out of date. */
export function siteLines(sweep: SweepReport | undefined, now: Date): string[] {
  const sites = sweep && !describeOverdueSweep(sweep, now) ? (sweep.sites ?? []) : [];
  return sites.map((site) => `site ${site.name}: ${siteStateOf(site).text}`);
}

/** A line for each node pool, those that lack nodes first. @param nodes Nomad's counts, if they are known. */
export async function poolLines(
  { groups }: Config,
  nodes: Services["nodes"] = [],
): Promise<string[]> {
  const inAws = groups.filter(({ site }) => !site).map(({ name }) => name);
  const found = (await listGroups(openClient(AutoScalingClient), inAws)).map(readScalingGroup);
  const pools = new Set([
    ...groups.map(({ join }) => join.nodePool),
    ...nodes.map(({ nodePool }) => nodePool),
  ]);
  const lines = [...pools].map((pool) => {
    const names = groups
      .filter(({ site, join }) => !site && join.nodePool === pool)
      .map(({ name }) => name);
    const poolGroups = found.filter((group) => names.some((name) => selects(name, group.name)));
    const missing = names.filter((name) => !poolGroups.some((group) => selects(name, group.name)));
    const members = poolGroups.flatMap((group) => group.members);
    const desired = poolGroups.reduce((sum, { desiredCapacity }) => sum + desiredCapacity, 0);
    const serving = members.filter(isInService).length;
    const others = Map.groupBy(
      members.filter((each) => !isInService(each)),
      ({ lifecycleState }) => stageOf(lifecycleState),
    );
    const awsCounts = [
      ...(poolGroups.length > 0 ? [`${serving} of ${desired} in service`] : []),
      ...[...others].map(([stage, { length }]) => `${length} ${stage}`),
      ...missing.map((name) => `no Auto Scaling group ${name}`),
    ];
    const nomadCounts = nodes.filter(({ nodePool }) => nodePool === pool);
    const states = nomadCounts.map(({ count, state }) => `${count} ${state}`).join(", ");
    const text = [awsCounts.join(", "), states && `in Nomad ${states}`].filter(Boolean).join("; ");
    const isShort =
      serving < desired || missing.length > 0 || nomadCounts.some(({ state }) => state !== "ready");
    return { text: `${pool}: ${text || "no nodes"}`, isShort };
  });
  return lines.sort((a, b) => Number(b.isShort) - Number(a.isShort)).map(({ text }) => text);
}

function stageOf(state: string): string {
  const { stage, hooks, name } = lifecycleOf(state);
  if (stage !== "launching" && stage !== "terminating") return name;
  return hooks === "waiting" ? `${stage} (waiting at a lifecycle hook)` : stage;
}

/** The counts of task groups, and each faulty task group that is not already listed among the problems. */
export function serviceLines(
  { services, source, isCurrent, at, omitted, hidden }: Services,
  now: Date,
  failing: readonly FailingNode[] = [],
  problems: readonly Problem[] = [],
): string[] {
  const listedJobs = new Set(
    problems.map(({ code, subject }) => code === "service" && subject?.id),
  );
  const others = services.filter(
    (row) => hasFault(row) && !listedJobs.has(`${row.namespace}/${row.jobId}`),
  );
  const unread = services.filter(({ checks }) => checks === "missing").length;
  const remarks = [
    source === "stored" && `as of ${formatDuration(secondsBetween(at, now))} ago`,
    omitted && `${omitted} more task groups are not listed`,
    unread && `the health checks of ${counted(unread, "task group")} were not read`,
    hidden && `the Nomad token lacks read-job in ${hidden}`,
  ].filter(Boolean);
  const remark = remarks.length > 0 ? ` (${remarks.join("; ")})` : "";
  return [
    `${isCurrent ? "" : "Out of date. "}${summaryOf(services)}${remark}`,
    ...others.map((row) => {
      const node = causeOf(row, failing);
      const replicas = `${row.healthy} of ${row.desired} replicas are healthy`;
      const why = node ? `${replicas}, since its tasks fail on node ${node.id}` : faultsOf(row);
      return `${jobName(row)}, group ${row.group}: ${why}`;
    }),
  ];
}
