import type { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import { createJournalWriter, type JournalOptions } from "../../../core/clients/aws/records.ts";
import { encode } from "../../../core/contracts/stored/codec.ts";
import { CODES, JobLine, jobPartition, TABLE } from "../../../core/contracts/stored/table.ts";
import { redact } from "../../../core/contracts/util/text.ts";

/** Writes the journals of jobs, which `drover outcomes` and a job's page show. */
export function createJobJournal(
  client: DynamoDBDocumentClient,
  options: JournalOptions,
): ReturnType<typeof createJournalWriter<JobLine>> {
  return createJournalWriter(client, options, (line) => ({
    ...encode(JobLine, { ...line, why: redact(line.why) }),
    code: CODES.job,
    [TABLE.partitionKey]: jobPartition(line),
  }));
}
