import { dayName, type MaintenanceWindow } from "./groups.ts";

/** One opening of a maintenance window. */
export interface Period {
  readonly from: Date;
  readonly to: Date;
}

const DAY_MS = 86_400_000;
/** The search starts yesterday, because yesterday's window may end today, and extends a week ahead. */
const DAYS_BACK = 1;
const DAYS_AHEAD = 8;

/** The current and future openings of the windows, for the next week, earliest first. */
export function periodsOf(windows: readonly MaintenanceWindow[], now: Date): Period[] {
  const midnight = Math.floor(now.getTime() / DAY_MS) * DAY_MS;
  const found: Period[] = [];
  for (let day = -DAYS_BACK; day <= DAYS_AHEAD; day++) {
    const start = midnight + day * DAY_MS;
    for (const window of windows) {
      if (!window.days.includes(dayName(new Date(start).getUTCDay()))) continue;
      const from = new Date(start + milliseconds(window.from));
      const to = new Date(from.getTime() + minutesOf(window) * 60_000);
      if (to > now) found.push({ from, to });
    }
  }
  return found.sort((a, b) => a.from.getTime() - b.from.getTime());
}

/**
 * The start time of an operation that should wait for a maintenance window, but must begin by `latest`.
 * @returns now, if a window is open or there are no windows. Otherwise the next opening, or `latest` if that is earlier.
 */
export function beginsAt(windows: readonly MaintenanceWindow[], now: Date, latest: Date): Date {
  const opens = periodsOf(windows, now)[0]?.from ?? now;
  if (opens <= now || now >= latest) return now;
  return opens < latest ? opens : latest;
}

/** How long a window stays open. */
export function minutesOf({ from, to }: MaintenanceWindow): number {
  return (milliseconds(to) - milliseconds(from) + (to <= from ? DAY_MS : 0)) / 60_000;
}

function milliseconds(time: string): number {
  const [hours = 0, minutes = 0] = time.split(":").map(Number);
  return (hours * 60 + minutes) * 60_000;
}
