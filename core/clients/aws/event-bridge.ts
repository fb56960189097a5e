import { type EventBridgeClient, PutEventsCommand } from "@aws-sdk/client-eventbridge";
import type { Outcomes } from "../../cluster/ports/index.ts";
import { FindingDetail, OutcomeDetail } from "../../contracts/events/outcomes.ts";
import { FINDING_DETAIL_TYPE, OUTCOME_DETAIL_TYPE, OUTCOME_SOURCE } from "../../contracts/names.ts";
import { encode } from "../../contracts/stored/codec.ts";
import { redactIn } from "../../contracts/util/text.ts";
import { FailedEntry, sdkCall } from "./sdk.ts";

export function createOutcomes(client: EventBridgeClient, bus: string): Outcomes {
  return {
    tell: async (news) => {
      const detail = encode(OutcomeDetail, { ...news, seen: [...news.seen] });
      await putEvent(client, bus, { detailType: OUTCOME_DETAIL_TYPE, detail, at: news.at });
    },
    report: async (finding) => {
      const detail = encode(FindingDetail, finding);
      await putEvent(client, bus, { detailType: FINDING_DETAIL_TYPE, detail, at: finding.at });
    },
  };
}

interface DroverEvent {
  /** @default the source of outcome events */
  readonly source?: string;
  readonly detailType: string;
  /** At most 256 KiB, with the rest of the event, as JSON. */
  readonly detail: unknown;
  readonly at: Date;
}

/** Puts one event on a bus. @returns its id. @throws {PortError} of system `events`. */
export async function putEvent(
  client: EventBridgeClient,
  bus: string,
  { source = OUTCOME_SOURCE, detailType, detail, at }: DroverEvent,
): Promise<string> {
  const entry = {
    EventBusName: bus,
    Source: source,
    DetailType: detailType,
    Detail: JSON.stringify(detail, redactIn),
    Time: at,
  };
  return sdkCall("events", "events:PutEvents", async () => {
    const { Entries } = await client.send(new PutEventsCommand({ Entries: [entry] }));
    const [result] = Entries ?? [];
    if (result?.EventId) return result.EventId;
    const { ErrorCode = "NoEventId", ErrorMessage = "the event bus did not accept the event" } =
      result ?? {};
    throw new FailedEntry(ErrorCode, ErrorMessage);
  });
}
