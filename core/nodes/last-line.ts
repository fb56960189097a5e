import type { JournalItem } from "../contracts/stored/table.ts";
import { redact } from "../contracts/util/text.ts";
import type { Verdict } from "../health/conditions.ts";
import type { Intent, NodeRecord } from "./record.ts";

/** What `drover outcomes` has to know of an operation beside its outcome. The next operation overwrites the record. */
export function summaryOf(
  { flow, intents, progress }: NodeRecord,
  outcome: string,
): Pick<JournalItem, "reason" | "wasHealthy"> {
  if (flow === "drain-client" || flow === "drain-server") return { reason: reasonOf(intents) };
  const { condition, hasMoved } = progress.heal ?? {};
  if (hasMoved) return { reason: "Drover has moved a replica that kept failing its checks there" };
  const hadFault = condition && condition.verdict !== ("tasks-suspect" satisfies Verdict["name"]);
  const wasRequested = intents.some(({ asked }) => asked);
  return outcome === "recovered" && !hadFault && !wasRequested ? { wasHealthy: true } : {};
}

/** These follow every termination, so they are the reason only if there is no other. */
const TERMINATION: readonly Intent["reason"][] = ["terminate-hook", "state-change"];

function reasonOf(intents: readonly Intent[]): string | undefined {
  const first = intents.find(({ reason }) => !TERMINATION.includes(reason)) ?? intents[0];
  if (first?.reason === "terminate-hook") return "Auto Scaling terminates the instance";
  return first && redact(first.found ?? first.reason);
}
