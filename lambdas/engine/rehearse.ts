import type { Config } from "../contracts/config/index.ts";
import type { NodeId, RunId } from "../contracts/ids.ts";
import { CODES } from "../contracts/table.ts";
import { attempt, type Flow, Pass } from "./pass.ts";
import type { Ports } from "./ports/index.ts";
import { type Intent, mergeIntent, type NodeRecord } from "./record.ts";

/** The last line of a node's dry run. */
export const REHEARSED = "this was a dry run: nothing was changed";

/** A request whose effect on one node is to be shown. */
export interface Rehearsal {
  readonly nodeId: NodeId;
  /** What the request would add to the node's record. */
  readonly intent: Intent;
  /** The run whose journal gets the answer. */
  readonly run: RunId;
}

/**
 * Runs the steps of a flow for a node without effects, over a record that is never stored. Where the flow would wait,
 * the answer says for what, and goes on as if it had come.
 */
export async function rehearse(
  { nodeId, intent, run }: Rehearsal,
  { flow, ports, config }: { readonly flow: Flow; readonly ports: Ports; readonly config: Config },
): Promise<void> {
  const stored = await ports.nodes.get(nodeId);
  const beginning = { nodeId, flow: flow.name, now: ports.clock.now(), newId: ports.newId };
  const merged = mergeIntent(stored, intent, beginning);
  const record = merged?.flow === flow.name ? merged : mergeIntent(undefined, intent, beginning);
  const pass = new Pass(record as NodeRecord, ports, config, () => "observe");
  pass.isRehearsal = true;
  pass.begin("read the request");
  if (stored && !stored.finished && merged !== record) {
    pass.saw(`would wait, or not begin at all: ${stored.flow} works on the node`);
  }
  for (const step of flow.steps) {
    const result = await attempt(step, pass);
    if (result.kind === "again") {
      pass.saw(`would wait: ${result.why}${result.detail ? `, ${result.detail}` : ""}`);
      // Without its node nothing more can be said.
      if (!pass.node) break;
    }
    if (result.kind === "finish") {
      pass.saw(`would end, ${result.outcome}: ${result.why}`);
      break;
    }
  }
  pass.saw(REHEARSED, CODES.dryRunFinished);
  await ports.journal.write(pass.journal.map((line) => ({ ...line, run })));
}
