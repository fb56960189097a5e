import { isDeepStrictEqual } from "node:util";
import type { Config } from "../../core/contracts/config/index.ts";
import { type Change, type Comparison, type Rules, warning } from "./change.ts";
import { RULES } from "./rules/index.ts";
import { describeValues } from "./values.ts";

const NO_RULE = warning("Drover has no rule for this change, so its effect is unknown.");

/** The fields in which two configurations differ, each with the verdict of its own rule. */
export function compareFields(comparison: Comparison, rules: Rules = RULES): Change[] {
  const compare = (
    pattern: string,
    path: string,
    from: unknown,
    to: unknown,
    entry: string,
  ): Change[] => {
    if (isDeepStrictEqual(from, to)) return [];
    const hasEntries = childPath(pattern, "*") in rules;
    // Compare field by field if the section exists on both sides. A list always qualifies: a missing one counts as
    // empty.
    const comparesChildren =
      hasRulesBelow(pattern, rules) && (hasEntries || (from !== undefined && to !== undefined));
    const rule = comparesChildren ? undefined : (rules[pattern] ?? NO_RULE);
    const effect = typeof rule === "function" ? rule({ ...comparison, from, to, entry }) : rule;
    const sectionChanges = effect ? [{ path, ...describeValues(path, from, to), ...effect }] : [];
    // The parts of `platform` get their own verdicts even when the whole section is added or removed.
    if (!comparesChildren && pattern !== "platform") return sectionChanges;
    const [old, wanted] = [entriesOf(from), entriesOf(to)];
    const inner = [...new Set([...wanted.keys(), ...old.keys()])].flatMap((key) =>
      compare(
        childPath(pattern, hasEntries ? "*" : key),
        childPath(path, key),
        old.get(key),
        wanted.get(key),
        hasEntries ? key : entry,
      ),
    );
    return [
      ...sectionChanges,
      ...inner.filter(({ verdict }) => comparesChildren || verdict !== "safe"),
    ];
  };
  return compare("", "", asWritten(comparison.before), asWritten(comparison.after), "");
}

function hasRulesBelow(pattern: string, rules: Rules): boolean {
  const prefix = childPath(pattern, "");
  return Object.keys(rules).some((each) => each.startsWith(prefix));
}

function childPath(section: string, field: string): string {
  return section ? `${section}.${field}` : field;
}

/** The fields of a section, or the entries of a list by name. A job role has no name, and is keyed by its job. */
function entriesOf(value: unknown): Map<string, unknown> {
  return new Map(
    Array.isArray(value)
      ? value.map((each) => [each.name ?? `${each.namespace}/${each.job}`, each])
      : Object.entries(value ?? {}),
  );
}

/** A configuration without its derived sections, as a user would write it. */
export function asWritten(config: Config): object {
  const { nomad, consul, vault, nodeNames, introduction, groups, ...withoutDerived } = config;
  const written = config.cluster
    ? withoutDerived
    : { ...config, groups: groups.filter(({ site }) => !site) };
  // Drops undefined fields, which would compare as different from missing fields.
  return JSON.parse(JSON.stringify(written));
}
