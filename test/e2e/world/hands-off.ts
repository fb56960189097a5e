import { parse } from "yaml";
import { dayName } from "../../../core/contracts/config/groups.ts";
import { parseWritten } from "../../../core/contracts/config/index.ts";
import { runRedirected } from "../../helpers/cli.ts";
import type { PoolInput } from "./pools.ts";

/** The policies of the pool that `drover init --new` writes, with `patching` and a window that is open now. */
export async function poolOfInit(): Promise<Omit<PoolInput, "nodes">> {
  const { stdout } = await runRedirected(["init", "--new"]);
  const [group] = parseWritten(parse(stdout), "what drover init wrote").groups;
  if (!group) throw new Error(`drover init wrote no pool:\n${stdout}`);
  const { drain, events, budget, disruption, heal, capacity, join } = group;
  const inHours = (hours: number) =>
    new Date(Date.now() + hours * 3_600_000).toISOString().slice(11, 16);
  const days = [0, 1, 2, 3, 4, 5, 6].map(dayName);
  return {
    ...{ drain, events, budget, disruption, heal, capacity },
    join: { ...join, drivers: ["raw_exec"] },
    patching: { maxAgeDays: 21, windows: [{ days, from: inHours(-1), to: inHours(6) }] },
  };
}
