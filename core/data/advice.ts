import { jobName } from "../cluster/job-names.ts";
import type { DisruptionPolicy } from "../contracts/config/disruption.ts";
import type { HeldData } from "../contracts/stored/local-data.ts";
import { listed } from "../contracts/util/text.ts";
import { formatTime } from "../contracts/util/time.ts";
import { keptData } from "./stake.ts";

/** Such as "the data of notes in host path /srv/notes". */
export function describeData(held: readonly HeldData[]): string {
  return `the data of ${listed(held.map((each) => `${jobName(each)} in ${each.localData.join(" and ")}`))}`;
}

/** What a person has to know about an instance's data; undefined while its jobs use it, and nothing threatens it. */
export function dataWarning(
  instanceId: string,
  held: readonly HeldData[],
  policy: DisruptionPolicy,
): string | undefined {
  const kept = keptData(held, policy);
  const scheduledAt = kept[0]?.scheduledAt;
  if (scheduledAt) {
    return `AWS has scheduled an event for ${formatTime(scheduledAt)}. Auto Scaling replaces the instance then or earlier, which deletes ${describeData(kept)}. Move it to EBS or EFS now`;
  }
  const left = kept.filter(({ state }) => state !== "in-use");
  if (left.length === 0) return undefined;
  const moved = [...new Set(left.filter(({ state }) => state === "moved").map(jobName))];
  const elsewhere = moved.length > 0 ? ` Now running elsewhere without it: ${listed(moved)}.` : "";
  const jobs = shellWord([...new Set(left.map(jobName))].join());
  return `Drover keeps the instance for ${describeData(left)}.${elsewhere} Copy the data to EBS or EFS. Then delete it with the instance: drover run replace-nodes ${instanceId} --accept-downtime ${jobs} --reason "data copied"`;
}

/** A job's author chooses its name, and an operator pastes it into a shell. */
function shellWord(name: string): string {
  return /^[\w.,/-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`;
}
