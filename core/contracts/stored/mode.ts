import * as z from "zod";
import type { GroupName } from "../ids.ts";
import { Instant } from "../util/time.ts";

/** `observe`: write to the journal what Drover would do. `pause`: do nothing. Each is more careful than the one before. */
export const MODES = ["act", "observe", "pause"] as const;
export const Mode = z.enum(MODES);
export type Mode = z.output<typeof Mode>;

/** How long a pause lasts by default. One that nobody ends would be forgotten. */
export const DEFAULT_PAUSE = "1h";

/** A mode, and perhaps another one that counts instead until some time. */
const Setting = z.object({
  mode: Mode.optional(),
  meanwhile: z.object({ mode: Mode, until: Instant }).optional(),
});

/** The item with the operating mode: of everything, and of groups that have one of their own. */
export const ModeItem = Setting.extend({ groups: z.record(z.string(), Setting).optional() });
export type ModeItem = z.output<typeof ModeItem>;

/**
 * The mode that counts now. For a group with a mode of its own that is this one, unless everything is paused or was set
 * to a more careful mode for some time.
 * @param group @default everything that belongs to no group
 * @param configured what counts where nobody has set a mode: that of the configuration.
 */
export function modeOf<Configured extends string>(
  item: ModeItem | undefined,
  group: GroupName | undefined,
  now: Date,
  configured: Configured,
): Mode | Configured {
  const ofAll = current(item, now) ?? configured;
  const own = group && current(item?.groups?.[group], now);
  if (!own || ofAll === "pause") return ofAll;
  const meanwhile = isMeanwhile(item, now) ? item?.meanwhile?.mode : undefined;
  return meanwhile && isMoreCareful(meanwhile, own) ? meanwhile : own;
}

function isMoreCareful(one: Mode, other: Mode): boolean {
  return MODES.indexOf(one) > MODES.indexOf(other);
}

type Setting = z.output<typeof Setting>;

function current(setting: Setting | undefined, now: Date): Mode | undefined {
  return isMeanwhile(setting, now) ? setting?.meanwhile?.mode : setting?.mode;
}

function isMeanwhile(setting: Setting | undefined, now: Date): boolean {
  return setting?.meanwhile !== undefined && setting.meanwhile.until > now;
}

interface Change {
  readonly mode: Mode;
  /** When the mode before it returns. @default never */
  readonly until?: Date | undefined;
  /** @default everything */
  readonly group?: GroupName | undefined;
}

/**
 * The item with another mode. What everything is set to for good also ends less careful modes of single groups; a group
 * that somebody has paused stays so. A time that is set while the same mode lasts longer does not shorten it.
 */
export function withMode(item: ModeItem = {}, { mode, until, group }: Change): ModeItem {
  const change = (before: Setting = {}): Setting => {
    if (!until) return { mode };
    const { meanwhile } = before;
    const isLonger = meanwhile?.mode === mode && meanwhile.until > until;
    return { ...before, meanwhile: isLonger ? meanwhile : { mode, until } };
  };
  const { groups = {} } = item;
  if (group) return { ...item, groups: { ...groups, [group]: change(groups[group]) } };
  if (until) return { ...change(item), groups };
  const kept = Object.entries(groups).flatMap(([name, own]) => {
    const { mode: before, meanwhile } = own;
    const careful = {
      ...(before && isMoreCareful(before, mode) && { mode: before }),
      ...(meanwhile && isMoreCareful(meanwhile.mode, mode) && { meanwhile }),
    };
    return Object.keys(careful).length > 0 ? [[name, careful] as const] : [];
  });
  return { mode, groups: Object.fromEntries(kept) };
}
