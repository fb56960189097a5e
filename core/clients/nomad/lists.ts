import * as z from "zod";
import type { GroupRef } from "../../cluster/services.ts";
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

/** The newest allocations that match the query's filter, oldest first. Nomad ends its scan when it has found enough. */
export async function listNewest<Item extends z.ZodType>(
  http: ApiHttp,
  count: number,
  parameters: Readonly<Record<string, string>>,
  item: Item,
): Promise<z.infer<Item>[]> {
  const query = { namespace: "*", ...parameters, reverse: "true", per_page: `${count}` };
  const page = await http.read({ method: "GET", path: "/v1/allocations", query }, z.array(item));
  return page?.value.reverse() ?? [];
}

export const READS_AT_ONCE = 25;

/** Tells a bulk reader that its time is up. Objects already read stay cached, so the next call gets further. */
export type IsLate = () => boolean;

export function lateAfter(seconds: number, now: () => number): IsLate {
  const end = now() + seconds * 1_000;
  return () => now() >= end;
}

/** Reads a few objects at a time, so that other requests are not starved. @returns how many objects were left unread. */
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
 * Builds go-bexpr filters that each fit into a URL. Together they match these values of a field, and perhaps a few more.
 * @param suffix a pattern for what may follow each value.
 */
export function filtersFor(field: string, values: readonly string[], suffix = ""): string[] {
  const parts: string[][] = [];
  let length = Number.POSITIVE_INFINITY;
  for (const value of new Set(values)) {
    // Each character that could be special in a regex is replaced by the wildcard `[^0]`. A dot would not match a line break.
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

/** The `suffix` with which a job's id also matches the jobs that it launches. */
export const CHILD_JOBS = "(/(dispatch|periodic)-.*)?";

/** A filter for the allocations of a task group, also in the jobs that its job launches. */
export function filterForRuns({ namespace, jobId, group }: GroupRef): string {
  return [
    ...filtersFor("JobID", [jobId], CHILD_JOBS),
    ...filtersFor("Namespace", [namespace]),
    ...filtersFor("TaskGroup", [group]),
  ].join(" and ");
}
