import {
  EventBridgeClient,
  PutEventsCommand,
  type PutEventsRequestEntry,
} from "@aws-sdk/client-eventbridge";
import { EVENTS, kindOf } from "../core/contracts/events/events.ts";
import { replayEntry } from "../core/contracts/events/replay.ts";
import { explain, UserError } from "../views/errors.ts";
import { openClient } from "../views/sources/aws.ts";

export type EventObject = Readonly<Record<string, unknown>>;

/**
 * Builds an event's `PutEvents` entry. An event of a kind that is published directly on Drover's bus is sent unchanged.
 * Any other, such as an AWS event, is wrapped in a replay event.
 */
export function busEntry(event: EventObject, busName: string): PutEventsRequestEntry {
  if (!belongsOnBus(event)) return replayEntry(event, busName);
  const { source, "detail-type": detailType, detail, resources, time } = event;
  return {
    EventBusName: busName,
    Source: String(source),
    DetailType: String(detailType),
    Detail: JSON.stringify(detail ?? {}),
    ...(Array.isArray(resources) && { Resources: resources.map(String) }),
    ...(typeof time === "string" && !Number.isNaN(Date.parse(time)) && { Time: new Date(time) }),
  };
}

// An unknown detail type is wrapped even if its source is Drover's, since no rule would match the unwrapped event.
function belongsOnBus(event: EventObject): boolean {
  const kind = kindOf(event);
  return kind !== undefined && "bus" in EVENTS[kind];
}

/**
 * Puts an event on its bus.
 * @returns the event id.
 * @param ifUncertain what the user can do if the event may have arrived.
 * @throws {UserError} if the bus refuses the event, or its answer is lost.
 */
export async function putOnBus(
  entry: PutEventsRequestEntry,
  ifUncertain = "Check before you send it again",
): Promise<string> {
  const response = await openClient(EventBridgeClient)
    .send(new PutEventsCommand({ Entries: [entry] }))
    .catch((cause: unknown) => {
      if (!(cause instanceof Error && mayHaveArrived(cause))) throw cause;
      throw new UserError(
        `the request may have reached Drover. ${ifUncertain}. AWS has not confirmed it: ${explain(cause)}`,
      );
    });
  const [result] = response.Entries ?? [];
  if (result?.EventId) return result.EventId;
  const why = `${result?.ErrorCode}: ${result?.ErrorMessage}`;
  throw new UserError(
    `${entry.EventBusName} refused the event: ${why} (check --bus, DROVER_BUS or the configuration)`,
  );
}

/** A refusal, an unknown host and a closed port show that a request has had no effect. These errors do not. */
function mayHaveArrived(error: Error): boolean {
  const { code, $fault } = error as { code?: string; $fault?: string };
  const text = `${code} ${error.name} ${error.message}`;
  return $fault === "server" || /ECONNRESET|EPIPE|ETIMEDOUT|TimeoutError|hang up/.test(text);
}
