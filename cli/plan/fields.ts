import { isDeepStrictEqual } from "node:util";
import type { Config } from "../../core/contracts/config/index.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import type { Change, Comparison } from "./change.ts";
import { RULES } from "./rules.ts";

/** The fields in which two configurations differ, each with the verdict of its rule. */
export function compareFields(comparison: Comparison): Change[] {
  const compare = (
    pattern: string,
    path: string,
    from: unknown,
    to: unknown,
    entry: string,
  ): Change[] => {
    if (isDeepStrictEqual(from, to)) return [];
    const isList = Array.isArray(from ?? to);
    // A missing list is an empty list.
    const isInBoth = hasRulesBelow(pattern) && (isList || (from !== undefined && to !== undefined));
    const rule = isInBoth ? undefined : RULES[pattern];
    if (!isInBoth && !rule) throw new Error(`${pattern} has no verdict`);
    const effect = typeof rule === "function" ? rule({ ...comparison, from, to, entry }) : rule;
    const own = effect ? [{ path, edit: describeEdit(from, to), ...effect }] : [];
    // The parts of the platform have their own verdicts, also when the whole section comes or goes.
    if (!isInBoth && pattern !== "platform") return own;
    const [old, wanted] = [entriesOf(from), entriesOf(to)];
    const inner = [...new Set([...wanted.keys(), ...old.keys()])].flatMap((key) =>
      compare(
        below(pattern, isList ? "*" : key),
        below(path, key),
        old.get(key),
        wanted.get(key),
        isList ? key : entry,
      ),
    );
    return [...own, ...inner.filter(({ verdict }) => isInBoth || verdict !== "safe")];
  };
  return compare("", "", asWritten(comparison.before), asWritten(comparison.after), "");
}

/** Whether the fields of a section have rules of their own. Otherwise the section's rule covers them. */
export function hasRulesBelow(pattern: string): boolean {
  return Object.keys(RULES).some((each) => each.startsWith(below(pattern, "")));
}

function below(section: string, field: string): string {
  return section ? `${section}.${field}` : field;
}

/** The fields of a section, or the entries of a list by their names. */
function entriesOf(value: unknown): Map<string, unknown> {
  return new Map(
    Array.isArray(value) ? value.map((each) => [each.name, each]) : Object.entries(value ?? {}),
  );
}

/** A configuration without the sections that follow from others, as a file would have it. */
export function asWritten(config: Config): object {
  const { nomad, consul, vault, nodeNames, introduction, groups, ...ofCluster } = config;
  const written = config.cluster
    ? ofCluster
    : { ...config, groups: groups.filter(({ site }) => !site) };
  // Fields that are undefined would differ from missing ones.
  return JSON.parse(JSON.stringify(written));
}

const MAX_VALUE_LENGTH = 60;

/** Sections are not shown: they are long, and variables may be confidential. */
function describeEdit(from: unknown, to: unknown): string {
  if ([from, to].flat().some((each) => typeof each === "object")) {
    return from === undefined ? "added" : to === undefined ? "removed" : "changed";
  }
  const show = (value: unknown): string =>
    oneLine(
      Array.isArray(value) ? `[${value.join(", ")}]` : String(value ?? "not set"),
      MAX_VALUE_LENGTH,
    );
  return `${show(from)} → ${show(to)}`;
}
