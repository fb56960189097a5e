// A story for size.ts: a cluster with many builds, in which an agent dies and ten nodes are rolled.
import { concurrencyOf } from "../../core/contracts/config/index.ts";
import { memoryOf } from "../../core/contracts/config/size.ts";
import { FUNCTIONS, type FunctionName } from "../../core/contracts/functions.ts";
import { FLOW_NAMES } from "../../core/contracts/names.ts";
import { TIMINGS, timingsOf } from "../../core/contracts/util/time.ts";
import { newJob } from "../../local/nomad/job.ts";
import { GIVEN_UP, STARTED, terminated } from "../../local/nomad/task-events.ts";
import { LOCAL_BUS, LOCAL_TABLE } from "../../local/stack/stack.ts";
import { readRuns } from "../../views/sources/table.ts";
import { ask } from "../helpers/runbooks.ts";
import { setPoolImage } from "../helpers/whole-cluster.ts";
import { round } from "./measure.ts";
import { NODE_RESOURCES } from "./size-cluster.ts";
import { gapOf, type Invocation, type Stage, stageOf, startProcess } from "./size-stage.ts";

const NODES = 500;
const CLUSTER = { ended: 40_000, running: 1_500, queued: 10_000 };
const ROLLED = 10;
/** The parameterized jobs whose runs these are. */
const PARENTS = 7;
const NAMES: readonly FunctionName[] = [
  ...FLOW_NAMES,
  "scale-pools",
  "sweep",
  "run-runbook",
  "issue-certificates",
];
/** Until the sweep trusts Nomad's leader, and every cache is filled. */
const WARM_UP_SECONDS = 360;
const MEASURED_MINUTES = 3;

interface Flags {
  readonly nodes?: string;
  readonly "nomad-ms"?: string;
  readonly routes?: boolean;
  readonly "no-roll"?: boolean;
}

/** The busy cluster in each size. At its default size, the same one without builds goes first, for comparison. */
export async function busySize(program: string, flags: Flags) {
  const lines: Record<string, unknown>[] = [];
  const runs =
    flags.nodes?.split(",").map((nodes) => ({ cluster: "busy", nodes: Number(nodes) })) ??
    ["idle", "busy"].map((cluster) => ({ cluster, nodes: NODES }));
  for (const { cluster, nodes } of runs) {
    const stage = await stageOf(nodes, program, flags["nomad-ms"], [3]);
    stage.world.groupOf("default").minSize = nodes;
    if (cluster === "busy") await addBuilds(stage);
    const functions = startFunctions(stage);
    await functions.play(WARM_UP_SECONDS);
    stage.nomadBytes.clear();
    await functions.play(60 * MEASURED_MINUTES);
    const routes = [...stage.nomadBytes].map(([route, bytes]) => [
      route,
      bytes / 1e6 / MEASURED_MINUTES,
    ]);
    lines.push({
      ...{ cluster, nodes },
      nomadMegabytesPerMinute: round(routes.reduce((sum, [, megabytes]) => sum + megabytes, 0)),
      ...(flags.routes && { routes: routes.filter(([, megabytes]) => megabytes > 0.1) }),
      gap: (await gapOf("sweep", stage)) || (await gapOf("scale-pools", stage)),
      agentRestartedAfterSeconds: await killAgent(stage, functions),
      ...(cluster === "busy" && !flags["no-roll"] && { roll: await roll(stage, functions) }),
    });
    const worst = functions.end();
    if (cluster === "busy") lines.push(...worst.map((each) => ({ cluster, nodes, ...each })));
    await stage.face.close();
  }
  return lines;
}

let dispatched = 0;

function nextBuild() {
  const n = dispatched++;
  return {
    id: `build-${n % PARENTS}/dispatch-1800000000-${n.toString(16).padStart(8, "0")}`,
    ...{ type: "batch", cpu: 200, restarts: { attempts: 0 }, reschedule: { attempts: 0 } },
  } as const;
}

/** The model's scheduler is too slow for so many runs. So the ended ones are written into its state, and the queue stands still. */
async function addBuilds({ world: { nomad, clock } }: Stage): Promise<void> {
  const { state } = nomad;
  const nodes = [...state.nodes.values()];
  for (let n = 0; n < CLUSTER.ended; n++) {
    const { id: nodeId, name: nodeName } = nodes[n % nodes.length];
    const [id, fails] = [state.newId(), state.chance() < 0.1];
    state.add({
      ...{ id, nodeId, nodeName, number: 0, job: newJob(nextBuild()), failedOn: [] },
      ...{ desiredStatus: "run", clientStatus: fails ? "failed" : "complete", health: null },
    });
    const exit = fails
      ? [terminated(), GIVEN_UP]
      : [{ type: "Terminated", details: { exit_code: "0" } }];
    const events = [{ type: "Received" }, { type: "Task Setup" }, STARTED, ...exit];
    Object.assign(state.allocations.get(id), {
      starts: 1,
      events: events.map((event) => ({ ...event, at: clock.now() })),
    });
  }
  for (let n = 0; n < CLUSTER.running; n++) {
    const index = n % nodes.length;
    const runsSeconds = index < ROLLED ? 900 : null;
    nomad.registerJob({ ...nextBuild(), onlyNodeId: nodes[index].id, runsSeconds });
  }
  await clock.advance(30);
  for (const node of nodes) node.eligible = false;
  const queue = Array.from({ length: CLUSTER.queued }, () =>
    nomad.registerJob({ ...nextBuild(), cpu: NODE_RESOURCES.cpu }),
  );
  await clock.advance(30);
  for (const job of queue) nomad.failEvaluations(job);
  for (const node of nodes) node.eligible = true;
}

