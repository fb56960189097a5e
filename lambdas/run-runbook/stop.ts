import { jobName } from "../../core/cluster/job-names.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { counted, listed } from "../../core/contracts/util/text.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { restartedOn } from "../../core/rolls/forecast.ts";
import { replacementsOf } from "../../core/rolls/new-instances.ts";
import { leavesToScaleIn } from "../../core/rolls/restore.ts";
import { orError, Roll, Unread } from "../../core/rolls/roll.ts";
import type { RollView, RunRecord } from "../../core/rolls/view.ts";
import { withPart } from "./read.ts";
import type { RunPass } from "./run.ts";

/**
 * What restarts when a stopped run restores its group's size, as a sentence that follows another. Only a dry run asks Nomad for
 * the services' names, since a stop has to work while Nomad is down.
 */
export async function describeRestoring(run: RunRecord, pass: RunPass): Promise<string> {
  const ids = replacementsOf(run).flatMap(({ id }) => id ?? []);
  const count = Math.min(run.surge?.count ?? 0, ids.length);
  if (count === 0) return "";
  const which = count === ids.length ? listed(ids) : `${count} of ${listed(ids)}`;
  const roll = new Roll({ config: pass.config, parts: {}, byNode: {} }, run, pass.now);
  if (leavesToScaleIn(roll))
    return `. The run then removes ${which}, or leaves that to scale-in if it would restart a service`;
  const removal = `. To restore the group's size, the run then drains and terminates ${which}`;
  const jobs = pass.asked.dryRun ? await readRestarts(run, ids, pass) : undefined;
  if (!jobs) return `${removal}, which can restart the services that have their only replica there`;
  if (jobs.length === 0) return `${removal}, where no service has its only replica now`;
  return `${removal}, which can restart ${counted(jobs.length, "service")}: ${listed(jobs)}`;
}

/** @returns undefined if Nomad can't be read. */
async function readRestarts(
  run: RunRecord,
  ids: readonly InstanceId[],
  pass: RunPass,
  view: RollView = { config: pass.config, parts: {}, byNode: {} },
): Promise<string[] | undefined> {
  const roll = new Roll(view, run, pass.now);
  try {
    if (orError(() => roll.readEach("allocations", ids)) instanceof PortError) return undefined;
    return [...new Set(ids.flatMap((id) => restartedOn(roll, id)).map(jobName))].sort();
  } catch (error) {
    if (!(error instanceof Unread)) throw error;
    return readRestarts(run, ids, pass, await withPart(view, error.need, run, pass));
  }
}
