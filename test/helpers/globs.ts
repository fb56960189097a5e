import { globSync } from "node:fs";
import { join } from "node:path";

/** Throws for a glob that matches no file. Vitest ignores it, so a renamed file would silently drop out of its list. */
export function existing(globs: string[]): string[] {
  const cwd = join(import.meta.dirname, "../..");
  const stale = globs.filter((glob) => globSync(glob, { cwd }).length === 0);
  if (stale.length > 0) throw new Error(`vitest.config.ts: no file matches ${stale.join(", ")}`);
  return globs;
}
