import type { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import type { RestartLog } from "../../cluster/ports/index.ts";
import {
  CAPACITY_ITEM,
  CapacityItem,
  RESTART_INTERVAL_SECONDS,
  RESTARTS_ITEM,
  type Restart,
  RestartsItem,
} from "../../contracts/stored/capacity.ts";
import { encode } from "../../contracts/stored/codec.ts";
import { LineItem, TABLE } from "../../contracts/stored/table.ts";
import { addSeconds, secondsBetween } from "../../contracts/util/time.ts";
import type { Clock, Records } from "../../engine/ports/index.ts";
import { createSharedItems, createVersionedRecords } from "./dynamodb.ts";
import { createJournalWriter, type JournalOptions } from "./records.ts";

/** The state of the function scale-pools: the jobs that wait for capacity, and the nodes that could be removed. */
export function createCapacityRecord(
  client: DynamoDBDocumentClient,
  table: string,
): Records<"capacity", CapacityItem> {
  return createVersionedRecords<"capacity", CapacityItem>(client, table, {
    key: () => CAPACITY_ITEM,
    idOf: () => "capacity",
    toItem: (record) => ({ ...encode(CapacityItem, record), ...CAPACITY_ITEM }),
    schema: CapacityItem,
  });
}

/** Writes the journal that `drover history capacity` shows. */
export function createCapacityJournal(
  client: DynamoDBDocumentClient,
  options: JournalOptions,
): ReturnType<typeof createJournalWriter<LineItem>> {
  return createJournalWriter(client, options, (line) => ({
    ...encode(LineItem, line),
    [TABLE.partitionKey]: CAPACITY_ITEM.pk,
  }));
}

/** A DynamoDB item holds at most 400 KB. The oldest restarts are dropped first. */
const MAX_RESTARTS = 1_000;

/** The latest restart that a drain has caused for each task group. drain-client writes the log, and scale-pools reads it. */
export function createRestartLog(
  client: DynamoDBDocumentClient,
  table: string,
  clock: Clock,
): RestartLog {
  const change = createSharedItems(client, table, RestartsItem, "the list of restarts");
  const recent = (all: readonly Restart[] = []): Restart[] =>
    all.filter(
      ({ stoppedAt }) => secondsBetween(stoppedAt, clock.now()) < RESTART_INTERVAL_SECONDS,
    );
  return {
    recent: () => change(RESTARTS_ITEM, (stored) => ({ answer: recent(stored?.restarts) })),
    add: (added) =>
      change(RESTARTS_ITEM, (stored) => {
        const all = [...recent(stored?.restarts), ...added]
          .map(({ job, group, stoppedAt }) => ({ job, group, stoppedAt }))
          .sort((a, b) => b.stoppedAt.getTime() - a.stoppedAt.getTime());
        const services = Map.groupBy(all, ({ job, group }) => `${group} ${job}`);
        const restarts = [...services.values()].flatMap(([latest]) => latest ?? []);
        const content = { restarts: restarts.slice(0, MAX_RESTARTS) };
        const expiresAt = addSeconds(clock.now(), RESTART_INTERVAL_SECONDS);
        return { answer: undefined, write: { content, expiresAt } };
      }),
  };
}
