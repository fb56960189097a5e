import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import { entryOf } from "../../core/contracts/config/group-names.ts";
import type { RunbookRequestOf } from "../../core/contracts/events/runbooks.ts";
import { GroupName } from "../../core/contracts/ids.ts";
import {
  DEFAULT_PAUSE,
  describeMode,
  type Modes,
  modeOf,
  withMode,
} from "../../core/contracts/stored/mode.ts";
import { groupsHeldByMode } from "../../core/contracts/stored/run-modes.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { addSeconds, formatTime, secondsOf } from "../../core/contracts/util/time.ts";
import { finish } from "../../core/engine/engine.ts";
import type { RunResult } from "../../core/rolls/roll.ts";
import type { RunPass } from "./run.ts";

/** The runbook Set Mode. Its result names the groups in which another mode still holds. */
export async function setMode(
  pass: RunPass,
  asked: RunbookRequestOf<"Set Mode">,
): Promise<RunResult> {
  const { mode, for: duration = mode === "pause" ? DEFAULT_PAUSE : undefined, dryRun } = asked;
  const entry = entryOf(pass.config, asked.group);
  const group = entry?.name ?? asked.group;
  if (group && !entry && !isServersGroup(pass.config, group)) {
    return finish("refused", `group ${group} is not in the configuration`);
  }
  const until = duration ? addSeconds(pass.record.askedAt, secondsOf(duration)) : undefined;
  const change = { mode, until, group };
  const { item, configured } = await pass.readModes();
  const after = { item: withMode(item, change), configured };
  const own = Object.keys(after.item.groups ?? {}).map((name) => GroupName.parse(name));
  const others = (group ? [group] : own).filter((name) => {
    const effective = modeOf(after.item, name, pass.now, configured);
    return mode === "resume" ? effective === "pause" : effective !== mode;
  });
  const but = others[0] ? `, but ${describeGroups(others, after, pass.now)}` : "";
  const [subject, is] = [group ? `group ${group}` : "Drover", dryRun ? "would be" : "is"];
  if (mode === "resume") {
    const pause = group ? `separate pause of ${subject}` : "global pause";
    await pass.act(`ended any ${pause}`, () => pass.ports.control.set({ mode, group }));
    return finish("done", `there ${is} no ${pause} any more${but}`);
  }
  const till = (end: Date | undefined): string => (end ? ` until ${formatTime(end)}` : "");
  let end = until;
  await pass.act(`set the mode of ${subject} to ${mode}${till(until)}`, async () => {
    end = await pass.ports.control.set(change);
  });
  if (group && but) {
    const global = describeMode(after, undefined, pass.now);
    const set = `the group's own mode ${is} ${mode}${till(end)}`;
    return finish("done", `${set}, but the global mode overrides it: ${global}`);
  }
  const state = mode === "pause" ? "paused" : `in the mode ${mode}`;
  return finish("done", `${subject} ${is} ${state}${till(end)}${but}`);
}

/** A flow's dry run shows what the mode `act` would do. Its result says so where another mode holds. */
export async function withModes(result: RunResult, pass: RunPass): Promise<RunResult> {
  if (!pass.asked.dryRun || result.kind !== "finish" || result.outcome !== "done") return result;
  const modes = await pass.readModes();
  const held = groupsHeldByMode(pass.record, modes, pass.now);
  if (held.length === 0) return result;
  const now = `nothing would change now, since ${describeGroups(held, modes, pass.now)}`;
  return { ...result, why: `${now}; in the mode act: ${result.why}` };
}

function describeGroups(groups: readonly GroupName[], modes: Modes, now: Date): string {
  return listed(
    groups.map((name) => `${name} is in the mode ${describeMode(modes, name, now)}`),
    ", and ",
  );
}
