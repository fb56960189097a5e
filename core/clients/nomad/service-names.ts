interface Service {
  readonly Name: string;
  readonly Provider: string;
}

/**
 * The names under which a task group's services appear in Consul, which ignores their case. Nomad's servers have already replaced `JOB`,
 * `TASKGROUP`, `TASK` and `BASE`. Its clients replace all other variables, so a name with an unknown variable is left out.
 * @param variables those that are the same for every replica.
 */
export function consulNamesOf(
  services: readonly Service[],
  variables: ReadonlyMap<string, string>,
): string[] {
  const names = services
    .filter(({ Provider }) => Provider !== "nomad")
    .map(({ Name }) => Name.replace(/\$\{(\w+)\}/g, (whole, key) => variables.get(key) ?? whole))
    .filter((name) => name && !name.includes("${"));
  return [...new Set(names.map((name) => name.toLowerCase()))];
}
