import type { ApiHttp } from "../../core/clients/http/api.ts";
import { readJobVersions } from "../../core/clients/nomad/job-versions.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { addSeconds, formatTime } from "../../core/contracts/util/time.ts";
import { cutLine } from "../../views/format.ts";
import { FAILURE_LINES, type Failure } from "../../views/job-failures.ts";
import { hasFailed, type JobRef, readAllocations } from "../../views/service-details.ts";
import { askJobs } from "../../views/services.ts";
import { type Answer, answered, ask, describeMissingAnswer } from "../../views/sources/answer.ts";
import {
  askLogs,
  isDenied,
  logsOf,
  readTail,
  type Tail,
  titleOf,
} from "../../views/sources/logs.ts";
import { describe } from "../../views/sources/source.ts";
import { openStoredLogs, sourceOf } from "../../views/sources/stored-logs.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import type { Log } from "./view.ts";

/** More is read than is shown at first, for the page's filter and for whole stack traces. */
const STORED = { lines: 500, shown: 40, hours: 24, maxLineLength: 8_192 };
const FROM_NOMAD = { count: 16, bytes: 32_768, bytesOfChosen: 131_072, shown: 12 };

export interface LastLines {
  readonly logs: readonly Log[];
  /** What is missing, or why there is no line. */
  readonly note: string | undefined;
}

/**
 * The stored lines, and then Nomad's. It also has those of other drivers, and of nodes that store none.
 * @param chosen the id of the only allocation whose logs are wanted, or empty.
 */
export async function askLastLines(
  cluster: Cluster,
  job: JobRef,
  chosen: string,
): Promise<Answer<LastLines>> {
  const stored =
    cluster.config.platform?.logs && (await ask(() => readStoredLines(cluster, job, chosen)));
  const { logs = [] } = (stored && answered(stored)) || {};
  const live = await askLogs(cluster.variables, (http) => readFromNomad(http, job, chosen));
  if (live.kind === "not-asked") return stored || live;
  if (live.kind === "failed") {
    const note = describeMissingAnswer("Nomad", live);
    // The readers' policy allows no logs, which is no fault.
    return logs.length > 0 || isDenied(live.error) ? { kind: "said", value: { logs, note } } : live;
  }
  const notes = [
    stored?.kind === "failed" && `The stored logs can't be read: ${describe(stored.error)}.`,
    live.value.note,
  ];
  const note = notes.filter(Boolean).join(" ") || undefined;
  return { kind: "said", value: { logs: [...logs, ...live.value.logs], note } };
}

async function readStoredLines(
  { config, variables }: Cluster,
  job: JobRef,
  chosen: string,
): Promise<LastLines> {
  const [latest] = answered(await askJobs(variables, (http) => readJobVersions(http, job))) ?? [];
  const stored = openStoredLogs(config, {
    namespace: job.namespace,
    job: latest?.name ?? job.jobId,
  });
  const lines = await stored.tail(addSeconds(new Date(), -STORED.hours * 3_600), STORED.lines);
  if (lines.length === 0)
    return { logs: [], note: `No line was stored in the last ${STORED.hours} hours.` };
  const text = lines
    .filter(({ allocation }) => !chosen || allocation === chosen)
    .map(
      (line) =>
        `${formatTime(line.time)}  ${sourceOf(line)}  ${cutLine(line.message, STORED.maxLineLength)}`,
    )
    .join("\n");
  const title = `Stored in AWS, from ${chosen ? `the job's last ${STORED.lines} lines` : "all allocations"}`;
  return { logs: text ? [{ title, text, shown: STORED.shown }] : [], note: undefined };
}

/** Of each allocation that has failed, stderr comes first. */
async function readFromNomad(http: ApiHttp, job: JobRef, chosen: string): Promise<LastLines> {
  const allocations = (await readAllocations(http, job)).filter(
    ({ id }) => !chosen || id === chosen,
  );
  const all = allocations.flatMap((each) => {
    const logs = logsOf(job.namespace, each);
    return hasFailed(each)
      ? logs.toSorted((a, b) => Number(b.stream === "stderr") - Number(a.stream === "stderr"))
      : logs;
  });
  const [read, bytes] = chosen
    ? [all, FROM_NOMAD.bytesOfChosen]
    : [all.slice(0, FROM_NOMAD.count), FROM_NOMAD.bytes];
  const tails = await Promise.all(read.map((log) => readTail(http, log, bytes)));
  const logs = tails.filter(({ lines, unread }) => unread || lines.length > 0).map(logOf);
  if (read.length < all.length) {
    const part = `Only ${read.length} of ${counted(all.length, "log")} in Nomad were read`;
    const rest = "Choose an allocation to read its logs.";
    return { logs, note: `${part}${logs.length > 0 ? "" : ", and those are empty"}. ${rest}` };
  }
  const none = chosen ? "Nomad no longer has that allocation." : "Nomad has no allocation of it.";
  return { logs, note: allocations.length === 0 ? none : undefined };
}

function logOf(tail: Tail): Log {
  const title = `${titleOf(tail)}${tail.unread ? " can't be read" : ""}`;
  return { title, text: tail.unread ?? tail.lines.join("\n"), shown: FROM_NOMAD.shown };
}

/** A failed allocation: why it has failed, above the end of its logs. */
export function failureLogs({ allocation, at, why, log, stdout }: Failure): Log[] {
  const about = `${formatTime(at)}: ${why}`;
  if (log && (log.unread || log.lines.length > 0)) {
    const tails = [{ ...logOf(log), about }, ...(stdout ? [logOf(stdout)] : [])];
    return tails.map((each) => ({ ...each, shown: FAILURE_LINES }));
  }
  const title = `${allocation.slice(0, 8)}: ${log ? "its task has written nothing" : "no task has started"}`;
  return [{ title, about, text: "", shown: 0 }];
}
