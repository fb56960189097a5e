import type { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import { CAPACITY_ITEM, CapacityItem } from "../../contracts/capacity.ts";
import { encode } from "../../contracts/codec.ts";
import type { Records } from "../../engine/ports/index.ts";
import { createVersionedRecords } from "./dynamodb.ts";

/** The record of scale-pools: the jobs that wait, and the nodes that are unneeded. */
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
