import type { EventBridgeClient } from "@aws-sdk/client-eventbridge";
import { putEvent } from "../../../core/clients/aws/event-bridge.ts";
import { RunDetail } from "../../../core/contracts/events/outcomes.ts";
import {
  ROTATION_DETAIL_TYPE,
  ROTATION_SOURCE,
  RUN_DETAIL_TYPE,
} from "../../../core/contracts/names.ts";
import { encode } from "../../../core/contracts/stored/codec.ts";
import type { Clock } from "../../../core/engine/ports/index.ts";
import type { RunPorts } from "../run.ts";

type RunEvents = RunPorts["news"] & Pick<RunPorts["rotations"], "request">;

/** The events that runs put on Drover's bus: their own start and end, and requests for rotations. */
export function createRunEvents(client: EventBridgeClient, bus: string, clock: Clock): RunEvents {
  const rotation = { source: ROTATION_SOURCE, detailType: ROTATION_DETAIL_TYPE };
  return {
    async tell(news) {
      const detail = encode(RunDetail, news);
      await putEvent(client, bus, { detailType: RUN_DETAIL_TYPE, detail, at: news.at });
    },
    request: (detail) => putEvent(client, bus, { ...rotation, detail, at: clock.now() }),
  };
}
