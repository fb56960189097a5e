import { RunId } from "../../core/contracts/ids.ts";
import { runProgress } from "../../core/contracts/stored/run-progress.ts";
import { type DryRunPlan, outcomeOf } from "../../views/dry-run-plan.ts";
import { readRunNodes } from "../../views/run-nodes.ts";
import { openRuns, type ShownRun, stateOf } from "../../views/run-results.ts";
import { progressOf, readPlan, runRow } from "../../views/runs.ts";
import { runJournal } from "../../views/sources/journals.ts";
import { polled } from "../../views/sources/source.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { action, badge, card, link, type OpenPage, time, timeline, timelineCard } from "./pages.ts";
import type { Cell, Page, Table } from "./view.ts";

/** Runs as a table, the latest first. */
export function runsTable(runs: readonly ShownRun[]): Table {
  const rows = runs.toReversed().map((run) => {
    const { runbook, by, reason } = runRow(run);
    return [
      link("runs", run.id),
      badge(stateOf(run)),
      runbook,
      reason,
      by,
      time(run.askedAt),
      progressCell(run),
    ];
  });
  return { head: ["Run", "State", "Runbook", "Reason", "By", "Asked", "Progress"], rows };
}

function progressCell(run: ShownRun): Cell {
  const progress = run.finished ? undefined : runProgress(run);
  return progress ? { ...progress, text: progressOf(run) } : progressOf(run);
}

/** The moves of a dry run, and the repairs. A table without rows is left out. */
export function planTables({ head, rows, repairs }: Omit<DryRunPlan, "verdict">): Table[] {
  const tables = [
    {
      head: head.map((title) => title.replace(/^./, (first) => first.toUpperCase())),
      rows: rows.map((row) => head.map((_title, column) => row[column] ?? "-")),
    },
    { head: ["Blocker", "To unblock"], rows: repairs },
  ];
  return tables.filter((table) => table.rows.length > 0);
}

/** The latest runs. */
export function runsPage({ sources: { runs } }: Cluster): OpenPage {
  const latest = (isDry: boolean, most: number) =>
    runsTable(
      (runs.value ?? []).filter(({ asked }) => Boolean(asked?.dryRun) === isDry).slice(-most),
    );
  const show = () => ({
    title: "Runs",
    about: "Who asked for which runbook, why, and what became of it.",
    actions: [action("Start a runbook", "Diagnose Nodes", {})],
    sections: [
      card(
        runs,
        { title: "Latest runs", table: latest(false, 100) },
        "Nobody has started a runbook.",
      ),
      card(
        runs,
        { title: "Latest dry runs", table: latest(true, 10) },
        "Nobody has made a dry run.",
      ),
    ],
  });
  return { sources: [], show };
}

/** A run: who, why, its nodes, and what is left. */
export function runPage({ table }: Cluster, id: string): OpenPage {
  const runId = RunId.safeParse(id).data;
  let plan: DryRunPlan | undefined;
  const runs = openRuns(table);
  const stored = polled("The run", 1, async () => {
    const run = await runs.one(id);
    plan ??= run && (await readPlan(table, run));
    return run ? { ...run, rows: await readRunNodes(table, run) } : null;
  });
  const history = timeline(() => (runId ? [runJournal(table, runId)] : []));
  function show(): Page {
    const run = stored.value;
    if (!run)
      return {
        title: id,
        about: "Run",
        sections: [
          card(
            stored,
            { title: "Request" },
            "Drover has no such run. A new one appears here within seconds.",
          ),
        ],
      };
    const { nodes: _nodes, id: _id, dryRun, ...asked } = run.asked ?? {};
    const state = stateOf(run);
    // A second stop ends the wait for cordons that a system job holds.
    const isStoppable = state === "running" || (state === "stopping" && run.cordon?.heldBy);
    const outcome = outcomeOf(run);
    const rows = run.rows.map(({ nodeId, stage, group, detail }) => [
      link("nodes", nodeId),
      badge(stage),
      group,
      detail,
    ]);
    return {
      title: id,
      about: `${run.runbook}${dryRun ? ", as a dry run" : ""}`,
      actions: [
        ...(isStoppable ? [action("Stop", "Stop Run", { run: id })] : []),
        ...(state === "stopped" ? [action("Continue", "Continue Run", { run: id })] : []),
      ],
      columns: [
        card(stored, {
          title: "State",
          badge: badge(state),
          facts: [
            ["Progress", progressCell(run)],
            ["Asked", time(run.askedAt)],
            ...(state === "stopping" ? [["Why it stops", run.stopped?.why ?? ""] as const] : []),
            ["Event", run.eventId],
          ],
        }),
        {
          title: "Request",
          facts: Object.entries(asked).map(([name, value]) => [
            name,
            requestCell(name, String(value)),
          ]),
        },
      ],
      sections: [
        ...(plan ? planTables(plan) : []).map((table, index) => ({
          title: index ? "Repairs" : "Plan",
          table,
        })),
        ...(outcome ? planTables({ ...outcome, repairs: [] }) : []).map((table) => ({
          title: "Outcome",
          table,
        })),
        ...(rows.length > 0
          ? [
              card(stored, {
                title: "Nodes",
                table: { head: ["Node", "State", "Group", "Detail"], rows },
              }),
            ]
          : []),
        timelineCard(history),
      ],
    };
  }
  return { sources: [stored, history], show };
}

/** A field of a request, with a link to the run or the rotation that it names. */
function requestCell(field: string, value: string): Cell {
  const list = { run: "runs", name: "rotations" }[field];
  return list ? link(list, value) : value;
}