type Functions = ReturnType<typeof startFunctions>;

/** Each function has one process, and as many invocations at a time as Lambda allows it. */
function startFunctions(stage: Stage) {
  const { aws, clock, config } = stage.world;
  const all = NAMES.map((name) => {
    const queue = aws.sqs.queue(name);
    const { everyMinutes } = FUNCTIONS[name];
    if (everyMinutes) aws.eventBridge.schedule(name, 60 * everyMinutes, queue);
    const instance = startProcess(name, stage, memoryOf(name, config));
    const freeAt = Array<number>(concurrencyOf(name, config.functions.maxConcurrency)).fill(0);
    return { name, queue, instance, freeAt, results: [] as Invocation[] };
  });

  async function poll({ queue, instance, freeAt, results }: (typeof all)[number]): Promise<void> {
    const now = clock.now().getTime();
    for (const [slot, at] of freeAt.entries()) {
      const Records = at <= now ? queue.receive(TIMINGS.batchSize) : [];
      if (Records.length === 0) continue;
      const result = await instance.invoke({ Records }, now);
      results.push(result);
      freeAt[slot] = now + result.seconds * 1_000;
      if (!result.hasFailed) for (const { receiptHandle } of Records) queue.delete(receiptHandle);
    }
  }

  return {
    /** @returns the seconds that have passed; null if the limit was reached. */
    async play(limitSeconds: number, isDone = (): unknown => false): Promise<number | null> {
      for (let seconds = 0; seconds < limitSeconds; seconds++) {
        if (await isDone()) return seconds;
        for (const each of all) await poll(each);
        await clock.advance(1);
      }
      return null;
    },
    /** @returns the figures of each function's worst invocation. */
    end: () =>
      all.map(({ name, instance, results }) => {
        instance.end();
        const seconds = round(Math.max(0, ...results.map((each) => each.seconds)));
        const megabytes = Math.round(Math.max(0, ...results.map((each) => each.megabytes)));
        const failed = results.filter(({ hasFailed }) => hasFailed).length;
        const limitSeconds = timingsOf(name).functionTimeoutSeconds;
        const limitMegabytes = memoryOf(name, config);
        return {
          ...{ function: name, invocations: results.length, failed },
          ...{ seconds, limitSeconds, megabytes, limitMegabytes },
          isWithinLimits: !failed && seconds <= limitSeconds / 2 && megabytes <= limitMegabytes / 2,
        };
      }),
  };
}

async function killAgent({ world }: Stage, { play }: Functions): Promise<number | null> {
  const id = world.inService("default").at(-1);
  await world.killAgent(id, "nomad");
  return play(1_200, () => world.aws.runCommand.list().some((each) => each.instanceId === id));
}

/** Builds keep arriving on the new nodes, and a tenth of them fail. */
async function roll({ world, documents, nomadBytes }: Stage, { play }: Functions) {
  const { nomad, clock } = world;
  const { name, members, launchTemplate } = world.groupOf("default");
  const ids = [...members.keys()];
  setPoolImage(world, "default", { resources: NODE_RESOURCES });
  launchTemplate.latest += 1;
  for (const id of ids.slice(ROLLED)) members.get(id).templateVersion = launchTemplate.latest;
  const old = new Set(nomad.state.nodes.keys());
  const dispatch = (): void => {
    for (const { id, eligible } of nomad.state.nodes.values()) {
      if (old.has(id) || !eligible) continue;
      const fails = dispatched % 10 === 9;
      nomad.registerJob({ ...nextBuild(), onlyNodeId: id, runsSeconds: 60, fails });
    }
    clock.in(30, dispatch);
  };
  dispatch();
  nomadBytes.clear();
  const id = ask({ cluster: world }, "Roll Group", { group: name }, LOCAL_BUS);
  const read = async () =>
    (await readRuns({ documents, table: LOCAL_TABLE })).find((run) => run.id === id);
  const seconds = await play(3_000, async () => (await read())?.finished);
  const { finished, waiting } = (await read()) ?? {};
  const megabytes = nomadBytes.values().reduce((sum, bytes) => sum + bytes / 1e6, 0);
  return {
    ...{ seconds, outcome: finished?.outcome, why: (finished ?? waiting)?.why },
    nomadMegabytesPerMinute: seconds && round((60 * megabytes) / seconds),
  };
}
