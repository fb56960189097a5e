import * as z from "zod";
import { selects } from "../config/group-names.ts";
import type { GroupName } from "../ids.ts";
import { quoted } from "../util/text.ts";
import { formatTime, Instant } from "../util/time.ts";

/** The modes, from least to most strict. `observe`: only log in the journal what Drover would do. `pause`: do nothing. */
export const MODES = ["act", "observe", "pause"] as const;
export const Mode = z.enum(MODES);
export type Mode = z.output<typeof Mode>;

/** What an operator can ask for. `resume` ends a pause as its expiry would, and is never stored as a mode. */
export const ModeChange = z.enum([...MODES, "resume"]);

/** The command that ends a mode in which Drover does not act. After a pause, `act` would also override the mode `observe`. */
export function commandToEnd(mode: Mode, group?: string): string {
  return `drover mode ${mode === "pause" ? "resume" : "act"}${group ? ` --group ${quoted(group)}` : ""}`;
}

/** The default length of a pause. A pause without an end would be forgotten. */
export const DEFAULT_PAUSE = "1h";

/** A permanent mode, and optionally a temporary mode that overrides it until a given time. */
const Setting = z.object({
  mode: Mode.optional(),
  /** The temporary mode. */
  meanwhile: z.object({ mode: Mode, until: Instant }).optional(),
});

/** The item with the global operating mode, and the modes of groups that have their own. */
export const ModeItem = Setting.extend({ groups: z.record(z.string(), Setting).optional() });
export type ModeItem = z.output<typeof ModeItem>;

/**
 * The mode in effect now. A group's own mode takes precedence, unless the global mode is `pause` or a stricter temporary
 * mode.
 * @param group @default the global mode, for anything that belongs to no group
 * @param configured the configuration's mode, which applies where no operator has set a mode.
 */
export function modeOf<Configured extends string>(
  item: ModeItem | undefined,
  group: GroupName | undefined,
  now: Date,
  configured: Configured,
): Mode | Configured {
  const globalMode = effectiveMode(item, now) ?? configured;
  const ofGroup = group && effectiveMode(item?.groups?.[modeKeyOf(item, group)], now);
  if (!ofGroup || globalMode === "pause") return globalMode;
  const meanwhile = hasTemporaryMode(item, now) ? item?.meanwhile?.mode : undefined;
  return meanwhile && isStricterMode(meanwhile, ofGroup) ? meanwhile : ofGroup;
}

/** The inputs that determine the effective mode. */
export interface Modes {
  /** The modes that operators have set. */
  readonly item: ModeItem | undefined;
  /** The default where operators have set nothing. Undefined if there is neither a sweep report nor a file with a mode. */
  readonly configured: Mode | undefined;
}

/** The mode of a group, or the global mode, with its end time if it is temporary. */
export function describeMode(
  { item, configured }: Modes,
  group: GroupName | undefined,
  now: Date,
): string {
  const at = (time: Date): string => modeOf(item, group, time, configured ?? "as configured");
  const mode = at(now);
  const end = [item?.meanwhile, group && item?.groups?.[modeKeyOf(item, group)]?.meanwhile]
    .flatMap((meanwhile) => (meanwhile && meanwhile.until > now ? [meanwhile.until] : []))
    .sort((a, b) => a.getTime() - b.getTime())
    .find((until) => at(until) !== mode);
  return end ? `${mode} until ${formatTime(end)}, then ${at(end)}` : mode;
}

/** What a mode means for the nodes, if it keeps Drover from acting. */
export const CONSEQUENCES: Readonly<Record<string, string>> = {
  pause: "No node is drained, joined or repaired, and terminate hooks time out.",
  observe: "Drover only records what it would do.",
};

/** The command that ends the mode of a group, which may be the global mode. */
export function commandToAct(
  { item, configured = "act" }: Modes,
  group: GroupName,
  now: Date,
): string {
  const isGroupMode =
    modeOf(item, undefined, now, configured) !== "pause" &&
    item?.groups?.[modeKeyOf(item, group)] !== undefined;
  return commandToEnd(modeOf(item, group, now, configured), isGroupMode ? group : undefined);
}

/** The key of a group's mode in the item: the group's name, or else the longest pattern that selects the group. */
export function modeKeyOf(item: ModeItem | undefined, group: string): string {
  const keys = Object.keys(item?.groups ?? {}).filter((key) => selects(key, group));
  const [longest = group] = keys.sort((a, b) => b.length - a.length);
  return keys.includes(group) ? group : longest;
}

function isStricterMode(one: Mode, other: Mode): boolean {
  return MODES.indexOf(one) > MODES.indexOf(other);
}

type Setting = z.output<typeof Setting>;

function effectiveMode(setting: Setting | undefined, now: Date): Mode | undefined {
  return hasTemporaryMode(setting, now) ? setting?.meanwhile?.mode : setting?.mode;
}

function hasTemporaryMode(setting: Setting | undefined, now: Date): boolean {
  return setting?.meanwhile !== undefined && setting.meanwhile.until > now;
}

interface Change {
  readonly mode: z.output<typeof ModeChange>;
  /** When the previous mode returns. @default never */
  readonly until?: Date | undefined;
  /** @default the global mode */
  readonly group?: GroupName | undefined;
}

/**
 * Applies a mode change to the item. A permanent global change also clears the group modes that are not stricter, so a paused
 * group stays paused. A temporary change never shortens a longer temporary setting of the same mode.
 */
export function withMode(item: ModeItem = {}, { mode, until, group }: Change): ModeItem {
  if (mode === "resume") return resumed(item, group);
  const change = (before: Setting = {}): Setting => {
    if (!until) return { mode };
    const { meanwhile } = before;
    const isLonger = meanwhile?.mode === mode && meanwhile.until > until;
    return { ...before, meanwhile: isLonger ? meanwhile : { mode, until } };
  };
  const { groups = {} } = item;
  if (group) {
    // A mode that was set for a group under its own name must not outlast a change for the group's prefix.
    const others = Object.entries(groups).filter(([name]) => !selects(group, name));
    const before = groups[modeKeyOf(item, group)];
    return { ...item, groups: { ...Object.fromEntries(others), [group]: change(before) } };
  }
  if (until) return { ...change(item), groups };
  const kept = Object.entries(groups).flatMap(([name, ofGroup]) => {
    const { mode: before, meanwhile } = ofGroup;
    const stricter = {
      ...(before && isStricterMode(before, mode) && { mode: before }),
      ...(meanwhile && isStricterMode(meanwhile.mode, mode) && { meanwhile }),
    };
    return Object.keys(stricter).length > 0 ? [[name, stricter] as const] : [];
  });
  return { mode, groups: Object.fromEntries(kept) };
}

/** Removes the global pause, or a group's own pause, and keeps every other setting. */
function resumed(item: ModeItem, group: GroupName | undefined): ModeItem {
  const withoutPause = ({ mode, meanwhile }: Setting): Setting => ({
    ...(mode && mode !== "pause" && { mode }),
    ...(meanwhile && meanwhile.mode !== "pause" && { meanwhile }),
  });
  const { groups = {} } = item;
  if (!group) return { ...withoutPause(item), groups };
  const entries = Object.entries(groups).flatMap(([name, before]) => {
    const isMeant = name === modeKeyOf(item, group) || selects(group, name);
    const after = isMeant ? withoutPause(before) : before;
    return after.mode || after.meanwhile ? [[name, after] as const] : [];
  });
  return { ...item, groups: Object.fromEntries(entries) };
}
