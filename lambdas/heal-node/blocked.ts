import { isLive } from "../../core/cluster/services.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { redact } from "../../core/contracts/util/text.ts";
import { statusOf } from "../../core/nodes/status.ts";
import { type HealPass, noteBlockReported } from "./state.ts";

/**
 * Reports once, immediately, that a job's data blocks the replacement of a node whose services are affected. Waiting can't
 * resolve such a blocker, so the report does not wait for `events.patienceSeconds`. The replacement continues as soon as an
 * operator has removed the blocker, and the alarm stays on until then.
 * @param why the blocker that the disruption check has just found.
 */
export async function reportLastingBlock(pass: HealPass, why: string): Promise<void> {
  const { record, verdict, allocations = [] } = pass;
  const { blockers, isBlockedForGood } = statusOf(record);
  const needsPerson = isBlockedForGood && !blockers.some(({ blocker }) => blocker === "dependency");
  const hasServices = allocations.some((each) => each.jobType === "service" && isLive(each));
  if (needsPerson && hasServices && verdict.weight === "hard") await reportBlock(pass, why);
}

/** Keeps the alarm on, and tells the owner once in each operation. */
export async function reportBlock(pass: HealPass, why: string): Promise<void> {
  const { record, verdict, ports } = pass;
  if (pass.mode !== "act") return;
  ports.metrics.count(METRICS.repairBlocked);
  if (pass.healing.blockReportedAt) return;
  const { nodeId, group } = record;
  await ports.outcomes.tell({
    ...{ nodeId, group, flow: "heal-node", outcome: "reported", seen: [], at: pass.now },
    why: redact(`${verdict.why}. Drover can't replace the node: ${why}`),
  });
  pass.saw("reported that an operator has to unblock the replacement");
  noteBlockReported(pass);
}
