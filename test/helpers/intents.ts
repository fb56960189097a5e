import { Group } from "../../core/contracts/config/groups.ts";

/** A Thursday, at noon. */
export const NOW = new Date("2026-01-01T12:00:00Z");
export const HOUR = 3_600;

export const at = (seconds) => new Date(NOW.getTime() + seconds * 1_000);

export const policiesWith = (input = {}) => Group.parse({ name: "clients", ...input });

/** An intent that arrived two minutes ago. */
export function intent(reason, secondsLeft, more = {}) {
  return {
    key: `${reason}/${secondsLeft}`,
    reason,
    eventId: "event",
    account: "111111111111",
    occurredAt: at(-120),
    receivedAt: at(-120),
    deadlineAt: at(secondsLeft),
    ...more,
  };
}

export function request(action, until) {
  return intent("asked", 6 * HOUR, { asked: { run: "run", action, ...(until && { until }) } });
}
