import { CODES, JOURNAL_SORT_KEY_PREFIX, ROTATIONS_PARTITION, TABLE } from "./table.ts";

/**
 * The formats of items and queue messages, and all migrations between them. CONTRIBUTING.md has the rules for
 * changing a format.
 */

/** The `version` of package.json. Releases before 0.4.0 did not record theirs. */
export const RELEASE = "0.6.0";

/** The format that this version writes. */
export const FORMAT = 3;

/** An item or the body of a message, before a schema has checked it. */
export type Raw = Readonly<Record<string, unknown>>;

interface Migration {
  /** It applies to all formats before this one. */
  readonly to: number;
  /** It must leave alone what is migrated already: after a rollback, new fields come with an old format. */
  readonly migrate: (raw: Raw) => Raw;
}

const OF_ITEMS: readonly Migration[] = [
  { to: 2, migrate: addBrokenTestAt },
  { to: 2, migrate: confirmNewRootVolume },
  { to: 3, migrate: addCodeToWait },
  { to: 3, migrate: addCodeToLine },
];

const OF_MESSAGES: readonly Migration[] = [{ to: 2, migrate: renameTidy }];

/** An item in today's format. One of a newer format stays as it is. */
export function migrateItem(item: Raw): Raw {
  return migrateWith(OF_ITEMS, item, item[TABLE.format]);
}

/** The body of a message in today's format. @param format its message attribute of that name. */
export function migrateMessage(body: Raw, format: string | undefined): Raw {
  return migrateWith(OF_MESSAGES, body, format);
}

function migrateWith(migrations: readonly Migration[], raw: Raw, format: unknown): Raw {
  // Formats 1 and 2 did not name themselves.
  const from = Number(format) || 1;
  return migrations.reduce(
    (before, { to, migrate }) => (from < to ? migrate(before) : before),
    raw,
  );
}

/** Whether a value is an object with fields, as opposed to a list or a date. */
export function isRaw(value: unknown): value is Raw {
  return Object.prototype.toString.call(value) === "[object Object]";
}

function addBrokenTestAt(item: Raw): Raw {
  const { attempt, [TABLE.partitionKey]: partition } = item;
  if (partition !== ROTATIONS_PARTITION || !isRaw(attempt) || !isRaw(attempt.tests)) return item;
  const brokenTestAt = attempt.tests.begunAt ?? attempt.tests.brokeOffAt;
  return { ...item, attempt: { brokenTestAt, ...attempt } };
}

/** join-client takes over an instance with a new root volume only if the intent is `confirmed`. */
function confirmNewRootVolume(item: Raw): Raw {
  const { intents, finished } = item;
  const isReplaced = isRaw(finished) && finished.outcome === "root-volume-replaced";
  if (!isReplaced || !Array.isArray(intents)) return item;
  const confirm = (intent: unknown) =>
    isRaw(intent) && intent.reason === "root-volume-hook" ? { ...intent, confirmed: true } : intent;
  return { ...item, intents: intents.map(confirm) };
}

function renameTidy(body: Raw): Raw {
  const isTidy = isRaw(body.ask) && body.ask.kind === "tidy";
  return isTidy ? { ...body, ask: { kind: "remove-orphans" } } : body;
}

/** The sentences that formats 1 and 2 had instead of codes. Rewording today's texts must not change them. */
const SENTENCES: ReadonlyMap<unknown, string> = new Map([
  ["the replaced instances need healthy successors", CODES.replacements],
  ["the first successor has to stay healthy for some time", CODES.settling],
  ["the cluster is set up", CODES.setUp],
  ["waits: the cluster is set up", CODES.setUp],
  ["this was a dry run: nothing was changed", CODES.dryRunFinished],
]);

/** In formats 1 and 2, the last line of a piece of work begins with this. `OUTCOME: WHY` follows. */
export const FINISHED_WITHOUT_CODE = "finished, ";

function addCodeToWait(item: Raw): Raw {
  const { waiting } = item;
  if (!isRaw(waiting) || !SENTENCES.has(waiting.why)) return item;
  return { ...item, waiting: { code: SENTENCES.get(waiting.why), ...waiting } };
}

function addCodeToLine(item: Raw): Raw {
  const { text, [TABLE.sortKey]: key } = item;
  if (typeof text !== "string" || !String(key).startsWith(JOURNAL_SORT_KEY_PREFIX)) return item;
  if (SENTENCES.has(text)) return { code: SENTENCES.get(text), ...item };
  if (!text.startsWith(FINISHED_WITHOUT_CODE)) return item;
  const [outcome, why = ""] = text.slice(FINISHED_WITHOUT_CODE.length).split(/: (.*)/s);
  return { code: CODES.finished, outcome, why, ...item };
}
