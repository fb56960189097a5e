import { SINGLE_REPLICA_META_KEY } from "../../core/cluster/ports/workloads.ts";
import type { Result } from "../doctor/finding.ts";
import { probe } from "../verify/checks.ts";
import { avoiding, job, probeJob, task } from "../verify/jobs.ts";
import { submit } from "../verify/nomad.ts";
import { Verification } from "../verify/verification.ts";
import { type Drill, requireOk } from "./drill.ts";
import { UNWATCHED } from "./prepare.ts";

/** A pool's kept volumes. The drill writes to the first. */
interface Volumes {
  readonly names: readonly string[];
  /** The other nodes of the node pool, which may have host volumes of the same names. */
  readonly notOn: readonly string[];
}

const FILE = "drover-drill.rows";
const PATH = `/volumes/0/${FILE}`;

const INSPECT = `
found=$(find /volumes -mindepth 2 -maxdepth 2 ! -name ${FILE}) || exit 1
[ -z "$found" ] || { echo "it has $(basename "$(echo "$found" | head -1)")"; exit 1; }`;

/**
 * Counts this drill's rows up to the first gap, and then appends one a second, which it confirms after `fsync`. The empty line
 * ends a torn row. The file stays open, so that a task that is still stopping can't create it again after the clean-up.
 */
const WRITE = `
set -e
exec 3>>${PATH}
echo >&3
set -- $(awk -v id="$SERVICE" '$3 == id && $1 == n + 1 { n++; at = $2 } END { print n + 0, (n ? at : 0) }' ${PATH})
n=$1
echo "found $n $(($(date +%s) - $2))"
while true; do
  n=$((n + 1))
  echo "$n $(date +%s) $SERVICE" | dd conv=fsync >&3 2>/dev/null
  echo "confirmed $n"
  sleep 1
done`;

/** What one allocation of the writing job has said. */
export interface WriterLog {
  /** The rows that were there at its start, and the age of the last of them. */
  readonly found: number;
  readonly downSeconds: number;
  /** The number of its last row. */
  readonly confirmed: number;
}

/** @returns undefined until the task has counted the rows. */
export function parseWriterLog(lines: readonly string[]): WriterLog | undefined {
  const [, found, downSeconds] = /^found (\d+) (-?\d+)$/.exec(lines[0] ?? "") ?? [];
  if (!found) return undefined;
  const confirmed = Math.max(
    ...lines.map((line) => Number(/^confirmed (\d+)$/.exec(line)?.[1] ?? 0)),
  );
  return { found: Number(found), downSeconds: Number(downSeconds), confirmed };
}

/** Looks into the volumes through read-only mounts. Nomad forgets a stopped job, whose data is still there. */
export function checkEmpty(run: Drill, volumes: Volumes): Promise<Result> {
  run.showProgress(`looking into ${volumes.names.join(" and ")}`);
  const texts = { success: "", fix: "add a pool for the drill: drover docs evaluate" };
  return probe(run, probeJob(run, "inspect", INSPECT, ...mounting(volumes, true)), texts, "one");
}

/** Starts the job that writes the rows. The clean-up purges it, and then removes its file. */
export async function startWriter(run: Drill, volumes: Volumes): Promise<void> {
  await run.create(`the file ${FILE}`, async () => {}, {
    byHand: `the next drover drill database removes it from the volume ${volumes.names[0]}`,
    remove: () => removeFile(run, volumes),
  });
  const [mounts, claims] = mounting(volumes, false);
  const group = {
    ...claims,
    Meta: { ...UNWATCHED, [SINGLE_REPLICA_META_KEY]: "restart" },
    Tasks: [{ ...task(run, WRITE, []), ...mounts }],
  };
  await submit(run, job(run, run.id, "service", group));
}

/** Takes a run of its own, since the drill's may have been interrupted. */
async function removeFile(
  { config, options, pool, servers }: Drill,
  volumes: Volumes,
): Promise<void> {
  const run = new Verification(
    config,
    options,
    pool,
    new AbortController().signal,
    "drover-drill-database",
  );
  Object.assign(run.servers, servers);
  const remover = probeJob(run, "remove", `rm -f ${PATH}`, ...mounting(volumes, false));
  const result = await probe(run, remover, { success: "", fix: "" }).finally(() => run.cleanUp());
  requireOk(result, "its removal has not run");
}

function mounting({ names, notOn }: Volumes, ReadOnly: boolean): [task: object, group: object] {
  const VolumeMounts = names.map((_, n) => ({
    Volume: `v${n}`,
    Destination: `/volumes/${n}`,
    ReadOnly,
  }));
  const claims = names.map((Source, n) => [
    `v${n}`,
    { Name: `v${n}`, Type: "host", Source, ReadOnly },
  ]);
  return [{ VolumeMounts }, { Volumes: Object.fromEntries(claims), ...avoiding(notOn) }];
}
