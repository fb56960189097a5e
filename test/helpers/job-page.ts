import { spawn } from "node:child_process";
import { request as forward, type ServerResponse } from "node:http";
import { join } from "node:path";
import { serveFace } from "../../local/server-model.ts";
import { describeNodes } from "../../views/node-states.ts";
import { REPOSITORY } from "./samples.ts";

/** Reads a page of the console. @returns its cards by their titles, with each row of a table keyed by the headings. */
export async function cardsOf(cluster, open) {
  await Promise.all(Object.values(cluster.sources).map((source) => source.refresh()));
  const page = open(cluster);
  await Promise.all(page.sources.map((source) => source.refresh()));
  const { columns = [], sections } = page.show(describeNodes(cluster), new Date());
  const rowsOf = ({ head, rows }, shown) =>
    rows.map((row) => Object.fromEntries(row.map((cell, at) => [head[at], shown(cell)])));
  return Object.fromEntries(
    [...columns, ...sections].map((card) => [
      card.title,
      {
        ...card,
        rows: card.table && rowsOf(card.table, (cell) => cell.text ?? cell),
        cells: card.table && rowsOf(card.table, (cell) => cell),
      },
    ]),
  );
}

/** Passes requests on to a server, as a load balancer does: it closes a connection that is idle for so long. */
export async function startRelay(address: string, idleSeconds = 60) {
  const relay = {
    paths: [] as string[],
    /** Requests for these paths get a 500. */
    failing: undefined as RegExp | undefined,
    /** The responses that have not ended. */
    open: new Set<ServerResponse>(),
  };
  const served = await serveFace((request, response) => {
    const { method, headers, url = "" } = request;
    relay.paths.push(url);
    if (relay.failing?.test(url)) return void response.writeHead(500).end("internal error");
    const passed = forward(`${address}${url}`, { method, headers, agent: false }, (answer) => {
      response.writeHead(answer.statusCode ?? 502, answer.headers).flushHeaders();
      answer.on("error", () => response.destroy()).pipe(response);
    });
    passed.on("error", () => response.destroy());
    response.on("error", () => passed.destroy());
    relay.open.add(response);
    response.setTimeout(idleSeconds * 1_000, () => response.destroy());
    response.once("close", () => {
      relay.open.delete(response);
      passed.destroy();
    });
    request.pipe(passed);
  }, 0);
  return Object.assign(relay, { address: served.address, close: () => served.close() });
}

/** Runs `drover logs JOB --follow`, and collects what it prints. */
export function follow(job: string, environment: NodeJS.ProcessEnv) {
  const args = [join(REPOSITORY, "bin/drover.ts"), "logs", job, "--follow"];
  const child = spawn(process.execPath, args, { env: { ...process.env, ...environment } });
  const printed = { stdout: "", stderr: "", stop: () => void child.kill() };
  for (const stream of ["stdout", "stderr"] as const)
    child[stream].setEncoding("utf8").on("data", (text) => (printed[stream] += text));
  return printed;
}
