import { execFile } from "node:child_process";
import { promisify } from "node:util";
import * as z from "zod";
import { program, setup } from "../e2e/machinery/programs.ts";
import { Pools } from "../e2e/world/pools.ts";
import { Workload } from "../e2e/world/workload.ts";
import { percentile, round } from "./measure.ts";

const ROUNDS = 3;
const TARGET_RATIO = 1.2;
/** In a full pool, Nomad's drain forces after this time, and Drover gives up. */
const PATIENCE_SECONDS = 30;

/** The job file and its variables. */
const WORKLOADS = {
  "single-copy": ["web", "count = 1"],
  pair: ["web", "count = 2"],
  "migrating-disk": ["migrating-disk", "count = 2"],
  "full-pool": ["no-room", ""],
} as const;
type Name = keyof typeof WORKLOADS;

/** Ways to take a node out. Each returns the seconds that it took. */
const WAYS = { nomad: byNomad, drover: byDrover };
type Way = keyof typeof WAYS;

/** What it costs a service on a real Nomad when one of three nodes is taken out: by hand and by Drover, in turns. */
export async function availability(): Promise<Record<string, unknown>[]> {
  await setup();
  const all = Object.keys(WORKLOADS) as Name[];
  const names = z
    .enum(all)
    .array()
    .parse(process.env.WORKLOADS?.split(",") ?? all);
  const turns = names.flatMap((name) =>
    [...Array(ROUNDS).keys()].flatMap((n) =>
      (Object.keys(WAYS) as Way[]).map((way) => ({ name, way, pool: `${name}-${way}-${n}` })),
    ),
  );
  const impatient = {
    events: { patienceSeconds: 2 * PATIENCE_SECONDS },
    drain: { timeoutSeconds: PATIENCE_SECONDS },
  };
  const inputs = turns.map(({ name, pool }) => [
    pool,
    { nodes: 3, ...(name === "full-pool" && impatient) },
  ]);
  const pools = await Pools.start(Object.fromEntries(inputs));
  const results: Result[] = [];
  try {
    for (const { name, way, pool } of turns) {
      results.push(await pools.use(pool, () => measure(pools, pool, name, way)));
      console.error(JSON.stringify(results.at(-1)));
    }
  } finally {
    await pools.stop();
  }
  return names.map((name) => {
    const of = (way: Way) =>
      summarize(results.filter((each) => each.name === name && each.way === way));
    const [nomad, drover] = [of("nomad"), of("drover")];
    const speed = { ratio: round(drover.seconds / nomad.seconds), targetRatio: TARGET_RATIO };
    return { workload: name, rounds: ROUNDS, nomad, drover, ...(name === "pair" && speed) };
  });
}

type Result = Awaited<ReturnType<typeof measure>>;

async function measure(pools: Pools, pool: string, name: Name, way: Way) {
  const [file, variables] = WORKLOADS[name];
  const job = await Workload.run(pools.nomad, pool, file, variables);
  const before = await job.running();
  const [host = ""] = await job.hosts();
  let seconds = Number.NaN;
  const secondsDown = await job.secondsDownWhile(async () => {
    seconds = await WAYS[way]({ pools, job, host, name });
    // Until Drover has restored the count, the second replica alone would pass for a settled job.
    if (way === "drover" && name === "single-copy") await pools.finished(host, "drained");
    if (name !== "full-pool") await job.settled();
  });
  // A task counts as killed if it still ran when its instance went off, or was stopped and has no replacement.
  const after = new Set((await job.running()).map(({ Name }) => Name));
  const unreplaced = before.flatMap(({ Name }) => (after.has(Name) ? [] : Name));
  const killed = new Set([...(pools.poweredOff.get(host)?.killed ?? []), ...unreplaced]);
  return {
    name,
    way,
    seconds,
    secondsDown,
    filesLost: await job.filesLost(),
    tasksKilled: killed.size,
  };
}

/** The worst harm of all rounds, and the median time. */
function summarize(results: readonly Result[]) {
  const at = (share: number, field: Exclude<keyof Result, "name" | "way">) =>
    round(
      percentile(
        results.map((each) => each[field]),
        share,
      ),
    );
  return {
    secondsDown: at(1, "secondsDown"),
    filesLost: at(1, "filesLost"),
    tasksKilled: at(1, "tasksKilled"),
    seconds: at(0.5, "seconds"),
  };
}

interface Removal {
  readonly pools: Pools;
  readonly job: Workload;
  readonly host: string;
  readonly name: Name;
}

/** Counts from the start of the drain to the end of the last task, so without the command's own time. */
async function byNomad({ pools, job, host }: Removal): Promise<number> {
  const env = { NOMAD_ADDR: pools.nomad.address, NOMAD_TOKEN: pools.nomad.managementToken };
  const flags = ["-enable", "-yes", `-deadline=${PATIENCE_SECONDS}s`];
  await promisify(execFile)(program("nomad"), ["node", "drain", ...flags, pools.nodeId(host)], {
    env,
  });
  await pools.powerOff(host);
  const { Events } = await pools.node(host);
  const began = Events.find(({ Message }) => Message === "Node drain strategy set");
  const own = (await job.allocations()).filter(({ NodeName }) => NodeName === host);
  const offAt = pools.poweredOff.get(host)?.at ?? Number.NaN;
  const ends = own.map(({ ClientStatus, TaskStates }) =>
    ClientStatus === "complete" ? Date.parse(TaskStates?.t?.FinishedAt ?? "") : offAt,
  );
  return (Math.max(...ends) - Date.parse(began?.Timestamp ?? "")) / 1_000;
}

/** A scale-in. It can't be refused, so in the full pool an operator asks for the replacement instead. */
async function byDrover({ pools, host, name }: Removal): Promise<number> {
  if (name !== "full-pool") return pools.scaleIn(host);
  const began = performance.now();
  await pools.ended(pools.ask("Replace Nodes", { nodes: [host] }));
  return (performance.now() - began) / 1_000;
}
