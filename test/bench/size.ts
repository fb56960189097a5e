import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { memoryOf } from "../../core/contracts/config/size.ts";
import { FUNCTION_NAMES, FUNCTIONS, type FunctionName } from "../../core/contracts/functions.ts";
import { SERVICES_VALID_SECONDS } from "../../core/contracts/stored/services.ts";
import { addSeconds, timingsOf } from "../../core/contracts/util/time.ts";
import { sampleEvent } from "../helpers/samples.ts";
import { round } from "./measure.ts";
import { busySize } from "./size-busy.ts";
import {
  bundle,
  gapOf,
  type Invocation,
  type Stage,
  stageOf,
  startBesideModels,
  startProcess,
} from "./size-stage.ts";

const SIZES = [1_000, 2_500];
/** After a cold start, a function has to read everything before the list that it stored a minute earlier is out of date. */
const COLD_SECONDS = SERVICES_VALID_SECONDS - 60;
/** These read no node and none of the users' jobs. Their stand-ins work only in the models' process. */
const WITH_STAND_INS = ["first-start", "snapshot-servers", "submit-jobs"];

/** Every scheduled function with its default memory, for three minutes from a cold start. Each figure is of the worst invocation. */
export async function size(flags: {
  nodes?: string;
  function?: string;
  routes?: boolean;
  busy?: boolean;
  "nomad-ms"?: string;
}) {
  // scale-pools goes first, since the sweep reads its list of services.
  const names = [...new Set(["scale-pools", ...FUNCTION_NAMES] as const)].filter(
    (name) => FUNCTIONS[name].everyMinutes && (flags.function ?? name).split(",").includes(name),
  );
  const folder = mkdtempSync(join(tmpdir(), "drover-bench-"));
  const lines: Record<string, unknown>[] = [];
  try {
    const program = await bundle(folder);
    for (const nodes of flags.busy ? [] : (flags.nodes?.split(",").map(Number) ?? SIZES)) {
      const stage = await stageOf(nodes, program, flags["nomad-ms"]);
      const { jobs, allocations } = stage.world.nomad.state;
      const cluster = { nodes, jobs: jobs.size, allocations: allocations.size };
      for (const name of names)
        lines.push({ ...cluster, function: name, ...(await measure(name, stage, flags.routes)) });
      await stage.face.close();
    }
    if (flags.busy || !(flags.nodes ?? flags.function))
      lines.push(...(await busySize(program, flags)));
    return lines;
  } finally {
    rmSync(folder, { recursive: true });
  }
}

async function measure(name: FunctionName, stage: Stage, withRoutes = false) {
  const limitMegabytes = memoryOf(name, stage.world.config);
  const limitSeconds = timingsOf(name).functionTimeoutSeconds;
  const start = WITH_STAND_INS.includes(name) ? startBesideModels : startProcess;
  const instance = start(name, stage, limitMegabytes);
  const all: (Invocation & { minute: number; endsAfter: number; gap?: string })[] = [];
  const most = (of: (each: Invocation) => number): number => round(Math.max(...all.map(of)));
  const timeAt = (seconds: number): Date => addSeconds(stage.world.clock.now(), seconds);
  // The last minute shows a warm function.
  for (let minute = 0; minute <= COLD_SECONDS / 60; minute++) {
    let after = 60 * minute;
    let body = JSON.stringify({ ...sampleEvent("scheduled-event"), time: timeAt(after) });
    while (body) {
      const Records = [{ messageId: "1", body, attributes: { ApproximateReceiveCount: "1" } }];
      const result = await instance.invoke({ Records }, timeAt(after).getTime());
      const gap = result.hasFailed ? "it has failed" : await gapOf(name, stage);
      all.push({ ...result, minute, gap, endsAfter: after + result.seconds });
      after += result.seconds + 1;
      body = result.continuation;
    }
    if (most((it) => it.seconds) > limitSeconds / 2) break;
  }
  instance.end?.();
  const [seconds, megabytes] = [most((it) => it.seconds), Math.round(most((it) => it.megabytes))];
  const { gap, minute: lastMinute } = all.at(-1);
  const warm = (of: (each: Invocation) => number): number =>
    round(all.reduce((sum, each) => sum + (each.minute === lastMinute ? of(each) : 0), 0));
  const completeAfterSeconds = Math.round(all.find((it) => !it.gap)?.endsAfter);
  return {
    requests: most(({ calls }) => Object.values(calls).reduce((sum, count) => sum + count, 0)),
    cpuSeconds: most((it) => it.cpuSeconds),
    ...{ seconds, limitSeconds, megabytes, limitMegabytes },
    // What cli/deploy/cost.ts estimates.
    warmRun: {
      seconds: warm((it) => it.seconds),
      readUnits: warm((it) => it.units?.read ?? 0),
      writeUnits: warm((it) => it.units?.write ?? 0),
    },
    ...(gap ? { gap } : { completeAfterSeconds }),
    isWithinLimits:
      !gap &&
      completeAfterSeconds <= COLD_SECONDS &&
      seconds <= limitSeconds / 2 &&
      megabytes <= limitMegabytes,
    ...(withRoutes && { invocations: all }),
  };
}
