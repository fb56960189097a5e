import type { Cause } from "../../core/contracts/stored/causes.ts";
import type { SweepReport } from "../../core/contracts/stored/table.ts";
import { describeOverdueSweep } from "../sweep.ts";
import type { Problem } from "./problem.ts";

/** The causes that the sweep has found, unless its report is out of date. */
export function currentCauses(sweep: SweepReport | undefined, now: Date): readonly Cause[] {
  return (sweep && !describeOverdueSweep(sweep, now) && sweep.causes) || [];
}

/** Why the servers can't be used, and why groups get no nodes. */
export function* causeProblems(sweep: SweepReport | undefined, now: Date): Iterable<Problem> {
  for (const { finding, title, why, command } of currentCauses(sweep, now)) {
    const problem = { tone: "bad", title, why, command } as const;
    if (finding === "servers-unusable")
      yield { ...problem, code: "servers", subject: { kind: "servers" } };
    if (["group-blocked", "group-at-maximum", "group-short"].includes(finding))
      yield { ...problem, code: "group" };
  }
  for (const { group, why, since } of sweep?.failingSetups ?? []) {
    const title = `The setup script of ${group} fails`;
    yield { code: "setup", tone: "bad", title, why, command: "drover deploy", since };
  }
  for (const gap of sweep?.failedLaunches ?? []) yield { code: "launches", tone: "bad", ...gap };
}
