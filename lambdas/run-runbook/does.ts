import { functionsOf } from "../../core/contracts/config/index.ts";
import {
  type FlowlessRunbook,
  type RunbookRequestOf,
  runbookOf,
} from "../../core/contracts/events/runbooks.ts";
import { TickId } from "../../core/contracts/ids.ts";
import { modeOf } from "../../core/contracts/stored/mode.ts";
import { rotationRequestRefusal } from "../../core/contracts/stored/rotation-item.ts";
import { again, finish } from "../../core/engine/engine.ts";
import type { RunResult } from "../../core/rolls/roll.ts";
import type { RunRecord } from "../../core/rolls/view.ts";
import { setMode, withModes } from "./modes.ts";
import { workOnNodes } from "./nodes.ts";
import type { RunPass } from "./run.ts";
import { describeRestoring } from "./stop.ts";

/** Advances a run as far as is possible now. It is called in each pass until it returns `finish`. */
export async function runAction(pass: RunPass): Promise<RunResult> {
  const { runbook } = pass.record;
  if (runbookOf(runbook)?.asks) return withModes(await workOnNodes(pass), pass);
  if (pass.record.stopped) return finish("stopped", pass.record.stopped.why);
  const name = runbook as FlowlessRunbook;
  // TypeScript can't see that the request belongs to the runbook.
  return RUNBOOK_ACTIONS[name](pass, pass.asked as never);
}

/** The runbooks that run-runbook carries out itself, without sending a request to drain-client or another node flow. */
const RUNBOOK_ACTIONS: {
  readonly [Name in FlowlessRunbook]: (
    pass: RunPass,
    asked: RunbookRequestOf<Name>,
  ) => Promise<RunResult>;
} = {
  "Set Mode": setMode,
  "Redrive Dead Letters": redrive,
  Rotate: rotate,
  "Stop Run": stopRun,
  "Continue Run": continueRun,
};

async function redrive(
  pass: RunPass,
  asked: RunbookRequestOf<"Redrive Dead Letters">,
): Promise<RunResult> {
  const { function: name } = asked;
  if (!functionsOf(pass.config).includes(name)) return finish("refused", `${name} is not deployed`);
  const action = `had SQS move the dead letters of ${name} back to its queue`;
  await pass.act(action, () => pass.ports.deadLetters.redrive(name));
  return finish("done", `${name} will receive its dead-letter messages again`);
}

async function rotate(
  pass: RunPass,
  { name, dryRun }: RunbookRequestOf<"Rotate">,
): Promise<RunResult> {
  const rotations = pass.config.rotate?.of ?? [];
  if (!rotations.some((rotation) => rotation.name === name)) {
    return finish("refused", `no rotation is called ${name}`);
  }
  const [{ item, configured }, record] = await Promise.all([
    pass.readModes(),
    pass.ports.rotations.get(name),
  ]);
  const mode = modeOf(item, undefined, pass.now, configured);
  const refusal = rotationRequestRefusal(record, mode, pass.now);
  if (refusal) return finish("refused", refusal);
  // rotate-tokens has dry runs of its own.
  const rotationAttempt = await pass.ports.rotations.request({ name, dryRun });
  pass.update({ rotationAttempt });
  const what = dryRun ? "a dry run" : "a rotation";
  return finish("done", `requested ${what}: drover history ${name} shows it`);
}

async function stopRun(
  pass: RunPass,
  { run: id, why }: RunbookRequestOf<"Stop Run">,
): Promise<RunResult> {
  const stopping = await pass.ports.runs.get(id);
  const result = await changeRun(pass, id, `asked run ${id} to stop`, (run) => {
    if (run.finished) return "has ended";
    return { ...run, stopped: { why, at: pass.now, isRequested: true } };
  });
  if (!stopping || result.kind !== "finish" || result.outcome !== "done") return result;
  return { ...result, why: result.why + (await describeRestoring(stopping, pass)) };
}

async function continueRun(
  pass: RunPass,
  { run: id }: RunbookRequestOf<"Continue Run">,
): Promise<RunResult> {
  return changeRun(pass, id, `continued run ${id}`, ({ finished, stopped, nodes: all, ...run }) => {
    if (stopped && !finished) return "is still stopping: continue it once it has ended";
    if (finished?.outcome !== "stopped") return "was not stopped";
    // A run that chooses its own nodes chooses them again. Named nodes are kept.
    const nodes = (run.asked?.nodes ? all : undefined)?.map(({ nodeId, group, isOver, ...node }) =>
      isOver ? { nodeId, group, isOver, ...node } : { nodeId, group },
    );
    const continued = (run.continued ?? 0) + 1;
    // Unless the run's image has passed its trial, the run also chooses the image again. A rejected image thus gets another
    // trial.
    // An owner's roll has `patch` only for its verdict, and unlike a run that only reverts, it has counted its instances.
    const { limit, verdict } = run.patch ?? {};
    const isPatching = run.patch && (limit || run.total === undefined);
    const untried = isPatching ? { limit } : undefined;
    const patch = verdict === "passed" ? run.patch : untried;
    const { maximum } = run.surge ?? {};
    return {
      ...run,
      ...(nodes && { nodes }),
      patch,
      // A maximum that stayed raised still has to be restored.
      surge: maximum && { count: 0, size: 0, added: [], maximum },
      // The instances from before the stop are not new to the continued roll.
      known: nodes && run.known,
      stayed: undefined,
      probe: undefined,
      watched: undefined,
      continued,
      continuedAt: pass.now,
    };
  });
}

/**
 * Changes the record of another run.
 * @param change returns the changed record, or why it can't be changed.
 */
async function changeRun(
  pass: RunPass,
  id: RunRecord["id"],
  action: string,
  change: (run: RunRecord) => RunRecord | string,
): Promise<RunResult> {
  const { runs, ticks, newId } = pass.ports;
  const run = await runs.get(id);
  if (!run) return finish("refused", `there is no run ${id}`);
  const changed = change(run);
  if (typeof changed === "string") return finish("refused", `run ${id} ${changed}`);
  const tick = { id: TickId.parse(newId()), at: pass.now };
  const isDone = await pass.act(action, async () => {
    if (!(await runs.put({ ...changed, tick }))) return false;
    return ticks.send({ run: id, tickId: tick.id }, 0);
  });
  if (!isDone) return again(1, `run ${id} is being updated`);
  return finish("done", pass.asked.dryRun ? `would have ${action}` : action);
}
