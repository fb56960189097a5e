import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { serveFace } from "../../local/server-model.ts";
import { percentile, round } from "./measure.ts";
import { answersOf } from "./services-answers.ts";
import { measureSharedName } from "./services-shared-name.ts";

const ROUNDS = 3;

interface Measured {
  readonly seconds: number;
  readonly cpuSeconds: number;
  readonly megabytes: number;
  readonly rows?: number;
}

/**
 * Lists the services of a cluster with ten allocations a node, in turns with a process that only fetches and parses
 * the same answers. Each is a new process, and the answers are ready before it starts.
 */
export async function services(): Promise<Record<string, unknown>[]> {
  const small = await measure(1_000);
  const large = await measure(10_000);
  const growth = round(large.seconds / small.seconds);
  return [
    { ...small, isWithinLimits: small.ratio <= 2 && small.megabytes <= 256 },
    { ...large, growth, isWithinLimits: growth <= 15 },
    measureSharedName(),
  ];
}

async function measure(nodes: number) {
  const answers = answersOf(nodes);
  const served = await serveFace((request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? "", "http://nomad");
    const { body, next } = answers.get(`${pathname} ${searchParams.get("next_token") ?? ""}`) ?? {};
    response.writeHead(body ? 200 : 404, next ? { "x-nomad-nexttoken": next } : {});
    response.end(body ?? "job not found");
  }, 0);
  const run = async (way: string): Promise<Measured> => {
    // The heap of a function with 256 MB for each 1,000 nodes. Without a limit, Node collects garbage late.
    const heap = [`--max-old-space-size=${nodes * 0.2}`, `--max-semi-space-size=${nodes * 0.012}`];
    const args = [...heap, join(import.meta.dirname, "services-reader.ts"), way, served.address];
    return JSON.parse((await promisify(execFile)(process.execPath, args)).stdout);
  };
  const [bare, drover]: [Measured[], Measured[]] = [[], []];
  for (let turn = 0; turn < ROUNDS; turn++) {
    bare.push(await run("bare"));
    drover.push(await run("drover"));
  }
  await served.close();
  const median = (all: Measured[], field: "seconds" | "cpuSeconds") =>
    percentile(
      all.map((each) => each[field]),
      0.5,
    );
  return {
    nodes,
    allocations: 10 * nodes,
    rows: drover[0]?.rows,
    answerMegabytes: Math.round(
      [...answers.values()].reduce((sum, { body }) => sum + body.length, 0) / 1e6,
    ),
    bareSeconds: round(median(bare, "seconds")),
    seconds: round(median(drover, "seconds")),
    ratio: round(median(drover, "seconds") / median(bare, "seconds")),
    cpuRatio: round(median(drover, "cpuSeconds") / median(bare, "cpuSeconds")),
    megabytes: Math.max(...drover.map(({ megabytes }) => megabytes)),
  };
}
