import { setTimeout as sleep } from "node:timers/promises";
import { UserError } from "../../views/errors.ts";
import { describeNotPickedUp, PICK_UP_SECONDS } from "../../views/runs.ts";
import { readRun, type TableConnection } from "../../views/sources/table.ts";
import { findTable } from "../doctor/deployment.ts";
import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";
import { printError } from "../output.ts";
import { newRunId, requestRun } from "../runbooks.ts";
import { readPlacement, requestIngress } from "./checks.ts";
import { callerJob, PASSED } from "./jobs.ts";
import { instanceOf, isHealthy, listAllocations, listNodes, readOutput, submit } from "./nomad.ts";
import type { Verification } from "./verification.ts";

/** The timeout for the Replace Nodes run. The replacement instance then has the same time to join. */
const REPLACE_SECONDS = 1_800;

/** Has Drover replace a client that runs the service, and counts the requests that fail meanwhile. */
export async function checkReplacement(run: Verification): Promise<Result> {
  const { config, options } = run;
  if (!run.passed.get("Consul name") && !run.passed.get("ingress")) {
    return unsure("no request reaches the service, so no client was replaced");
  }
  const before = await listNodes(run);
  if (before.length < 2) return unsure(`pool ${run.pool} needs two eligible nodes for --disrupt`);
  const { table, findings } = await findTable(config, options.table, options.config);
  if (!table) return unsure(findings.map(({ text }) => text).join("; "), findings[0]?.fix);

  const obstacles: string[] = [];
  const replicas = (await listAllocations(run, run.id)).filter(isHealthy);
  for (const node of new Set(replicas.map(({ NodeID }) => NodeID))) {
    const instance = await instanceOf(run, node);
    if (!instance) continue;
    const dryRun = await replace(run, table, instance, true);
    if (dryRun.state === "ok") {
      return withTestTraffic(run, node, async () => {
        const result = await replace(run, table, instance, false);
        return result.state === "ok" ? awaitReplacementJoin(run, instance, before) : result;
      });
    }
    obstacles.push(dryRun.text);
  }
  const why = obstacles.join("; ") || "no node reports an EC2 instance id";
  const fix = "drover runs shows the dry runs; or choose another --node-pool";
  return unsure(`Drover would replace none of the service's nodes now: ${why}`, fix);
}

/** Starts the runbook Replace Nodes, and waits for its end. After a timeout or an interrupt, the clean-up stops the runbook. */
async function replace(
  run: Verification,
  table: TableConnection,
  instance: string,
  dryRun: boolean,
): Promise<Result> {
  const bus = run.options.bus ?? run.config.name;
  const why = "drover verify --disrupt";
  const detail = { nodes: [instance], id: newRunId("Replace Nodes"), why, dryRun };
  const request = (): Promise<{ runId: string }> => requestRun("Replace Nodes", detail, bus);
  // A dry run is stored under another id than the requested one.
  const id = dryRun ? (await request()).runId : detail.id;
  const fix = `drover runs ${id}`;
  if (!dryRun) {
    await run.create(`run ${id}`, request, {
      byHand: `drover run stop-run ${id} --reason "${why}"`,
      async remove(): Promise<void> {
        // Stop Run refuses a run that Drover has not picked up from the event bus yet.
        if (!(await awaitPickUp(table, id))) throw new UserError(describeNotPickedUp(id));
        if ((await readRun(table, id))?.finished) return;
        await requestRun("Stop Run", { run: id, why: `${why} has ended` }, bus);
        printError(`asked Drover to stop the run; a drain in progress still finishes: ${fix}`);
      },
    });
    printError(`replacing ${instance}: ${fix} --follow`);
  }
  if (!(await awaitPickUp(table, id, run.signal)))
    return wrong(describeNotPickedUp(id), "drover doctor");
  return run.until(
    async () => {
      // Keeps the connection through Session Manager from becoming idle.
      await listNodes(run);
      const { finished, waiting, nodes } = (await readRun(table, id)) ?? {};
      // A dry run ends with the outcome `done` even if the node is blocked.
      const blocked = dryRun && nodes?.find(({ phase }) => phase === "blocked");
      if (finished?.outcome === "done" && !blocked) return ok(finished.why);
      const state = finished?.why ?? `the run has not ended: ${waiting?.why ?? "it has not begun"}`;
      const text = blocked ? `${state}: ${blocked.nodeId} ${blocked.state}` : state;
      return { ...wrong(text, fix), isFinal: finished !== undefined };
    },
    dryRun ? undefined : REPLACE_SECONDS,
  );
}

async function awaitPickUp(
  table: TableConnection,
  id: string,
  signal?: AbortSignal,
): Promise<boolean> {
  for (let seconds = 0; seconds < PICK_UP_SECONDS; seconds++) {
    if (await readRun(table, id)) return true;
    signal?.throwIfAborted();
    await sleep(1_000);
  }
  return false;
}

function awaitReplacementJoin(
  run: Verification,
  instance: string,
  before: readonly string[],
): Promise<Result> {
  return run.until(async () => {
    if ((await listNodes(run)).every((node) => before.includes(node))) {
      return wrong(`no replacement for ${instance} has joined`, "drover status");
    }
    const placement = await readPlacement(run);
    return placement.state === "ok" ? ok(`${instance} was replaced`) : placement;
  }, REPLACE_SECONDS);
}

/** Runs `work` while the service gets requests on each path that has passed its check: the Consul name and the ingress. */
async function withTestTraffic(
  run: Verification,
  node: string,
  work: () => Promise<Result>,
): Promise<Result> {
  const caller = run.passed.get("Consul name") ? callerJob(run, node) : undefined;
  const readCalls = async (): Promise<string[]> => {
    const [allocation] = caller ? await listAllocations(run, caller.ID) : [];
    return allocation?.ClientStatus === "running" ? readOutput(run, allocation) : [];
  };
  const isCalling = async (): Promise<Result> =>
    !caller || (await readCalls()).length > 0
      ? ok("")
      : unsure("the task that sends the test requests is not running");
  if (caller) await submit(run, caller);
  const calling = await run.until(isCalling);
  if (calling.state !== "ok") return calling;

  const answers: string[] = [];
  let hasWorkEnded = false;
  const send = async (): Promise<void> => {
    while (!hasWorkEnded && run.passed.get("ingress")) {
      const { state, text } = await requestIngress(run);
      answers.push(state === "ok" ? PASSED : text);
      await sleep(250);
    }
  };
  const [result] = await Promise.all([
    work().finally(() => {
      hasWorkEnded = true;
    }),
    send(),
  ]);
  if (result.state !== "ok") return result;
  const stillCalling = await run.until(isCalling);
  if (stillCalling.state !== "ok") return stillCalling;
  answers.push(...(await readCalls()));
  const failed = answers.filter((answer) => answer !== PASSED);
  const text = `${result.text}; ${failed.length} of ${answers.length} requests failed`;
  if (failed.length === 0) return ok(text);
  return wrong(
    `${text}, such as: ${failed[0]}`,
    "drover history with the instance's id shows how it was drained",
  );
}
