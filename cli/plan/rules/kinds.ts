import { isDeepStrictEqual } from "node:util";
import { listed } from "../../../core/contracts/util/text.ts";
import { confirm, type Effect, type Rule, type Rules, safe, warning } from "../change.ts";

export const APPLIES_AT_ONCE = safe(
  "Drover's functions use the new value at once, and no roll is needed.",
);
export const IN_PLACE = safe("It is updated in place.");
export const ADDED = safe("It is added.");
export const AFTER_ROLL = safe("New machines get it. Running machines need a roll.");

/** The same rule for several fields, whose names are separated by white space. */
export function each(fields: string, rule: Effect | Rule): Rules {
  return Object.fromEntries(fields.split(/\s+/).map((field) => [field, rule]));
}

/** Puts the path of a section before the names of its fields. */
export function under(section: string, rules: Rules): Rules {
  return Object.fromEntries(
    Object.entries(rules).map(([field, rule]) => [`${section}.${field}`, rule]),
  );
}

/** One rule for a section or a list whose fields have a meaning only together. `fields` names all fields that the rule covers. */
export function together(fields: string, rule: Effect | Rule): Rule {
  const judge: Rule = (edit) => (typeof rule === "function" ? rule(edit) : rule);
  return Object.assign(judge, { fields: fields.split(/\s+/) });
}

/** A warning about new machines, with advice for the running ones, of which a new pool has none. */
export function warningWithRoll(risk: string, advice: string): Rule {
  return ({ isNewEntry }) => warning(isNewEntry ? risk : `${risk} ${advice}`);
}

/** For a value or a section whose removal is a risk. */
export function ifRemoved(removed: Effect, otherwise = ADDED): Rule {
  return ({ to }) => (to === undefined ? removed : otherwise);
}

/** For a value that is safe to set, but risky to change or remove. */
export function ifReplaced(replaced: Effect, otherwise = ADDED): Rule {
  return ({ from }) => (from === undefined ? otherwise : replaced);
}

/** For a field with one risky value. */
export function ifSetTo(value: unknown, risk: Effect, otherwise = APPLIES_AT_ONCE): Rule {
  return ({ to }) => (to === value ? risk : otherwise);
}

/** For a number that is safe to raise. */
export function ifLower(risk: Effect, otherwise = APPLIES_AT_ONCE): Rule {
  return ({ from, to }) => (Number(to) >= Number(from) ? otherwise : risk);
}

/** For a number that is safe to lower. */
export function ifHigher(risk: Effect, otherwise = APPLIES_AT_ONCE): Rule {
  return ({ from, to }) => (Number(to) <= Number(from) ? otherwise : risk);
}

/**
 * For a list or a map to which entries can be added safely. `judge` gets the lost entries as a text, and the name of the
 * pool, team or job that the field belongs to.
 */
export function ifDropped(
  judge: (entries: string, entry: string) => Effect,
  otherwise = ADDED,
): Rule {
  return ({ from, to, entry }) => (dropped(from, to) ? judge(dropped(from, to), entry) : otherwise);
}

/** The entries that only `from` has, as a text. For a map: the keys whose values are changed or removed. */
export function dropped(from: unknown = [], to: unknown = []): string {
  if (typeof from === "object" && !Array.isArray(from)) {
    const entries = Object.entries(from ?? {});
    return listed(
      entries.flatMap(([key, value]) => (isDeepStrictEqual(Object(to)[key], value) ? [] : key)),
    );
  }
  return listed(
    [from]
      .flat()
      .filter((entry) => ![to].flat().includes(entry))
      .map(String),
  );
}

/** For a retention period in days. Lowering it deletes data, and so needs a confirmation. */
export function retention(what: string): Rule {
  return ({ from, to }) =>
    Number(to) < Number(from) ? confirm(`${what} older than ${to} days are deleted.`) : IN_PLACE;
}

/** For the load balancer and for pools. */
export const ZONAL_SHIFT: Rule = ({ from = false, to = false }) => {
  if (from === to) return undefined;
  return to
    ? safe("Nothing moves until you start a zonal shift.")
    : warning("It can no longer be shifted away from a zone.");
};
