import { policiesOf } from "../../core/contracts/config/groups.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { ShortGroup } from "../../core/contracts/stored/sweep-item.ts";
import { formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import type { SurveyedGroup } from "./ports.ts";
import type { Sweeper, TryCall } from "./sweeper.ts";

/** A group may take its `join.timeoutSeconds` plus this long to put a new instance into service. */
const LAUNCH_SECONDS = 300;

/**
 * Raises the alarm for groups that stay below their desired capacity, and writes Auto Scaling's reason into the history. A
 * group that keeps gaining instances is growing, so its timer restarts.
 * @param groups undefined if Auto Scaling did not answer.
 * @returns the state for the next sweep.
 */
export async function checkShortGroups(
  groups: readonly SurveyedGroup[] | undefined,
  before: readonly ShortGroup[],
  sweeper: Sweeper,
  tryCall: TryCall,
): Promise<readonly ShortGroup[]> {
  const checked = groups?.map((group) => {
    const known = before.find((each) => each.group === group.name);
    return check(group, known, sweeper, tryCall);
  });
  return checked ? (await Promise.all(checked)).flatMap((each) => each ?? []) : before;
}

async function check(
  { name: group, desired, serving }: SurveyedGroup,
  known: ShortGroup | undefined,
  { ports, config }: Sweeper,
  tryCall: TryCall,
): Promise<ShortGroup | undefined> {
  const now = ports.clock.now();
  const write = (text: string) =>
    tryCall("the history", async () => {
      await ports.journal.write([{ at: now, step: "watch groups", kind: "saw", text }]);
      return true;
    });
  if (serving >= desired) {
    if (known?.cause) await write(`${group} has its desired capacity again`);
    return undefined;
  }
  if (!known || serving > known.serving) return { ...known, group, serving, since: now };
  const short = { ...known, serving };
  const toleratedSeconds = policiesOf(config, group).join.timeoutSeconds + LAUNCH_SECONDS;
  if (secondsBetween(known.since, now) < toleratedSeconds) return short;
  ports.metrics.count(METRICS.groupShort);
  const why = await tryCall(`the scaling activities of ${group}`, () =>
    ports.groups.whyNotLaunched(group, known.since),
  );
  // Strips words with digits before comparing, because each failed launch names another zone, instance or request.
  const cause = why?.replace(/\S*\d\S*/g, "").slice(0, 60);
  if (!cause || cause === known.cause) return short;
  const since = formatTime(known.since);
  const text = `${group} has been below its desired capacity since ${since} (${serving} of ${desired} in service): ${why}`;
  return (await write(text)) ? { ...short, cause } : short;
}
