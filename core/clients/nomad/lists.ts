import type * as z from "zod";
import { chunksOf } from "../aws/sdk.ts";
import type { ApiHttp } from "../http/api.ts";
import { listPages } from "./nodes.ts";

/** All pages of a list. */
export async function listAll<Item extends z.ZodType>(
  http: ApiHttp,
  path: string,
  query: Readonly<Record<string, string>>,
  item: Item,
): Promise<z.infer<Item>[]> {
  return (await Array.fromAsync(listPages(http, path, item, 1_000, query))).flat();
}

export const READS_AT_ONCE = 25;

/** Tells a reader of many objects to stop. What it has read stays cached, so its next call gets further. */
export type IsLate = () => boolean;

export function lateAfter(seconds: number, now: () => number): IsLate {
  const end = now() + seconds * 1_000;
  return () => now() >= end;
}

/** Reads a few objects at a time, so that other requests get their turn. @returns how many were left unread. */
export async function readEach<Ref>(
  refs: readonly Ref[],
  read: (ref: Ref) => Promise<unknown>,
  isLate: IsLate = () => false,
): Promise<number> {
  let left = refs.length;
  for (const some of chunksOf(refs, READS_AT_ONCE)) {
    await Promise.all(some.map(read));
    left -= some.length;
    if (isLate()) break;
  }
  return left;
}

/** Proxies and servers commonly accept 8 KB for the request line. */
const MAX_PATTERN_LENGTH = 6_500;

/**
 * Filters (go-bexpr) that fit into a URL, and together find these values of a field and perhaps a few more.
 * @param suffix a pattern for what may follow each value.
 */
export function filtersFor(field: string, values: readonly string[], suffix = ""): string[] {
  const parts: string[][] = [];
  let length = Number.POSITIVE_INFINITY;
  for (const value of new Set(values)) {
    // A wildcard stands for each character that could have a meaning. Unlike a dot, it matches a line break.
    const pattern = value.replace(/[^\w/-]/gu, "[^0]");
    const added = encodeURIComponent(`${pattern}|`).length;
    if (length + added > MAX_PATTERN_LENGTH) {
      parts.push([]);
      length = 0;
    }
    parts.at(-1)?.push(pattern);
    length += added;
  }
  return parts.map((patterns) => `${field} matches "^(${patterns.join("|")})${suffix}$"`);
}
