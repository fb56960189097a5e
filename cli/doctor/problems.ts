import { oneLine, plain } from "../../core/contracts/util/text.ts";
import { describeProblem, type Problem, type ProblemCode } from "../../views/problems/problem.ts";
import { readProblems } from "../../views/problems/read.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { type Finding, ok, unsure, wrong } from "./finding.ts";

/** The subject under which the doctor lists each kind of problem. */
const ABOUT: Readonly<Record<ProblemCode, string>> = {
  servers: "servers",
  "first-start": "first start",
  alarm: "problems",
  "dead-letters": "events",
  "missing-group": "deployment",
  sweep: "sweep",
  site: "site",
  paused: "deployment",
  "failing-node": "nodes",
  service: "services",
  "platform-job": "services",
  "local-data": "local data",
  credential: "credentials",
  run: "runs",
  stuck: "work",
  node: "nodes",
};

/** The sources whose failure is reported here. The doctor's own checks report failures of the other sources. */
const SOURCES_WITHOUT_OWN_CHECK = [
  "Alarms",
  "Dead letters",
  "Services",
  "Drover's state",
  "Nodes in progress",
  "Outcomes",
  "Rotations",
  "Runs",
];

/** The problems that `drover status` and the console list, too. The other checks are about the deployment's set-up. */
export async function checkProblems(cluster: Cluster): Promise<Finding[]> {
  const { problems, unread } = await readProblems(cluster);
  const unchecked = unread
    .filter(({ title }) => SOURCES_WITHOUT_OWN_CHECK.includes(title))
    .map(({ title, why = "" }) => ({ about: "problems", ...unsure(`${title}: ${why}`) }));
  const isHealthy = problems.length === 0 && unchecked.length === 0;
  const allClear = {
    about: "problems",
    ...ok("no service, node, alarm or credential needs attention"),
  };
  return isHealthy ? [allClear] : [...problems.map(findingOf), ...unchecked];
}

function findingOf(problem: Problem): Finding {
  const { code, subject, command, afterwards } = problem;
  return {
    about: code === "site" ? `site ${subject?.id}` : ABOUT[code],
    ...wrong(oneLine(describeProblem(problem), 2_000), plain(command)),
    ...(afterwards && { advice: `Afterwards: ${plain(afterwards)}` }),
  };
}
