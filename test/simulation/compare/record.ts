// Plays seeds on the code in ROOT, and writes each story's requests to FOLDER. Journals and stored items are among them,
// as requests to DynamoDB. Usage: record.ts ROOT FOLDER SEEDS
import crypto from "node:crypto";
import { existsSync, mkdirSync, renameSync, writeFileSync } from "node:fs";
import { registerHooks, syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { gzipSync } from "node:zlib";
import type { Surroundings } from "../../../lambdas/runtime/compose.ts";

const [root = "", folder = "", seeds = ""] = process.argv.slice(2);
const urlOf = (path: string) => pathToFileURL(join(root, path)).href;

Object.assign(process.env, {
  POWERTOOLS_LOG_LEVEL: "SILENT",
  POWERTOOLS_METRICS_DISABLED: "true",
  CDK_VALIDATION: "false",
});
Math.random = () => 0.5;

let lines: string[] = [];

// The revisions of shared items are random, and only have to be unique. Recordings leave out their numbers.
let revisions = 0;
crypto.randomUUID = () => `ffffffff-ffff-4fff-8fff-${String(++revisions).padStart(12, "0")}`;
syncBuiltinESMExports();
const REVISION = /ffffffff-ffff-4fff-8fff-\d{12}/g;

function recorded(models: Required<Surroundings>): Required<Surroundings> {
  const note = (request: string, input: unknown) =>
    lines.push(JSON.stringify([models.clock.now(), request, input]).replace(REVISION, "random"));
  function watch<Client>(client: Client): Client {
    const { send } = Object(client);
    return Object.assign(Object(client), {
      send(command: { readonly input: unknown }) {
        note(command.constructor.name.replace(/Command$/, ""), command.input);
        return send(command);
      },
    });
  }
  return {
    ...models,
    openTable: () => watch(models.openTable()),
    openClient: (Client) => watch(models.openClient(Client)),
    transportTo(server, address) {
      const transport = models.transportTo(server, address);
      return {
        ...transport,
        send(request, timeout) {
          note(`${request.method} ${server}${request.path}`, request.body);
          return transport.send(request, timeout);
        },
      };
    },
  };
}

// ROOT may be a commit that knows nothing of recordings, so its models are wrapped while they load.
Object.assign(globalThis, { recorded });
registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context);
    if (url !== urlOf("local/in-process.ts")) return loaded;
    const wrap = "{ const f = modelSurroundings; modelSurroundings = (...a) => recorded(f(...a)) }";
    return { ...loaded, source: `${loaded.source}\n${wrap}` };
  },
});

const { kindsOf, simulate } = await import(urlOf("test/simulation/simulate.ts"));
const { simulateServers } = await import(urlOf("test/simulation/servers.ts"));
const { simulateRotation } = await import(urlOf("test/simulation/rotations.ts"));

/** @returns what the requests don't show: the metrics, and the broken invariants. */
async function play(seed: number, kind: string): Promise<unknown> {
  if (kind === "servers") return (await simulateServers(seed)).broken;
  if (kind === "rotation") return (await simulateRotation(seed)).broken;
  const { world, breaches } = await simulate(seed, kind);
  return { metrics: Object.fromEntries(world.ports.counted), breaches };
}

mkdirSync(folder, { recursive: true });
for (let seed = 1; seed <= Number(seeds); seed++) {
  for (const kind of [...kindsOf(seed), "servers", ...(seed % 4 === 0 ? ["rotation"] : [])]) {
    const file = join(folder, `${seed}-${kind}.jsonl.gz`);
    if (existsSync(file)) continue;
    lines = [];
    const end = await play(seed, kind);
    if (lines.length === 0) throw new Error(`no request of seed ${seed} (${kind}) was recorded`);
    lines.push(JSON.stringify([null, "End", end]));
    writeFileSync(`${file}.part`, gzipSync(lines.join("\n"), { level: 1 }));
    renameSync(`${file}.part`, file);
  }
}
