import {
  EventBridgeClient,
  PutEventsCommand,
  type PutEventsRequestEntry,
} from "@aws-sdk/client-eventbridge";
import { EVENTS, kindOf } from "../core/contracts/events/events.ts";
import { replayEntry } from "../core/contracts/events/replay.ts";
import { UserError } from "../views/errors.ts";

export type EventObject = Readonly<Record<string, unknown>>;

/**
 * The `PutEvents` entry of an event: as it is if Drover's bus is where such events are put anyway,
 * else wrapped for replay.
 */
export function busEntry(event: EventObject, busName: string): PutEventsRequestEntry {
  if (!isOwn(event)) return replayEntry(event, busName);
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

// An unknown type of such a source is wrapped like any other event: no rule would match it as it is.
function isOwn(event: EventObject): boolean {
  const kind = kindOf(event);
  return kind !== undefined && "bus" in EVENTS[kind];
}

/** Puts an event on its bus. @returns its id. @throws {UserError} when the bus refuses it. */
export async function putOnBus(entry: PutEventsRequestEntry): Promise<string> {
  const answer = await new EventBridgeClient({}).send(new PutEventsCommand({ Entries: [entry] }));
  const [result] = answer.Entries ?? [];
  if (result?.EventId) return result.EventId;
  const why = `${result?.ErrorCode}: ${result?.ErrorMessage}`;
  throw new UserError(
    `${entry.EventBusName} refused it: ${why} (check --bus, DROVER_BUS or the configuration)`,
  );
}
