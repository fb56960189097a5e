import { PRODUCTS } from "../core/contracts/stored/snapshots.ts";
import type { SweepReport } from "../core/contracts/stored/table.ts";
import { counted } from "../core/contracts/util/text.ts";
import { secondsBetween } from "../core/contracts/util/time.ts";
import { formatDuration } from "./format.ts";
import { isCurrent } from "./freshness.ts";

/** A report older than this means that several sweeps were missed, since one begins every minute. */
const OVERDUE_SECONDS = 300;

/** A message if the last sweep is too old to describe the present; otherwise undefined. */
export function describeOverdueSweep({ at }: SweepReport, now: Date): string | undefined {
  if (isCurrent({ at }, OVERDUE_SECONDS, now)) return undefined;
  return `no sweep has finished for ${formatDuration(secondsBetween(at, now))}`;
}

/** Why Drover can't check the whole cluster: the sweep is overdue, or could not read some sources. */
export function sweepProblems(report: SweepReport, now: Date): string[] {
  const overdue = describeOverdueSweep(report, now);
  if (overdue) return [overdue];
  // A server's requests fail for one reason, while AWS may deny each for another.
  const bySystem = Map.groupBy(
    report.unread,
    (each) => PRODUCTS.find((product) => product === each.system) ?? each,
  );
  return [...bySystem.values()].map(([first, ...others]) => {
    const more =
      others.length > 0 ? ` (${counted(others.length, "other request")} failed too)` : "";
    return `Drover's request for ${first?.source} failed: ${first?.why}${more}`;
  });
}

/** How many of the instances in service are watched; undefined if the last sweep is out of date, or could not count them. */
export function describeCoverage(report: SweepReport | undefined, now: Date): string | undefined {
  if (!report?.coverage || describeOverdueSweep(report, now)) return undefined;
  const { watched, inService, awaited } = report.coverage;
  const verb = inService === 1 ? "is" : "are";
  const others = awaited > 0 ? `; no Nomad node has matched ${awaited} of the others yet` : "";
  return `${watched} of ${counted(inService, "instance")} ${verb} watched${others}`;
}
