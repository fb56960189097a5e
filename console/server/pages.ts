import { parseMessage, UnparsableMessage } from "../../core/contracts/events/messages.ts";
import type { RunbookName } from "../../core/contracts/events/runbooks.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { counted, oneLine } from "../../core/contracts/util/text.ts";
import { tabulate } from "../../views/format.ts";
import type { DescribedNode } from "../../views/node-states.ts";
import { rotationRow, watchedRow } from "../../views/rotations.ts";
import { peekDeadLetters } from "../../views/sources/dead-letters.ts";
import { type Journal, openJournals } from "../../views/sources/journals.ts";
import { polled, type Source } from "../../views/sources/source.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import { UNPLACED_COLUMNS, unplacedJobs } from "../../views/unplaced.ts";
import type { Action, Cell, Line, Page, Section, Text, Tone } from "./view.ts";

/** A page that a browser has open. */
export interface OpenPage {
  /** What is read for this page alone. */
  readonly sources: readonly Source<unknown>[];
  show(nodes: readonly DescribedNode[], now: Date): Page | null;
}

/** The address of a page in the browser. */
export const pathOf = (list: string, id: string) => `#/${list}/${encodeURIComponent(id)}`;

/** A button for a runbook, with the fields that are filled in already. */
export const action = (label: string, runbook: RunbookName, fields: Action["fields"]): Action => ({
  label,
  runbook,
  fields,
});

export const link = (list: string, id: string): Text => ({ text: id, href: pathOf(list, id) });
export const time = (at: Date): Cell => ({ at: at.getTime() });

const TONES: Readonly<Record<string, Tone>> = {
  done: "ok",
  rotated: "ok",
  lives: "ok",
  running: "busy",
  requested: "busy",
  stopping: "warn",
  stopped: "warn",
  incomplete: "warn",
  blocked: "warn",
  "taken-back": "warn",
  expiring: "warn",
  failing: "warn",
  refused: "bad",
  failed: "bad",
  expired: "bad",
  dead: "bad",
};
export const badge = (text: string): Text => ({ text, tone: TONES[text] ?? "idle" });

/**
 * A card with the answer of a source, or with why there is none.
 * @param ifNothing is said when the source has answered, and there is nothing to show.
 */
export function card(source: Source<unknown>, section: Section, ifNothing = ""): Section {
  const { state, why = "Reading …", asOf } = source.state;
  const isEmpty = !(
    section.facts ??
    section.lines ??
    section.logs ??
    section.charts?.charts ??
    section.table?.rows
  )?.length;
  if (state === "live") return isEmpty ? { ...section, note: ifNothing } : section;
  if (state === "not-asked") return { title: section.title, note: `Not asked, because ${why}.` };
  if (!asOf) return { title: section.title, note: why };
  return stale(section, asOf);
}

/** A card with old data: it says how old, and has nothing green. */
export function stale({ facts = [], table, ...section }: Section, asOf: number): Section {
  const grey = (cell: Cell): Cell =>
    typeof cell === "object" && "tone" in cell && cell.tone === "ok"
      ? { ...cell, tone: "idle" }
      : cell;
  return {
    ...section,
    badge: { text: "stale", tone: "warn" },
    facts: [["As of", { at: asOf }], ...facts.map(([name, value]) => [name, grey(value)] as const)],
    table: table && { ...table, rows: table.rows.map((row) => row.map(grey)) },
  };
}

/** `drover history` shows the earlier ones. */
const MOST_LINES = 300;

export type Entry = Awaited<ReturnType<Journal["read"]>>[number];
/** An entry of a journal as the browser gets it. */
export const lineOf = ({ at, step, kind, text }: Entry): Line => ({
  at: at.getTime(),
  step,
  kind,
  text,
});

/** Journals as one timeline. They are read from their beginning each time, since lines can be stored out of order. */
export function timeline(open: () => readonly Journal[]): Source<Line[]> {
  return polled("History", 2, async () => {
    const lines = (await Promise.all(open().map((journal) => journal.read()))).flat().map(lineOf);
    return lines.sort((a, b) => a.at - b.at).slice(-MOST_LINES);
  });
}

/** A timeline, the latest entry first. */
export function timelineCard(source: Source<Line[]>): Section {
  const note =
    source.value?.length === MOST_LINES
      ? `The latest ${MOST_LINES} entries. The command line shows all.`
      : undefined;
  return card(
    source,
    { title: "Timeline", note, lines: source.value?.toReversed() },
    "Drover has written nothing about it.",
  );
}

