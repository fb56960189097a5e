import type {
  RotationItem,
  WatchedItem,
  WatchItem,
} from "../core/contracts/stored/rotation-item.ts";
import { formatTime, secondsBetween } from "../core/contracts/util/time.ts";
import { formatDuration } from "./format.ts";
import { isCurrent } from "./freshness.ts";

export type CredentialRow = Readonly<
  Record<"name" | "kind" | "age" | "next" | "state" | "waitsFor", string>
>;

/** A rotation as a table row. */
export function rotationRow(record: RotationItem, now: Date): CredentialRow {
  const { name, kind } = record;
  const since = currentSince(record);
  const age = since ? formatDuration(secondsBetween(since, now)) : "-";
  return {
    name,
    kind,
    age,
    next: next(record, now),
    state: stateOf(record, now),
    waitsFor: waitsFor(record),
  };
}

function next(record: RotationItem, now: Date): string {
  const { plan, attempt, nothingSince } = record;
  if (attempt) return "in progress";
  // Drover creates the first value itself, even if Secrets Manager starts the later rotations.
  if (nothingSince) return "due";
  if (!plan) return "-";
  const since = currentSince(record);
  // Credentials of unknown age are due at once.
  const left = since ? plan.everySeconds - secondsBetween(since, now) : 0;
  const when = left > 0 ? `in ${formatDuration(left)}` : "due";
  return plan.startedBy === "schedule" ? when : `${when}, by Secrets Manager`;
}

/** What a rotation does at each step that can wait. */
const STEPS: Readonly<Record<string, string>> = {
  "know-current": "checking the old credential",
  test: "testing",
  settle: "publishing",
  promote: "publishing",
  tell: "notifying consumers",
  "verify-use": "awaiting consumers",
  issue: "switching the issuer",
  reissue: "reissuing certificates",
  grace: "grace period",
  "revoke-old": "revoking",
  restore: "publishing",
  "tell-old": "notifying consumers",
  "revoke-new": "revoking",
};

function stateOf(record: RotationItem, now: Date): string {
  const { attempt, waiting, last, current, nothingSince } = record;
  const step = waiting ? (STEPS[waiting.step] ?? "in progress") : "starting";
  if (attempt?.takenBack) return `rolling back: ${step}`;
  if (attempt) return describeRotationFailure(record, undefined) ? "failing" : step;
  if (nothingSince) return "empty";
  if (current?.expiresAt && current.expiresAt <= now) return "expired";
  return last?.outcome ?? (current ? "never rotated" : "unknown");
}

function waitsFor({ attempt, waiting, last, current, nothingSince }: RotationItem): string {
  if (attempt) return attempt.takenBack?.why ?? waiting?.why ?? "-";
  if (last?.outcome === "taken-back") return last.why;
  if (nothingSince) return "waits for its first value";
  return current?.expiresAt ? `expires ${formatTime(current.expiresAt)}` : "-";
}

/** Why a rotation's attempt or its last scheduled check fails. A rotation that has succeeded since that check disproves it. */
export function describeRotationFailure(
  { name, attempt, waiting, rotatedAt }: RotationItem,
  watch: WatchItem | undefined,
): string | undefined {
  if (attempt?.takenBack) return attempt.takenBack.why;
  // The step `mint` waits only after a failure.
  if (attempt && (attempt.awaySince || waiting?.step === "mint")) return waiting?.why;
  const workedAt = attempt?.testedAt ?? rotatedAt;
  if (!watch || (workedAt && workedAt > watch.lookedAt)) return undefined;
  return watch.unchecked?.find((each) => each.name === name)?.why;
}

/** Since when the current credential is in use, if that is known. */
function currentSince({ rotatedAt, current }: RotationItem): Date | undefined {
  return rotatedAt ?? current?.createdAt;
}

/** If the last check is older than this, two consecutive checks were missed. */
const CHECK_IS_FRESH_SECONDS = 900;

/** The row of a credential that is watched but not rotated, with the same columns. */
export function watchedRow(
  credential: WatchedItem,
  { lookedAt }: WatchItem,
  now: Date,
): CredentialRow {
  const { name, kind, state, createdAt, expiresAt, why } = credential;
  const age = createdAt ? formatDuration(secondsBetween(createdAt, now)) : "-";
  const checked = secondsBetween(lookedAt, now);
  const isFresh = isCurrent({ at: lookedAt }, CHECK_IS_FRESH_SECONDS, now);
  const end = expiresAt ? `expires ${formatTime(expiresAt)}` : "-";
  return {
    name,
    kind,
    age,
    next: "not rotated",
    state: isFresh ? state : `${state}, ${formatDuration(checked)} ago`,
    waitsFor: why ?? end,
  };
}
