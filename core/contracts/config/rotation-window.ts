import * as z from "zod";

/**
 * The cron syntax that Secrets Manager accepts: the minute is 0, the year is `*`, and the day is given either by month or by
 * week. The capture group is the hours field.
 */
const CRON = /^cron\(0 ([\d*,/-]+) (?:\? [\w,*/-]+ [\w,*#/-]+|[\w,*/-]+ [\w,*/-]+ \?) \*\)$/;

/** When Secrets Manager may start a rotation. */
export const RotationWindow = z
  .strictObject({
    cron: z
      .string()
      .regex(
        CRON,
        "must be such as cron(0 2 ? * SUN *): six fields, 0 for the minutes, * for the year, and ? for one of the days",
      )
      .describe(
        "When it opens, in UTC, such as `cron(0 2 ? * SUN *)`. `everySeconds` still says how old the value may become.",
      ),
    hours: z
      .number()
      .int()
      .min(1)
      .max(24)
      .optional()
      .describe("How long it stays open. Without it, until the end of the day."),
  })
  .refine(({ cron, hours = 1 }) => hours <= maxWindowHours(cron), {
    path: ["hours"],
    error:
      "must end each window before the next one opens and before the day ends (UTC), and windows must open at least four hours apart",
  });

const MIN_HOURS_APART = 4;

/** The longest allowed window, in hours; 0 if Secrets Manager rejects the schedule's hours. */
function maxWindowHours(cron: string): number {
  const field = CRON.exec(cron)?.[1];
  if (field === undefined) return 24;
  const openingHours = Array.from({ length: 24 }, (_, hour) => hour).filter((hour) =>
    field.split(",").some((part) => matchesCronPart(part, hour)),
  );
  const [first = 0] = openingHours;
  const gapHours = openingHours.map(
    (hour, index) => (openingHours[index + 1] ?? 24 + first) - hour,
  );
  if (openingHours.length === 0 || Math.min(...gapHours) < MIN_HOURS_APART) return 0;
  return Math.min(...gapHours, 24 - Math.max(...openingHours));
}

/** Whether a part of a cron field, such as `2`, `2-8`, `*` or `2/6`, matches this number. */
function matchesCronPart(part: string, number: number): boolean {
  const [range = "", step] = part.split("/");
  const [first = "", last = step || range === "*" ? "23" : first] = range.split("-");
  const from = first === "*" ? 0 : Number(first);
  return number >= from && number <= Number(last) && (number - from) % Number(step ?? 1) === 0;
}
