import { describeMode, type Modes, modeOf } from "../../core/contracts/stored/mode.ts";
import { hasFault } from "../../core/contracts/stored/services.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { groupsByOwnMode, modesOf } from "../../views/modes.ts";
import type { DescribedNode } from "../../views/node-states.ts";
import { findProblems, shortages } from "../../views/problems/find.ts";
import type { Subject } from "../../views/problems/problem.ts";
import { type Cluster, sourceStates } from "../../views/sources/watch.ts";
import { sweepProblems } from "../../views/sweep.ts";
import { unplacedJobs } from "../../views/unplaced.ts";
import { action, pathOf } from "./pages.ts";
import type { Need, Status } from "./view.ts";

/** Whether all is well, and what needs a person. What could not be read is never taken for well. */
export function statusOf(
  cluster: Cluster,
  nodes: readonly DescribedNode[],
  now: Date,
  dismissed: readonly string[] = [],
): Status {
  const { config, sources } = cluster;
  const needs = findProblems(cluster, nodes, now)
    .filter(({ key }) => !key || !dismissed.includes(key))
    .map(({ subject, code: _code, isNote: _isNote, since, ...problem }) => ({
      ...problem,
      since: since?.getTime(),
      ...(subject && linkTo(subject, config.region)),
    }));
  const control = sources.control.value;
  const modes = sources.control.fresh && modesOf(sources.control.fresh, config);
  const mode = modes ? describeModes(modes, now) : "unknown";
  const inWork = nodes.filter(({ view }) => view.work).length;
  const counts = [
    sources.groups.value && counted(nodes.length, "node"),
    sources.work.value && `${inWork} in progress`,
  ];
  const observed = cluster.groupNames.filter(
    (name) => modes && modeOf(modes.item, name, now, modes.configured ?? config.mode) === "observe",
  );
  const isSweepWell =
    sources.control.fresh && control?.sweep && sweepProblems(control.sweep, now).length === 0;
  const detail = [
    counts.filter(Boolean).join(", "),
    observed.length > 0 && `Drover only observes ${observed.join(", ")}, and changes nothing there`,
    control && !control.sweep && "No sweep has finished yet",
    sources.services.value?.isCurrent === false && "The list of services is out of date",
    sources.services.value?.hidden && "Some namespaces are hidden from the Nomad token",
    isSweepWell &&
      sources.nomad.state.why &&
      "This machine can't see Nomad, but Drover's functions reached it in their last sweep",
  ].flatMap((sentence) => (sentence ? `${sentence}.` : []));
  return { ...verdictOf(cluster, nodes, needs, now), detail: detail.join(" "), mode, needs };
}

/** The global mode with its end, and how many groups have another. */
function describeModes(modes: Modes, now: Date): string {
  const global = describeMode(modes, undefined, now).replace(/, then .*/, "");
  const groups = [...groupsByOwnMode(modes, now).values()].flat();
  const byMode = Map.groupBy(groups, (name) => modeOf(modes.item, name, now, "act"));
  const others = [...byMode].map(([mode, { length }]) => `${mode} in ${counted(length, "group")}`);
  return [global, ...others].join("; ");
}

/** Where the user can look at a problem, or end it. */
function linkTo({ kind, id = "" }: Subject, region: string): Pick<Need, "href" | "action"> {
  if (kind === "mode")
    return { action: action("Set mode", "Set Mode", { mode: "resume", group: id }) };
  if (kind === "sites") return {};
  if (kind !== "alarms") return { href: id ? pathOf(kind, id) : `#/${kind}` };
  return {
    href: `https://console.aws.amazon.com/cloudwatch/home?region=${region}#alarmsV2:alarm/${encodeURIComponent(id)}`,
  };
}

function verdictOf(
  cluster: Cluster,
  nodes: readonly DescribedNode[],
  needs: readonly Need[],
  now: Date,
): Pick<Status, "tone" | "sentence"> {
  const { sources } = cluster;
  const [first] = needs;
  if (first) {
    const sentence =
      needs.length === 1
        ? `${first.title}.`
        : `${first.title}, and ${counted(needs.length - 1, "more thing")} to look at.`;
    return { tone: needs.some(({ tone }) => tone === "bad") ? "bad" : "warn", sentence };
  }
  if ([sources.work, sources.groups].some(({ state }) => state.state === "failed")) {
    return { tone: "warn", sentence: "The console can't tell whether all is well." };
  }
  const down = nodes.filter(
    ({ node, view, instance }) => (instance || node.startsWith("mi-")) && view.state === "down",
  ).length;
  if (down > 0)
    return { tone: "warn", sentence: `${counted(down, "node")} down. Nothing needs you yet.` };
  const [shortage] = shortages(cluster);
  if (shortage) return { tone: "warn", sentence: shortage };
  const { rows: unplaced, isCurrent } = unplacedJobs(sources.control.value?.capacity, now);
  const jobs = new Set(unplaced.map(({ job }) => job)).size;
  if (isCurrent && jobs > 0)
    return { tone: "warn", sentence: `Nomad can't place ${counted(jobs, "job")}.` };
  const services = sources.services.value;
  const faults = services?.services.filter(hasFault).length;
  if (faults)
    return { tone: "warn", sentence: `${counted(faults, "task group")} in trouble: see Services.` };
  const isPartial =
    services &&
    (!services.isCurrent ||
      services.hidden ||
      services.services.some(({ checks }) => checks === "missing"));
  const states = sourceStates(cluster).map(({ state }) => state);
  if (states.includes("failed") || isPartial)
    return { tone: "idle", sentence: "Nothing needs you, as far as the console can see." };
  if (states.includes("reading")) return { tone: "busy", sentence: "Reading the cluster …" };
  return sources.control.value?.sweep
    ? { tone: "ok", sentence: "All well." }
    : { tone: "busy", sentence: "Nothing needs you so far." };
}
