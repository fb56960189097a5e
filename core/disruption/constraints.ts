import type { Constraint, Host } from "../cluster/ports/hosts.ts";
import { compareVersions } from "../contracts/versions.ts";
import { isUnique, matchesNames, namesNodes } from "./pinning.ts";

/**
 * Whether the host meets the constraint; undefined if only Nomad can tell. That includes most regular expressions, which could
 * backtrack catastrophically.
 */
export function meets(constraint: Constraint, host: Host): boolean | undefined {
  const { attribute, operator, value } = constraint;
  if (isUnknown(attribute, host) || isUnknown(value, host)) return meetsOnNewNode(constraint);
  const [left, right] = [resolve(attribute, host), resolve(value, host)];
  if (isNegation(operator)) return left !== right;
  if (operator === "is_not_set") return left === undefined;
  if (left === undefined || right === undefined) return false;
  const items = (text: string): string[] => text.split(",").map((item) => item.trim());
  const isContained = (item: string): boolean => items(left).includes(item);
  switch (operator) {
    case "is_set":
      return true;
    case "=":
    case "==":
    case "is":
      return left === right;
    case "set_contains":
    case "set_contains_all":
      return items(right).every(isContained);
    case "set_contains_any":
      return items(right).some(isContained);
    case "regexp":
      return isUnique(attribute) ? matchesNames(right, left) : undefined;
    case "semver":
      return isAtLeast(left, right);
    default:
      return undefined;
  }
}

/** Of an unknown property, Drover knows only that a new node is none of the nodes that a constraint names. */
function meetsOnNewNode(constraint: Constraint): boolean | undefined {
  if (!isNegation(constraint.operator)) return namesNodes(constraint) ? false : undefined;
  return namesNodes({ ...constraint, operator: "=" }) || undefined;
}

function isNegation(operator: string): boolean {
  return operator === "!=" || operator === "not";
}

/** Handles only constraints of the form that Nomad adds to jobs by itself, such as `>= 1.7.0-a`. */
function isAtLeast(version: string, constraint: string): boolean | undefined {
  const [, least] = /^>= ?(\d+\.\d+\.\d+)(-\w+)?$/.exec(constraint) ?? [];
  const [, release, preRelease] = /^v?(\d+\.\d+\.\d+)(-[\w.]+)?(\+\w+)?$/.exec(version) ?? [];
  if (!least || !release) return undefined;
  const order = compareVersions(release, least);
  return order === 0 && preRelease ? undefined : order >= 0;
}

/** The value of one side of a constraint: a literal, or the property that it refers to. */
export function resolve(target: string, { properties }: Host): string | undefined {
  return target.startsWith("${") ? properties.get(target.slice(2, -1)) : target;
}

/** Whether one side of a constraint refers to a property that the host may have, although Drover does not know it. */
export function isUnknown(target: string, host: Host): boolean {
  return (
    host.isUnknown !== undefined &&
    resolve(target, host) === undefined &&
    host.isUnknown(target.slice(2, -1))
  );
}

export function describeConstraint({ attribute, operator, value }: Constraint): string {
  return `constraint ${attribute} ${operator} ${value}`.trim();
}
