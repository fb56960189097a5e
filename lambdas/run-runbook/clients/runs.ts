import type { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import { createVersionedRecords, queryPartition } from "../../../core/clients/aws/dynamodb.ts";
import { createJournalWriter, type JournalOptions } from "../../../core/clients/aws/records.ts";
import type { RunId } from "../../../core/contracts/ids.ts";
import { encode } from "../../../core/contracts/stored/codec.ts";
import { RunItem, RunLine } from "../../../core/contracts/stored/run-item.ts";
import {
  CODES,
  JOURNAL_SORT_KEY_PREFIX,
  LineItem,
  nodePartition,
  RUNS_PARTITION,
  runPartition,
  TABLE,
} from "../../../core/contracts/stored/table.ts";
import { allReadable } from "../../../core/engine/stored.ts";
import type { RunRecord } from "../../../core/rolls/view.ts";
import type { Runs } from "../run.ts";

/** How long the record of a run that has rejected an image is kept: nothing else remembers the rejection. */
const REJECTION_DAYS = 365;

/** The records and the journal of runs in DynamoDB. A record expires with its journal, unless it has rejected an image. */
export function createRuns(client: DynamoDBDocumentClient, options: JournalOptions): Runs {
  const { table, retentionDays } = options;
  const daysOf = ({ patch }: RunRecord) =>
    Math.max(retentionDays, patch?.verdict === "rejected" ? REJECTION_DAYS : 0);
  const all = async () => allReadable(RunItem, await queryPartition(client, table, RUNS_PARTITION));
  const records = createVersionedRecords<RunId, RunRecord>(client, table, {
    key,
    idOf: ({ id }) => id,
    toItem: (record) => ({
      ...encode(RunItem, record),
      ...key(record.id),
      ...(record.finished && {
        [TABLE.expiresAt]:
          Math.floor(record.finished.at.getTime() / 1_000) + daysOf(record) * 86_400,
      }),
    }),
    schema: RunItem,
  });
  const { write } = createJournalWriter<RunLine>(client, options, (line) => ({
    ...encode(RunLine, line),
    [TABLE.partitionKey]: runPartition(line.run),
  }));

  async function readLines(partition: string): Promise<Record<string, unknown>[]> {
    const items = await queryPartition(client, table, partition);
    return items.filter((item) => String(item[TABLE.sortKey]).startsWith(JOURNAL_SORT_KEY_PREFIX));
  }

  return {
    ...records,
    write,
    all,
    journal: async (id) => allReadable(RunLine, await readLines(runPartition(id))),
    async whyAbandoned(id) {
      const lines = allReadable(LineItem, await readLines(nodePartition(id)));
      if (lines.some(({ code }) => code === CODES.otherCause)) return undefined;
      return lines.find(({ outcome }) => outcome === "abandoned")?.why;
    },
  };
}

function key(id: RunId) {
  return { [TABLE.partitionKey]: RUNS_PARTITION, [TABLE.sortKey]: id };
}
