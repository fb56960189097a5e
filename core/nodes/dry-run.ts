import type { Ports } from "../cluster/ports/index.ts";
import type { Config } from "../contracts/config/index.ts";
import type { NodeId, RunId } from "../contracts/ids.ts";
import { CODES } from "../contracts/stored/table.ts";
import { type Again, again, type Finish, type Line } from "../engine/engine.ts";
import { attempt, type Flow, type Pass } from "./pass.ts";
import { type Intent, mergeIntent, type NodeRecord, type Outcome } from "./record.ts";

/** The last line of a node's dry run. */
const DRY_RUN_LAST_LINE = "this was a dry run: nothing was changed";

/** A request whose effect on one node is to be shown. */
export interface DryRun {
  readonly nodeId: NodeId;
  /** What the request would add to the node's record. */
  readonly intent: Intent;
  /** The run whose journal gets the result. */
  readonly run: RunId;
}

/**
 * Runs a flow's steps for a node without side effects, on a record that is never stored. Stops if the operation could not
 * begin. At any later wait, logs what the flow would wait for, and continues as if the wait were over.
 */
export async function performDryRun(
  { nodeId, intent, run }: DryRun,
  { flow, ports, config }: { readonly flow: Flow; readonly ports: Ports; readonly config: Config },
): Promise<void> {
  const stored = await ports.nodes.get(nodeId);
  const beginning = { nodeId, flow: flow.name, now: ports.clock.now(), newId: ports.newId };
  const merged = mergeIntent(stored, intent, beginning);
  const record = merged?.flow === flow.name ? merged : mergeIntent(undefined, intent, beginning);
  const pass = new flow.passClass(record as NodeRecord, ports, config, () => "observe");
  pass.isDryRun = true;
  pass.begin("read the request");
  const isBusy = stored && !stored.finished && merged !== record;
  const busy = isBusy ? again(0, `${stored.flow} is handling the node`) : undefined;
  // heal-node's dry run has no verdict: it reports the diagnosis and every action that would follow.
  const hasVerdict = flow.name !== "heal-node";
  if (busy && !hasVerdict) pass.saw(`would wait, or not begin at all: ${busy.why}`);
  const first = await runWithoutEffects(flow, pass, hasVerdict);
  if (hasVerdict) {
    const begins = pass.lines.findIndex(({ kind }) => kind === "would");
    if (busy && begins >= 0) pass.lines.splice(begins);
    const { at = pass.now, step = pass.step } = pass.lines[0] ?? {};
    pass.lines.unshift({
      at,
      step,
      kind: "saw",
      tookMilliseconds: 0,
      ...verdictOf(busy ?? first, pass),
    });
  }
  pass.saw(DRY_RUN_LAST_LINE, CODES.dryRunFinished);
  await ports.journal.write(pass.journal.map((line) => ({ ...line, run })));
}

type Stop = Again | Finish<Outcome>;

/** @returns the wait or finish that precedes the first change, if `stopsIfBlocked` is set. */
async function runWithoutEffects(
  flow: Flow,
  pass: Pass,
  stopsIfBlocked: boolean,
): Promise<Stop | undefined> {
  for (const step of flow.steps(pass)) {
    const result = await attempt(step, pass);
    if (result.kind === "next") continue;
    // After the first change, the flow waits only for effects that a dry run never has.
    if (stopsIfBlocked && !pass.lines.some(({ kind }) => kind === "would")) return result;
    if (result.kind === "finish")
      return void pass.saw(`would end, ${result.outcome}: ${result.why}`);
    pass.saw(`would wait: ${result.why}${result.detail ? `, ${result.detail}` : ""}`);
    // The remaining steps need the Nomad node.
    if (!pass.node) break;
  }
  return undefined;
}

function verdictOf(stop: Stop | undefined, { lines }: Pass): Pick<Line, "text" | "code" | "why"> {
  if (!stop) return { text: "verdict: would go ahead" };
  if (stop.kind === "finish" && stop.outcome === "released")
    return { text: "verdict: nothing to change" };
  const { detail, code } = stop.kind === "again" ? stop : {};
  const why = detail ? `${stop.why}, ${detail}` : stop.why;
  const isInMoves = code === CODES.blockedByJob && lines.some(({ move }) => move?.blocker);
  return {
    text: `verdict: blocked: ${why}`,
    code: CODES.dryRunBlocked,
    ...(!isInMoves && { why }),
  };
}
