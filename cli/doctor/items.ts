import { paginateScan } from "@aws-sdk/lib-dynamodb";
import type * as z from "zod";
import { BreakerItem, BudgetItem } from "../../core/clients/aws/records.ts";
import { TrialsItem } from "../../core/clients/aws/trials.ts";
import {
  CAPACITY_ITEM,
  CapacityItem,
  RESTARTS_ITEM,
  RestartsItem,
} from "../../core/contracts/stored/capacity.ts";
import {
  FAILED_LAUNCHES_ITEM,
  FailedLaunchesItem,
} from "../../core/contracts/stored/failed-launches.ts";
import {
  FIRST_START_ITEM,
  FirstStartItem,
  FirstStartLine,
} from "../../core/contracts/stored/first-start.ts";
import type { Raw } from "../../core/contracts/stored/formats.ts";
import { JOBS_ITEM, JobsItem } from "../../core/contracts/stored/jobs.ts";
import {
  LOCAL_DATA_ITEM,
  LOST_DATA_ITEM,
  LocalDataItem,
  LostDataItem,
} from "../../core/contracts/stored/local-data.ts";
import { ModeItem } from "../../core/contracts/stored/mode.ts";
import { NodeItem } from "../../core/contracts/stored/node-item.ts";
import {
  NotificationItem,
  REPORTED_PROBLEMS_ITEM,
  ReportedProblemsItem,
} from "../../core/contracts/stored/notification-item.ts";
import {
  RotationItem,
  RotationLine,
  WatchItem,
} from "../../core/contracts/stored/rotation-item.ts";
import { RunItem, RunLine } from "../../core/contracts/stored/run-item.ts";
import {
  SERVER_HEALTH_ITEM,
  SERVER_PROTECTION_ITEM,
  ServerHealth,
  ServerProtection,
} from "../../core/contracts/stored/server-health.ts";
import {
  SERVICES_ITEM,
  SERVICES_SEEN_ITEM,
  ServicesItem,
  ServicesSeenItem,
} from "../../core/contracts/stored/services.ts";
import { SweepItem } from "../../core/contracts/stored/sweep-item.ts";
import {
  BREAKER_SORT_KEYS,
  BUDGET_SORT_KEY,
  CONTROL_ITEM,
  JobLine,
  JournalItem,
  LineItem,
  NODE_RECORD_SORT_KEY,
  NOTIFICATIONS_PARTITION,
  ROTATIONS_PARTITION,
  RUNS_PARTITION,
  SETUP_ITEM,
  SetupItem,
  SWEEP_ITEM,
  TABLE,
  TRIALS_SORT_KEY,
  WATCH_ITEM,
} from "../../core/contracts/stored/table.ts";
import { fromStored, UnreadableItem } from "../../core/engine/stored.ts";
import type { TableConnection } from "../../views/sources/table.ts";
import { ok, type Result, wrong } from "./finding.ts";

const MAX_LISTED = 20;
const FIX =
  "deploy the version of Drover that wrote the item, or repair the item: drover docs alarms unreadable-item";

/** Reads the whole table, page by page, and names the items that this version can't read. */
export async function checkItems({ documents, table }: TableConnection): Promise<Result[]> {
  const problems: string[] = [];
  for await (const { Items = [] } of paginateScan({ client: documents }, { TableName: table })) {
    problems.push(...Items.flatMap((item) => problemOf(item) ?? []));
  }
  if (problems.length === 0) return [ok("this version can read all items of the table")];
  const { length: more } = problems.splice(MAX_LISTED);
  if (more > 0) problems.push(`${more} more items can't be read`);
  return problems.map((problem) => wrong(problem, FIX));
}

function problemOf(item: Raw): string | undefined {
  const schema = schemaOf(item);
  try {
    if (schema) fromStored(schema, item);
    return undefined;
  } catch (error) {
    if (error instanceof UnreadableItem) return error.message;
    throw error;
  }
}

/** The schema of each kind of item. A kind is identified by the part of each key before its first `#`. */
const KINDS: readonly (readonly [{ readonly pk: string; readonly sk?: string }, z.ZodType])[] = [
  [{ pk: "node", sk: NODE_RECORD_SORT_KEY }, NodeItem],
  [{ pk: "node", sk: "journal" }, JournalItem],
  [{ pk: "job", sk: "journal" }, JobLine],
  [{ pk: ROTATIONS_PARTITION }, RotationItem],
  [{ pk: "rotation", sk: "journal" }, RotationLine],
  [{ pk: RUNS_PARTITION }, RunItem],
  [{ pk: "run", sk: "journal" }, RunLine],
  [FIRST_START_ITEM, FirstStartItem],
  [{ pk: FIRST_START_ITEM.pk, sk: "journal" }, FirstStartLine],
  [{ pk: NOTIFICATIONS_PARTITION }, NotificationItem],
  [REPORTED_PROBLEMS_ITEM, ReportedProblemsItem],
  [{ pk: "pool", sk: BUDGET_SORT_KEY }, BudgetItem],
  ...Object.values(BREAKER_SORT_KEYS).map((sk) => [{ pk: "group", sk }, BreakerItem] as const),
  [FAILED_LAUNCHES_ITEM, FailedLaunchesItem],
  [SETUP_ITEM, SetupItem],
  [{ pk: "group", sk: TRIALS_SORT_KEY }, TrialsItem],
  [LOCAL_DATA_ITEM, LocalDataItem],
  [CONTROL_ITEM, ModeItem],
  [SWEEP_ITEM, SweepItem],
  [SERVER_HEALTH_ITEM, ServerHealth],
  [SERVER_PROTECTION_ITEM, ServerProtection],
  [WATCH_ITEM, WatchItem],
  [JOBS_ITEM, JobsItem],
  [SERVICES_ITEM, ServicesItem],
  [SERVICES_SEEN_ITEM, ServicesSeenItem],
  [CAPACITY_ITEM, CapacityItem],
  [LOST_DATA_ITEM, LostDataItem],
  [RESTARTS_ITEM, RestartsItem],
  [{ pk: CAPACITY_ITEM.pk, sk: "journal" }, LineItem],
];

/** The schema of an item; undefined for a kind that this version never parses. */
export function schemaOf(item: Raw): z.ZodType | undefined {
  const [pk, sk] = [TABLE.partitionKey, TABLE.sortKey].map(
    (key) => String(item[key]).split("#")[0],
  );
  return KINDS.find(([key]) => key.pk === pk && (key.sk ?? sk) === sk)?.[1];
}
