import type { Answer, Delivery } from "./ports.ts";

export function hasFailed({ result }: Delivery): boolean {
  return result !== undefined && result !== "success" && result !== "gone";
}

/** Whether nothing is known to have reached the consumer. */
export function isUnsent({ result, commandId, wrapping }: Delivery): boolean {
  return result === undefined && commandId === undefined && wrapping === undefined;
}

/**
 * Whether the delivery may have reached the consumer. False only if every try is known to have failed. A delivery without
 * `output` may have arrived: a pass crashed while sending it.
 */
export function mayHaveArrived(delivery: Delivery): boolean {
  return !isUnsent(delivery) || delivery.isUncertain === true || delivery.output === undefined;
}

/** Whether a command may be running on the consumer now. */
export function isCommandRunning(delivery: Delivery): boolean {
  return delivery.consumers === "reload" && !delivery.result && mayHaveArrived(delivery);
}

/** A finished delivery keeps only its result: a record has hundreds, and a DynamoDB item is limited to 400 KB. */
export function withAnswer(
  { consumers, nodeId, at, isUncertain }: Delivery,
  answer: Answer,
): Delivery {
  const { result } = answer;
  if (result === "success" || result === "gone") return { consumers, nodeId, result };
  return { consumers, nodeId, ...(at && { at }), ...(isUncertain && { isUncertain }), ...answer };
}

export function namesOf(deliveries: readonly Delivery[]): string {
  return shortened([...new Set(deliveries.map(({ nodeId }) => nodeId))]).join(", ");
}

/** Names each consumer with its problem and its output; empty if there is no delivery. */
export function describe(deliveries: readonly Delivery[], problem: string): string {
  const texts = deliveries.map(({ nodeId, result, output = "" }) => {
    const how = result ? ` (${result})` : "";
    return `${nodeId} ${problem}${how}${output.trim() && `: ${output.trim()}`}`;
  });
  return shortened(texts).join("; ");
}

/** Hundreds of names would fit neither into the record nor into an event. */
const MAX_NAMED = 10;

function shortened(texts: readonly string[]): readonly string[] {
  const more = texts.length - MAX_NAMED;
  return more > 0 ? [...texts.slice(0, MAX_NAMED), `and ${more} more`] : texts;
}
