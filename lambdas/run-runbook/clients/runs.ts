import { type DynamoDBDocumentClient, QueryCommand } from "@aws-sdk/lib-dynamodb";
import * as z from "zod";
import { createVersionedRecords } from "../../clients/aws/dynamodb.ts";
import { createLines, type JournalOptions } from "../../clients/aws/records.ts";
import { sdkCall } from "../../clients/aws/sdk.ts";
import type { RunId } from "../../contracts/ids.ts";
import { RunItem, RunLine } from "../../contracts/run-item.ts";
import {
  JOURNAL_SORT_KEY_PREFIX,
  RUNS_PARTITION,
  runPartition,
  TABLE,
} from "../../contracts/table.ts";
import { allReadable } from "../../engine/stored.ts";
import type { RunRecord, Runs } from "../run.ts";

/** The records and the journal of runs in DynamoDB. A record expires with the last line of its journal. */
export function createRuns(client: DynamoDBDocumentClient, options: JournalOptions): Runs {
  const { table, retentionDays } = options;
  const records = createVersionedRecords<RunId, RunRecord>(client, table, {
    key,
    idOf: ({ id }) => id,
    toItem: (record) => ({
      ...z.encode(RunItem, record),
      ...key(record.id),
      ...(record.finished && {
        [TABLE.expiresAt]:
          Math.floor(record.finished.at.getTime() / 1_000) + retentionDays * 86_400,
      }),
    }),
    fromItem: (item) => RunItem.parse(item),
  });
  const { write } = createLines<RunLine>(client, options, (line) => ({
    ...z.encode(RunLine, line),
    [TABLE.partitionKey]: runPartition(line.run),
  }));

  async function readPartition(partition: string): Promise<Record<string, unknown>[]> {
    const items: Record<string, unknown>[] = [];
    let from: Record<string, unknown> | undefined;
    do {
      const command = new QueryCommand({
        TableName: table,
        KeyConditionExpression: "#pk = :partition",
        ExpressionAttributeNames: { "#pk": TABLE.partitionKey },
        ExpressionAttributeValues: { ":partition": partition },
        ConsistentRead: true,
        ExclusiveStartKey: from,
      });
      const page = await sdkCall("dynamodb", "dynamodb:Query", () => client.send(command));
      items.push(...(page.Items ?? []));
      from = page.LastEvaluatedKey;
    } while (from);
    return items;
  }

  return {
    ...records,
    write,
    async unfinished() {
      const all = await readPartition(RUNS_PARTITION);
      return allReadable(RunItem, all).filter(({ finished }) => !finished);
    },
    async journal(id) {
      const items = await readPartition(runPartition(id));
      const lines = items.filter((item) =>
        String(item[TABLE.sortKey]).startsWith(JOURNAL_SORT_KEY_PREFIX),
      );
      return allReadable(RunLine, lines);
    },
  };
}

function key(id: RunId) {
  return { [TABLE.partitionKey]: RUNS_PARTITION, [TABLE.sortKey]: id };
}
