import type { SizedGroup } from "../cluster/group-size.ts";
import type { Surge } from "./roll.ts";

type Maximum = NonNullable<Surge["maximum"]>;

/**
 * Whether the group's maximum is still the one that a roll has raised. Any other value was set by the group's owner, and so
 * was a maximum in weighted units.
 */
export function isRaisedBy(
  maximum: Maximum | undefined,
  { maxSize, deployedMaxSize, hasWeights }: SizedGroup,
): maximum is Maximum {
  if (!maximum || hasWeights || maxSize <= maximum.from || maxSize > maximum.to) return false;
  // A tag records the deployed maximum. If the tag has changed, the owner has deployed a maximum, perhaps the very
  // value that the roll has set. The exception is a tag with the maximum from before the roll: that is only the tag's
  // first deployment.
  return deployedMaxSize === maximum.deployed || deployedMaxSize === maximum.from;
}

/**
 * Lowers a raised maximum as the group shrinks, but never below the desired capacity: Auto Scaling would terminate
 * instances of its own choice.
 * @returns undefined if the maximum can't be lowered now.
 */
export function lowerMaximumTo(
  maximum: Maximum | undefined,
  group: SizedGroup,
): number | undefined {
  if (!isRaisedBy(maximum, group)) return undefined;
  const to = Math.max(maximum.from, group.desiredCapacity);
  return to < group.maxSize ? to : undefined;
}
