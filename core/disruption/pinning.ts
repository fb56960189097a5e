import type { Constraint } from "../cluster/ports/hosts.ts";
import type { Replica, TaskGroup } from "../cluster/ports/workloads.ts";

/** The constraint that names this very node, so that no new node could take the task group. */
export function pinOf(
  { constraints }: TaskGroup,
  node: Pick<Replica, "nodeId" | "nodeName"> | undefined,
): Constraint | undefined {
  return constraints.find(({ attribute, operator, value }) => {
    if (!isUnique(attribute) || value.startsWith("${")) return false;
    if (operator !== "regexp") return ["=", "==", "is"].includes(operator);
    return [node?.nodeId, node?.nodeName].includes(value.replace(/^\^|\$$|\\(?=\.)/g, ""));
  });
}

/** Whether the constraint lists single nodes, so that no new node meets it. */
export function namesNodes({ attribute, operator, value }: Constraint): boolean {
  const [property, literal] = isUnique(value) ? [value, attribute] : [attribute, value];
  if (!isUnique(property) || literal.startsWith("${")) return false;
  if (operator !== "regexp") return /^(==?|is|set_contains.*)$/.test(operator);
  const isWholeName = /^\^.*\$$/.test(literal) || ID_OR_ADDRESS.test(literal);
  return isWholeName && matchesNames(literal, "") !== undefined;
}

/** Part of a node's or an instance's id, or an IPv4 address as in `ip-10-0-1-5`. */
const ID_OR_ADDRESS = /[0-9a-f]{8}|(\d{1,3}\W{1,2}){3}\d/;

/** Nomad's name for the properties in which all nodes differ. */
export function isUnique(attribute: string): boolean {
  return /^\$\{(node|attr|meta)\.unique\./.test(attribute);
}

/**
 * Matches a regular expression that only lists names, such as `^(db-1|db-2)$`. Such a pattern has no repetition, so it runs
 * in linear time and means the same in Go and JavaScript.
 * @returns undefined for any other pattern.
 */
export function matchesNames(pattern: string, text: string): boolean | undefined {
  const names = /^\^?\((.*)\)\$?$/.exec(pattern)?.[1] ?? pattern;
  return /^([\w.^$|-]|\\\.){1,1000}$/.test(names) ? new RegExp(pattern).test(text) : undefined;
}