/** The jobs that Nomad can't place; null if there are none. */
export function unplacedCard({ sources: { control } }: Cluster, now: Date): Section | null {
  const { capacity } = control.value ?? {};
  const { rows: jobs, note, isCurrent } = unplacedJobs(capacity, now);
  const { head, rows } = tabulate(UNPLACED_COLUMNS, jobs);
  if (rows.length === 0) return null;
  const titles = head.map((title) => title.replace(/^./, (first) => first.toUpperCase()));
  const table = { head: titles, rows, hasAdvice: true };
  const section = { title: "Jobs that Nomad can't place", note, table };
  const at = capacity?.checkedAt;
  return at && !isCurrent ? stale(section, at.getTime()) : card(control, section);
}

/** All rotations and watched credentials, or one rotation with its timeline. */
export function rotationsPage({ table, sources: { rotations } }: Cluster, only: string): OpenPage {
  const history = only
    ? timeline(() => (NodeId.safeParse(only).success ? openJournals(table, only) : []))
    : undefined;
  function show(_nodes: unknown, now: Date): Page {
    const { rotated = [], watch } = rotations.value ?? {};
    const rows = rotated
      .filter(({ name }) => !only || name === only)
      .map((record) => {
        const { name, kind, age, next, state, waitsFor } = rotationRow(record, now);
        return [
          link("rotations", name),
          badge(state),
          kind,
          age,
          next,
          waitsFor,
          action("Rotate", "Rotate", { name }),
        ];
      });
    const watched = (watch?.credentials.map((each) => watchedRow(each, watch, now)) ?? []).map(
      ({ name, kind, age, state, waitsFor }) => [name, badge(state), kind, age, waitsFor],
    );
    return {
      title: only || "Rotations",
      about:
        "Drover replaces credentials before they expire. The console never reads their values.",
      sections: [
        card(
          rotations,
          {
            title: "Rotated",
            table: { head: ["Name", "State", "Kind", "Age", "Next", "Detail", "Action"], rows },
          },
          "No rotation was found. A new one appears five minutes after its deployment.",
        ),
        history
          ? timelineCard(history)
          : card(
              rotations,
              {
                title: "Watched, but not rotated",
                table: { head: ["Name", "State", "Kind", "Age", "Detail"], rows: watched },
              },
              "No credential is watched.",
            ),
      ],
    };
  }
  return { sources: history ? [history] : [], show };
}

/** The dead-letter queues, and what some of their messages are about. */
export function deadLettersPage({ sqs, sources: { deadLetters } }: Cluster): OpenPage {
  deadLetters.expire();
  const sample = polled("Failed messages", 15, async () => {
    await deadLetters.refresh();
    const rows = (deadLetters.value ?? [])
      .filter(({ count }) => count > 0)
      .map(async ({ arn, of }) =>
        (await peekDeadLetters(sqs, arn)).map(({ body, sentAt }) => {
          const [node] = /\bm?i-[0-9a-f]{8,17}\b/.exec(body) ?? [];
          return [of, time(sentAt), node ? link("nodes", node) : "-", summaryOf(body)];
        }),
      );
    return (await Promise.all(rows)).flat();
  });
  function show(): Page {
    const queues = deadLetters.value ?? [];
    const rows = queues
      .filter(({ count }) => count > 0)
      .map(({ of, name, count }): Cell[] => [
        of,
        { text: counted(count, "message"), tone: "bad" },
        name,
        action("Redrive", "Redrive Dead Letters", { function: of }),
      ]);
    const messages = {
      title: "Messages",
      note: "Up to ten of each queue.",
      table: { head: ["Function", "Sent", "Node", "Message"], rows: sample.value ?? [] },
    };
    return {
      title: "Dead letters",
      about:
        "Messages that a function could not handle. After a redrive, Drover checks each like a new one.",
      sections: [
        card(
          deadLetters,
          {
            title: "Queues",
            table: { head: ["Function", "State", "Queue", "Action"], rows },
          },
          `No message has failed. The dead-letter queues of ${queues.map(({ of }) => of).join(", ")} are empty.`,
        ),
        ...(rows.length > 0 ? [card(sample, messages, "SQS has returned none so far.")] : []),
      ],
    };
  }
  return { sources: [sample], show };
}

/** Not the message itself: that of a hook has the token which completes it. */
function summaryOf(body: string): string {
  try {
    const message = parseMessage(body);
    return "event" in message ? message.event["detail-type"] : message.kind;
  } catch (error) {
    if (error instanceof UnparsableMessage) return `Not understood: ${oneLine(error.message, 200)}`;
    throw error;
  }
}
