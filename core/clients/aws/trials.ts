import type { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import * as z from "zod";
import type { TrialKind, Trials } from "../../cluster/ports/index.ts";
import { type GroupName, NodeId } from "../../contracts/ids.ts";
import { groupPartition, TRIALS_SORT_KEY } from "../../contracts/stored/table.ts";
import { addSeconds, Instant, later, secondsBetween } from "../../contracts/util/time.ts";
import type { Clock } from "../../engine/ports/index.ts";
import { createSharedItems } from "./dynamodb.ts";

const BreakerState = z.object({
  /** The latest trial since the breaker last closed. */
  trial: z
    .object({ number: z.number(), nodeId: NodeId, at: Instant, zone: z.string().optional() })
    .optional(),
  /** When the last successful trial began. It says nothing about nodes that have failed since. */
  provenAt: Instant.optional(),
});

export const TrialsItem = z.object({
  launch: BreakerState.optional(),
  outage: BreakerState.optional(),
});

/** An instance that never joined runs nothing. A node that is cut off may still run its tasks. */
const FIRST_PAUSE_SECONDS: Readonly<Record<TrialKind, number>> = { launch: 600, outage: 1_800 };
/** Each trial doubles the pause, up to this many times. */
const MAX_DOUBLINGS = 2;
/** An older trial belongs to another fault. */
const TTL_SECONDS = 86_400;

/** The trials of the breakers: one item for each group, which exists only after a trial. */
export function createTrials(client: DynamoDBDocumentClient, table: string, clock: Clock): Trials {
  const change = createSharedItems(client, table, TrialsItem, "the trial of the group's breaker");
  const keyOf = (group: GroupName) => ({ pk: groupPartition(group), sk: TRIALS_SORT_KEY });
  return {
    ask: (kind, group, nodeId, since, zone) =>
      change<Date | undefined>(keyOf(group), (stored) => {
        const now = clock.now();
        const { trial, provenAt } = stored?.[kind] ?? {};
        const isTrial = trial?.nodeId === nodeId && trial.at > since;
        if (isTrial || (provenAt && provenAt > since)) return { answer: undefined };
        const count = trial && secondsBetween(trial.at, now) < TTL_SECONDS ? trial.number : 0;
        const first = FIRST_PAUSE_SECONDS[kind];
        const pause = first * 2 ** Math.min(count, MAX_DOUBLINGS);
        const dueAt = later(addSeconds(since, first), addSeconds(trial?.at ?? since, pause));
        if (now < dueAt) return { answer: dueAt };
        const content = {
          ...stored,
          [kind]: { provenAt, trial: { number: count + 1, nodeId, at: now, zone } },
        };
        return { answer: undefined, write: { content, expiresAt: addSeconds(now, TTL_SECONDS) } };
      }),
    isClosed: (kind, group, since) =>
      change(keyOf(group), (stored) => ({ answer: (stored?.[kind]?.provenAt ?? since) > since })),
    close: (kinds, group, readZone) =>
      change(keyOf(group), async (stored) => {
        const now = clock.now();
        const open = kinds.filter((kind) => stored?.[kind]?.trial);
        const zone = open.length > 0 ? await readZone() : undefined;
        const tried = open.filter((kind) => (stored?.[kind]?.trial?.zone ?? zone) === zone);
        if (tried.length === 0) return { answer: undefined };
        const content = { ...stored };
        for (const kind of tried) content[kind] = { provenAt: stored?.[kind]?.trial?.at };
        return { answer: undefined, write: { content, expiresAt: addSeconds(now, TTL_SECONDS) } };
      }),
  };
}
