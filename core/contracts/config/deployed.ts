/**
 * Some values of a configuration are not known before CloudFormation has created a resource, such as the name of a group.
 * The file beside a function's code then has `{"$variable": NAME}` in their place, and the value is in its environment.
 */

/** The file a function reads its configuration from, beside its code. */
export const CONFIG_FILE_NAME = "drover.json";

/** The environment variable of such a value, and what stands for it in the file. */
export function deferredValue(index: number): { readonly $variable: string } {
  return { $variable: `DROVER_VALUE_${index}` };
}

/**
 * Reads the JSON beside a function's code, with those values in their places.
 * @throws naming a variable that is missing.
 */
export function parseDeployed(
  text: string,
  variables: Readonly<Record<string, string | undefined>>,
): unknown {
  return JSON.parse(text, (_key, value: { readonly $variable?: unknown } | null) => {
    const name = value?.$variable;
    if (typeof name !== "string" || !/^DROVER_VALUE_\d+$/.test(name)) return value;
    if (variables[name] === undefined) throw new Error(`environment: ${name}: is missing`);
    return variables[name];
  });
}
