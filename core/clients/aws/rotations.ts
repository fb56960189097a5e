import type { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import type { RotationName } from "../../contracts/config/rotation.ts";
import { encode } from "../../contracts/stored/codec.ts";
import { RotationItem } from "../../contracts/stored/rotation-item.ts";
import { ROTATIONS_PARTITION, TABLE } from "../../contracts/stored/table.ts";
import type { Records } from "../../engine/ports/index.ts";
import { createVersionedRecords } from "./dynamodb.ts";

/** The records of rotations, read consistently. They never expire. */
export function createRotationRecords(
  client: DynamoDBDocumentClient,
  table: string,
): Records<RotationName, Readonly<RotationItem>> {
  return createVersionedRecords<RotationName, Readonly<RotationItem>>(client, table, {
    key,
    idOf: ({ name }) => name,
    toItem: (record) => ({ ...key(record.name), ...encode(RotationItem, record) }),
    schema: RotationItem,
  });
}

function key(name: RotationName): Record<"pk" | "sk", string> {
  return { [TABLE.partitionKey]: ROTATIONS_PARTITION, [TABLE.sortKey]: name };
}
