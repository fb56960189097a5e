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
  "missing-hook": "deployment",
  launches: "deployment",
  group: "deployment",
  setup: "deployment",
  sweep: "sweep",
  unwatched: "nodes",
  site: "site",
  paused: "deployment",
  "failing-node": "nodes",
  service: "services",
  "platform-job": "services",
  "local-data": "local data",
  "lost-data": "local data",
  "kept-volume": "kept volumes",
  credential: "credentials",
  run: "runs",
  stuck: "work",
  node: "nodes",
};

/** The problems of what runs on the cluster, as opposed to those of Drover and the servers. */
const OUTSIDE_SETUP: readonly ProblemCode[] = [
  "alarm",
  "group",
  "failing-node",
  "service",
  "platform-job",
  "local-data",
  "lost-data",
  "kept-volume",
  "run",
  "node",
];

/** The sources whose failure is reported here. The doctor's own checks report failures of the other sources. */
const SETUP_SOURCES = ["Dead letters", "Drover's state", "Nodes in progress", "Rotations"];
const ALL_SOURCES = [...SETUP_SOURCES, "Alarms", "Services", "Outcomes", "Runs"];

/**
 * The problems that `drover status` and the console list, too. The other checks are about the deployment's set-up.
 * @param isSetupOnly the problems outside the set-up are only notes.
 */
export async function checkProblems(cluster: Cluster, isSetupOnly = false): Promise<Finding[]> {
  const { problems, unread } = await readProblems(cluster);
  const hidden = cluster.sources.services.value?.hidden;
  const gaps = unread
    .filter(({ title }) => ALL_SOURCES.includes(title))
    .map(({ title, why = "" }) =>
      isSetupOnly && !SETUP_SOURCES.includes(title)
        ? ok(`${title}: not read`, why)
        : unsure(`${title}: ${why}`),
    );
  if (hidden)
    gaps.push(
      ok(`the Nomad token lacks read-job in ${hidden}`, "allow it, or outages there go unnoticed"),
    );
  if (problems.length + gaps.length === 0)
    return [{ about: "problems", ...ok("no service, node, alarm or credential needs attention") }];
  return [
    ...problems.map((each) => findingOf(each, isSetupOnly)),
    ...gaps.map((each) => ({ about: "problems", ...each })),
  ];
}

function findingOf(problem: Problem, isSetupOnly: boolean): Finding {
  const { code, subject, command, afterwards, isNote } = problem;
  const result = isNote || (isSetupOnly && OUTSIDE_SETUP.includes(code)) ? ok : wrong;
  return {
    about: code === "site" ? `site ${subject?.id}` : ABOUT[code],
    ...result(oneLine(describeProblem(problem), 2_000), plain(command)),
    ...(afterwards && { advice: `${afterwards.text}: ${plain(afterwards.command)}` }),
  };
}
