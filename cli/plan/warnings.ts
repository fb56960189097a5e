import type { Config } from "../../core/contracts/config/index.ts";
import { configWarnings } from "../../infra/config-warnings.ts";
import { missingSettings } from "../../infra/missing-settings.ts";
import { type Change, type Comparison, warning, worstOf } from "./change.ts";
import { poolsOf } from "./pools.ts";

/**
 * Adds the warnings that are new in the wanted configuration. Each is appended to the change of its field, or listed
 * separately if that field has no change.
 */
export function withNewWarnings(
  changes: readonly Change[],
  { before, after }: Comparison,
): Change[] {
  const known = warningsOf(before);
  const all = [...changes];
  for (const { path, effect } of warningsOf(after)) {
    if (known.some((each) => each.path === path && each.effect === effect)) continue;
    const index = all.findIndex((each) => `${path}.`.startsWith(`${each.path}.`));
    const change = all[index];
    if (!change) all.push({ path, edit: "a new warning", ...warning(effect) });
    else {
      const verdict = worstOf([change, warning(effect)]);
      all[index] = { ...change, verdict, effect: `${change.effect} ${effect}` };
    }
  }
  return all;
}

function warningsOf(config: Config): Pick<Change, "path" | "effect">[] {
  const fieldWarnings = configWarnings(config).map((text) => {
    const [field = "", ...rest] = text.split(": ");
    // A plan identifies a pool by name, since pools can be reordered.
    const path = field.replace(
      /(?<=^cluster\.pools\.)\d+/,
      (index) => poolsOf(config)[Number(index)]?.name ?? index,
    );
    return { path, effect: `Synthesis warns: ${rest.join(": ")}.` };
  });
  const missing = [...missingSettings(config)].map(([path, text]) => ({
    path,
    effect: text.replace(/\s+/g, " ").trim(),
  }));
  return [...fieldWarnings, ...missing];
}
