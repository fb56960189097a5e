import { counted, quoted } from "../../core/contracts/util/text.ts";
import { UserError } from "../../views/errors.ts";
import { ask } from "../input.ts";
import { printLabelled } from "../output.ts";
import { hang, messageWidth, outputWidth, wrapMessage } from "../wrap.ts";
import type { Change, Verdict } from "./change.ts";
import type { Plan } from "./plan.ts";

const INDENT = " ".repeat(9);
const MAX_WIDTH = 109;
const STYLES = { safe: "green", warning: "yellow", confirm: "magenta", refused: "red" } as const;

export function printPlan(plan: Plan): void {
  const { verdict } = plan;
  printLabelled(formatPlan(plan), {
    ...STYLES,
    [`Verdict: ${verdict}`]: ["bold", STYLES[verdict]],
  });
}

function formatPlan(plan: Plan): string {
  const { changes, rolls, cost, isNew, verdict, pending } = plan;
  const lines = changes.map(
    ({ verdict, path, edit, effect }) =>
      `${hang(verdict.padEnd(INDENT.length), `${path}: ${edit}`, messageWidth())}\n${hang(INDENT, effect, Math.min(MAX_WIDTH, outputWidth()))}`,
  );
  const flags = [
    plan.isUpgrade && !plan.poolsKeep && "--roll",
    confirmFlags(withVerdict(plan, "confirm")),
  ]
    .filter(Boolean)
    .join(" ");
  const summary = [
    pending.length > 0 && `Stacks that change: ${pending.join(", ")}`,
    rolls.length > 0 && `Groups that need a roll: ${rolls.join(", ")}`,
    cost &&
      cost.before !== cost.after &&
      `Estimated cost while idle: $${cost.before} → $${cost.after} a month`,
  ].flatMap((line) => (line ? wrapMessage(line) : []));
  // Not wrapped, since the flags are pasted.
  summary.push(
    `Verdict: ${verdict}${flags && verdict !== "refused" ? `. drover deploy needs ${flags}` : ""}`,
  );
  const none = isNew ? "This is a new deployment." : "The configuration has not changed.";
  return `${lines.join("\n") || none}\n\n${summary.join("\n")}`;
}

/** @throws {UserError} if a change is refused. */
export function checkNotRefused(plan: Plan): void {
  const paths = withVerdict(plan, "refused").map(({ path }) => path);
  if (paths.length > 0)
    throw new UserError(`nothing was changed: the plan refuses ${paths.join(", ")}`);
}

/** Prompts for each loss that `--confirm` does not name. @throws {UserError} unless all losses are confirmed. */
export async function confirmLosses(plan: Plan, confirmed: readonly string[]): Promise<void> {
  const toConfirm = withVerdict(plan, "confirm").filter(({ path }) => !confirmed.includes(path));
  const unconfirmedError = new UserError(
    `nothing was changed: confirm ${counted(toConfirm.length, "change")} with ${confirmFlags(toConfirm)}`,
  );
  for (const { path } of toConfirm) {
    if (!process.stdin.isTTY) throw unconfirmedError;
    if ((await ask(`To confirm its change, type ${path}`, confirmFlags(toConfirm))) !== path)
      throw unconfirmedError;
  }
}

function withVerdict({ changes }: Plan, wanted: Verdict): Change[] {
  return changes.filter(({ verdict }) => verdict === wanted);
}

function confirmFlags(changes: readonly Change[]): string {
  return changes.map(({ path }) => `--confirm ${quoted(path)}`).join(" ");
}
