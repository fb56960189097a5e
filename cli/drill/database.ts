import { createWorkloads } from "../../core/clients/nomad/workloads.ts";
import { ignorePortError } from "../../core/cluster/failed-calls.ts";
import { groupName } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { nodePoolOf } from "../../core/contracts/config/pools.ts";
import { keptVolumesOf } from "../../core/contracts/config/volumes.ts";
import { UserError } from "../../views/errors.ts";
import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";
import { replace } from "../verify/disrupt.ts";
import { describe, describeUnplaced, listAllocations, readOutput } from "../verify/nomad.ts";
import type { Attempt } from "../verify/verification.ts";
import { type Drill, type DrillOptions, requireOk } from "./drill.ts";
import { begin, requireHealthy } from "./prepare.ts";
import { awaitRecovery, type State } from "./state.ts";
import {
  type Client,
  chooseVictim,
  clientsOf,
  describeVictim,
  nodesBesides,
  recheckVictim,
} from "./victim.ts";
import { checkEmpty, parseWriterLog, startWriter, type WriterLog } from "./volume.ts";

const WHY = "drover drill database";
/** A writer confirms so many rows before its node is ended. */
const MIN_ROWS = 3;

/** The drill `database`. */
export async function database(run: Drill): Promise<Result> {
  const { group, names } = keptPoolOf(run.config, run.options);
  const keptNode = (state: State): Promise<Client> =>
    chooseVictim(
      run,
      state,
      clientsOf(run, state).filter((each) => each.group.name === group),
    );
  const state = await begin(run);
  const first = await keptNode(state);
  const volumes = { names, notOn: nodesBesides(run, state, [first]) };
  requireOk(await checkEmpty(run, volumes), "the drill needs an empty volume");
  await run.confirm(
    `writes to the volume ${names[0]}, and replaces ${describeVictim(first)} It then cuts the power of the replacement.`,
  );

  const rows = new Rows(run);
  const awaitReturn = async (before: State, victim: Client): Promise<Result> => {
    const returned = await rows.awaitReturn(victim);
    if (returned.state !== "ok") return returned;
    const recovery = await awaitRecovery(run, before, victim);
    return recovery.state === "ok"
      ? returned
      : { ...recovery, text: `${returned.text}, but ${recovery.text}` };
  };
  await startWriter(run, volumes);
  requireOk(await run.until(() => rows.checkStart()), "the test job does not write");
  const table = await run.table();
  requireOk(
    await replace(run, table, first.instanceId, { why: WHY, dryRun: true }),
    "Drover would not replace the node",
  );
  await recheckVictim(run, await requireHealthy(run), first);
  run.ongoing = `the replacement of ${first.instanceId} may continue: drover history ${first.instanceId} --follow`;
  const replaced = await replace(run, table, first.instanceId, {
    why: WHY,
    seconds: run.withinSeconds,
    meanwhile: () => rows.read(),
  });
  const moved = replaced.state === "ok" ? await awaitReturn(state, first) : replaced;
  const text = `the replacement of ${first.instanceId}: ${moved.text}`;
  if (moved.state !== "ok") return { ...moved, text };
  run.showProgress(text);

  const before = await requireHealthy(run);
  const second = await keptNode(before);
  await rows.read();
  await run.cutPower(second.instanceId);
  const returned = await awaitReturn(before, second);
  return { ...returned, text: `${text}; the power loss of ${second.instanceId}: ${returned.text}` };
}

/** The pool that `--kept-pool` names, with the names of its kept volumes. @throws {UserError} with the valid names. */
export function keptPoolOf(
  { name, cluster }: Config,
  { keptPool }: DrillOptions,
): { group: string; nodePool: string; names: string[] } {
  const pools = cluster?.pools.filter((each) => keptVolumesOf(each).length > 0) ?? [];
  const pool = pools.find((each) => each.name === keptPool);
  if (!pool) {
    const choices = pools.map((each) => each.name).join(", ") || "there is none";
    throw new UserError(`pass --kept-pool with a pool that has a kept volume: ${choices}`);
  }
  const names = keptVolumesOf(pool).map((each) => each.name);
  return { group: groupName(name, pool.name), nodePool: nodePoolOf(pool), names };
}

/** The database's client: it remembers which rows each allocation has confirmed, since a log ends with its node. */
class Rows {
  readonly #run: Drill;
  readonly #endedNodes = new Set<string>();
  readonly #logs = new Map<string, WriterLog & { readonly node: string }>();

  constructor(run: Drill) {
    this.#run = run;
  }

  async read(): Promise<void> {
    const run = this.#run;
    const running = (await listAllocations(run, run.id)).filter(
      ({ ClientStatus }) => ClientStatus === "running",
    );
    let progress = "the test job does not write";
    for (const allocation of running) {
      const log = parseWriterLog((await readOutput(run, allocation).catch(ignorePortError)) ?? []);
      if (!log) continue;
      this.#logs.set(allocation.ID, { ...log, node: allocation.NodeID });
      progress = `the test job writes on ${allocation.NodeName}`;
    }
    run.showProgress(progress);
  }

  /** Whether the job writes, and its deployment has ended, which would hold up a replacement. */
  async checkStart(): Promise<Result> {
    const run = this.#run;
    await this.read();
    const job = { namespace: run.options.namespace, jobId: run.id };
    const deployment = await createWorkloads(run.nomad).latestDeployment(job);
    if (deployment?.status === "successful" && [...this.#logs.values()].some(hasWritten))
      return ok("");
    const [allocation] = await listAllocations(run, run.id);
    return unsure(allocation ? describe(allocation) : await describeUnplaced(run, run.id));
  }

  /** Waits until the job writes on a new node, and compares the rows that it has found there with the confirmed ones. */
  awaitReturn(victim: Client): Promise<Result> {
    this.#endedNodes.add(victim.node.id);
    const run = this.#run;
    return run.until(async (): Promise<Attempt> => {
      await this.read();
      const { earlier = [], later = [] } = Object.groupBy(this.#logs.values(), (log) =>
        this.#endedNodes.has(log.node) ? "earlier" : "later",
      );
      const confirmed = Math.max(...earlier.map((each) => each.confirmed));
      const [next] = later;
      if (next && next.found < confirmed) {
        const text = `only ${next.found} of ${confirmed} confirmed rows are there`;
        return {
          ...wrong(
            text,
            "put no data on this pool, and report this: drover docs troubleshooting collect-what-support-needs",
          ),
          isFinal: true,
        };
      }
      if (!next || !later.some(hasWritten))
        return wrong(
          `the test job does not write again after ${run.options.within}`,
          "drover status",
        );
      return ok(`down for ${next.downSeconds} s, and all ${confirmed} confirmed rows are there`);
    }, run.withinSeconds);
  }
}

function hasWritten({ found, confirmed }: WriterLog): boolean {
  return confirmed >= found + MIN_ROWS;
}
