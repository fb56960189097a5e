/*
 * An entry of `groups` with a `prefix` is called `PREFIX*`. IAM and EC2's filters read that name as the pattern that it is, and
 * the entry's mode is stored under it.
 */

/** The name of the entry that selects the groups with this prefix. */
export function patternOf(prefix: string): string {
  return `${prefix}*`;
}

export function isPattern(entryName: string): boolean {
  return entryName.endsWith("*");
}

/** Whether the entry with this name selects a group. The group need not exist any more, and a pattern selects itself. */
export function selects(entryName: string, group: string | null | undefined): boolean {
  if (!isPattern(entryName)) return entryName === group;
  return group?.startsWith(entryName.slice(0, -1)) === true;
}

/** The entry of the configuration that selects a group; undefined if Drover does not manage the group. */
export function entryOf<Entry extends { readonly name: string }>(
  { groups }: { readonly groups: readonly Entry[] },
  group: string | null | undefined,
): Entry | undefined {
  return groups.find(({ name }) => selects(name, group));
}

/** The entries, with each prefix replaced by an entry for each of these groups that it selects, if there are any. */
export function expandEntries<Entry extends { readonly name: string }>(
  entries: readonly Entry[],
  existing: readonly Entry["name"][],
): Entry[] {
  return entries.flatMap((entry) => {
    const names = existing.filter((name) => selects(entry.name, name));
    return names.length > 0 ? names.map((name) => ({ ...entry, name })) : entry;
  });
}

type Entries = Parameters<typeof entryOf>[0];

/** Whether two configurations can select the same group. */
export function sharesGroup(one: Entries, other: Entries): boolean {
  const covers = (a: Entries, b: Entries): boolean => b.groups.some(({ name }) => entryOf(a, name));
  return covers(one, other) || covers(other, one);
}
