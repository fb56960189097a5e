import {
  EventBridgeClient,
  PutEventsCommand,
  type PutEventsRequestEntry,
} from "@aws-sdk/client-eventbridge";
import { EVENTS, kindOf } from "../core/contracts/events/events.ts";
import { replayEntry } from "../core/contracts/events/replay.ts";
import { UserError } from "../views/errors.ts";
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
 * @throws {UserError} if the bus refuses the event.
 */
export async function putOnBus(entry: PutEventsRequestEntry): Promise<string> {
  const response = await openClient(EventBridgeClient).send(
    new PutEventsCommand({ Entries: [entry] }),
  );
  const [result] = response.Entries ?? [];
  if (result?.EventId) return result.EventId;
  const why = `${result?.ErrorCode}: ${result?.ErrorMessage}`;
  throw new UserError(
    `${entry.EventBusName} refused the event: ${why} (check --bus, DROVER_BUS or the configuration)`,
  );
}
