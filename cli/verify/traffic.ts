import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";
import { discoveryOf, requestIngress } from "./checks.ts";
import { callerJob, PASSED } from "./jobs.ts";
import { listAllocations, readOutput, submit } from "./nomad.ts";
import type { Attempt, Verification } from "./verification.ts";

export interface Traffic {
  /** The nodes that are about to end, on which the calling task must not run. */
  readonly notOn: readonly string[];
  /** Failed requests are counted, but do not change the result. */
  readonly mayFail?: boolean;
}

/** Runs `work` while the service gets requests on each path that has passed its check: service discovery and the ingress. */
export async function withTestTraffic(
  run: Verification,
  { notOn, mayFail }: Traffic,
  work: () => Promise<Result>,
): Promise<Result> {
  const caller = isDiscovered(run) ? callerJob(run, notOn) : undefined;
  let calls: string[] = [];
  const readCalls = async (): Promise<Attempt> => {
    if (!caller) return ok("");
    const allocations = await listAllocations(run, caller.ID);
    // A replacement would lack the earlier calls.
    const isFinal = allocations.length > 1;
    const running = allocations.find(({ ClientStatus }) => ClientStatus === "running");
    calls = running && !isFinal ? await readOutput(run, running) : [];
    if (calls.length > 0) return ok("");
    return { ...unsure("the task that sends the test requests is not running"), isFinal };
  };
  if (caller) await submit(run, caller);
  const calling = await run.until(readCalls);
  if (calling.state !== "ok") return calling;

  const requests: Promise<string>[] = [];
  const send = (): unknown =>
    requests.push(
      requestIngress(run).then(({ state, text }) => (state === "ok" ? PASSED : text), String),
    );
  // At a constant rate: if each request waited for the last, a hang of ten seconds would count once.
  const timer = run.passed.get("ingress") ? setInterval(send, 250) : undefined;
  const result = await work().finally(() => clearInterval(timer));
  const answers = await Promise.all(requests);
  const isComplete = (await run.until(readCalls)).state === "ok";
  if (isComplete) answers.push(...calls);
  const failed = answers.filter((answer) => answer !== PASSED);
  const kind = run.options.isSimulated ? "simulated requests" : "requests";
  const text = [
    `${result.text}; ${failed.length} of ${answers.length} ${kind} failed`,
    failed.length > 0 ? `, such as: ${failed[0]}` : "",
    isComplete ? "" : "; the calls by name are not counted, since their task was lost",
  ].join("");
  if (result.state !== "ok" || mayFail) return { ...result, text };
  if (failed.length > 0)
    return wrong(text, "drover history with the instance's id shows what Drover did");
  return isComplete ? ok(text) : unsure(text);
}

/** Whether a path to the service has passed its check. */
export function isReachable(run: Verification): boolean {
  return isDiscovered(run) || run.passed.get("ingress") === true;
}

function isDiscovered({ config, passed }: Verification): boolean {
  const [name] = discoveryOf(config);
  return passed.get(name) === true;
}
