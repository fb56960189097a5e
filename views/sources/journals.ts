import { RotationName } from "../../core/contracts/config/rotation.ts";
import { NodeId, type RunId } from "../../core/contracts/ids.ts";
import { CAPACITY_ITEM } from "../../core/contracts/stored/capacity.ts";
import { FIRST_START_ITEM, FirstStartLine } from "../../core/contracts/stored/first-start.ts";
import { RotationLine } from "../../core/contracts/stored/rotation-item.ts";
import { RunLine } from "../../core/contracts/stored/run-item.ts";
import {
  CODES,
  JournalItem,
  LineItem,
  nodePartition,
  rotationPartition,
  runPartition,
} from "../../core/contracts/stored/table.ts";
import { UserError } from "../errors.ts";
import { openJournal, type TableConnection } from "./table.ts";

type Line = Pick<JournalItem, "at" | "step" | "kind" | "text" | "code" | "outcome">;

/** A journal that is read incrementally. */
export interface Journal {
  /** The entries since the last call. */
  read(): Promise<readonly Line[]>;
  /** Whether the operation has finished after these entries. */
  isOver(lines: readonly Line[]): boolean;
}

/**
 * All journals for a name, since an announced node and a rotation can share a name.
 * @throws {UserError} if the name is valid for neither.
 */
export function openJournals(connection: TableConnection, name: string): Journal[] {
  const nodeId = NodeId.safeParse(name);
  if (!nodeId.success) {
    throw new UserError(`${name} is not a node id: it ${nodeId.error.issues[0]?.message}`);
  }
  const rotation = RotationName.safeParse(name);
  return [
    { read: openJournal(connection, nodePartition(nodeId.data), JournalItem), isOver },
    ...(rotation.success ? [rotationJournal(connection, rotation.data)] : []),
    ...(name === FIRST_START_ITEM.pk ? [firstStartJournal(connection)] : []),
    ...(name === CAPACITY_ITEM.pk
      ? [{ read: openJournal(connection, name, LineItem), isOver: () => false }]
      : []),
  ];
}

const DRY_RUN_STEP = "rehearse";

/** The step of the single journal line that says why a requested rotation was refused. */
export const REFUSED_STEP = "start";

/**
 * A rotation's journal.
 * @param until whether `isOver` waits for the end of a rotation attempt, or for the result of a dry run.
 */
export function rotationJournal(
  connection: TableConnection,
  name: RotationName,
  until: "attempt" | "dry-run" = "attempt",
): Journal {
  const wasRefused: Journal["isOver"] = (lines) => lines.at(-1)?.step === REFUSED_STEP;
  const hasDryRunEnded: Journal["isOver"] = (lines) =>
    lines.some(({ step }) => step === DRY_RUN_STEP);
  return {
    read: openJournal(connection, rotationPartition(name), RotationLine),
    isOver: until === "attempt" ? (lines) => isOver(lines) || wasRefused(lines) : hasDryRunEnded,
  };
}

/** The line in which a rotation's dry run says why the rotation would fail. */
export function dryRunFailure(lines: readonly Pick<Line, "code" | "text">[]): string | undefined {
  return lines.find(({ code }) => code === CODES.dryRunBlocked)?.text;
}

/** The journal of a cluster's first start and restores. */
export function firstStartJournal(connection: TableConnection): Journal {
  const read = openJournal(connection, FIRST_START_ITEM.pk, FirstStartLine);
  return { read, isOver: (lines) => lines.at(-1)?.code === CODES.setUp };
}

/** Whether the operation on a node has finished. Only the last entry counts, since a new operation can follow a finished one. */
export function isOver(lines: readonly Pick<Line, "code">[]): boolean {
  return lines.at(-1)?.code === CODES.finished;
}

/** A run's journal. The lines of a dry run have their node as the step. */
export function runJournal(connection: TableConnection, id: RunId): Journal {
  const read = openJournal(connection, runPartition(id), RunLine);
  let isOver = false;
  return {
    async read() {
      const lines = await read();
      isOver ||= lines.some(({ nodeId, code }) => !nodeId && code === CODES.finished);
      return lines.map(({ nodeId, ...line }) => ({ ...line, step: nodeId ?? line.step }));
    },
    isOver: () => isOver,
  };
}
