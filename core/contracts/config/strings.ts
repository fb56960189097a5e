/** The maps whose keys the user chooses. */
const FREE_FORM = ["variables", "environment", "pattern", "meta", "tags"];

/** The strings of a configuration outside its free-form maps, each with its path, such as `cluster.pools.0.policyArns.1`. */
export function stringsIn(section: unknown, prefix = ""): { field: string; value: string }[] {
  return Object.entries(section ?? {}).flatMap(([key, value]) => {
    const field = prefix + key;
    if (typeof value === "string") return { field, value };
    return FREE_FORM.includes(key) ? [] : stringsIn(value, `${field}.`);
  });
}
