import type { Filter } from "@aws-sdk/client-ec2";
import { AwsError } from "../context.ts";

/** What a filter compares; one thing can have several values, of which one is enough. */
export type Filters<T> = Readonly<Record<string, (item: T) => string | readonly string[]>>;

/** EC2 takes no more values in all filters of a call. */
const VALUES_AT_ONCE = 200;

/**
 * The things that a call's filters let through: every filter, by any of its values.
 * @throws {AwsError} InvalidParameterValue for a filter the model does not know.
 */
export function applyFilters<T>(
  items: readonly T[],
  asked: readonly Filter[] = [],
  filters: Filters<T>,
): T[] {
  if (asked.flatMap(({ Values = [] }) => Values).length > VALUES_AT_ONCE) {
    const text = "The maximum number of filter values specified on a single call is 200";
    throw new AwsError("FilterLimitExceeded", text);
  }
  return asked.reduce(
    (left, { Name = "", Values = [] }) => {
      const read = filters[Name];
      if (!read) {
        throw new AwsError("InvalidParameterValue", `The model does not know the filter '${Name}'`);
      }
      const isWanted = matcherOf(Values);
      return left.filter((item) => {
        const values = read(item);
        return typeof values === "string" ? isWanted(values) : values.some(isWanted);
      });
    },
    [...items],
  );
}

const WILDCARDS: Readonly<Record<string, string>> = { "*": ".*", "?": "." };

/** `*` stands for any text and `?` for one character, unless a backslash precedes them. */
function matcherOf(wanted: readonly string[]): (value: string) => boolean {
  const exact = new Set(wanted);
  if (!wanted.some((each) => /[*?\\]/.test(each))) return (value) => exact.has(value);
  const sourceOf = (part: string) => WILDCARDS[part] ?? RegExp.escape(part.slice(-1));
  const pattern = new RegExp(
    `^(${wanted.map((each) => each.replace(/\\?./g, sourceOf)).join("|")})$`,
  );
  return (value) => pattern.test(value);
}
