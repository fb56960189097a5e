import type { SizedGroup } from "../cluster/group-size.ts";
import type { Surge } from "./roll.ts";

type Maximum = NonNullable<Surge["maximum"]>;

/** Whether the group's maximum is still the one that a roll has raised. Any other is its owner's. */
export function isRaisedBy(
  maximum: Maximum | undefined,
  { maxSize, deployedMaxSize }: SizedGroup,
): maximum is Maximum {
  if (!maximum || maxSize <= maximum.from || maxSize > maximum.to) return false;
  // The owner may have deployed the very same value. The first deployment of the tag changes nothing.
  return deployedMaxSize === maximum.deployed || deployedMaxSize === maximum.from;
}

/**
 * A raised maximum follows the size back down. A lower one would make Auto Scaling terminate instances of its own choice.
 * @returns undefined if there is nothing to give back now.
 */
export function lowerMaximumTo(
  maximum: Maximum | undefined,
  group: SizedGroup,
): number | undefined {
  if (!isRaisedBy(maximum, group)) return undefined;
  const to = Math.max(maximum.from, group.desiredCapacity);
  return to < group.maxSize ? to : undefined;
}
