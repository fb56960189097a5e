import { hash } from "node:crypto";
import { globSync } from "node:fs";
import { mock } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { SQSClient } from "@aws-sdk/client-sqs";
import { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import { inProcessClients } from "../../local/aws/clients.ts";
import { serveAnswers } from "../../local/face.ts";
import { BEGIN_SECONDS, isOver, STORIES } from "./stories.ts";
import { keysOf } from "./surface.ts";
import { SERVERS, World } from "./world.ts";

/**
 * Plays the stories with the Lambda handlers of a release, against today's models.
 * @returns the entries of work.jsonl, and all items and messages that the release wrote.
 */
export async function recordWork(root: string) {
  const recorded = { entries: [], items: [], messages: [], states: new Set() };
  for (const [name, { needs, jobs }] of Object.entries(STORIES)) {
    if (jobs && globSync(`${root}/{core,lambdas}/contracts/**/formats.ts`).length === 0) continue;
    if (!needs || handlerFile(root, needs)) await recordStory(root, name, recorded);
  }
  return recorded;
}

function handlerFile(root: string, name: string): string | undefined {
  return globSync(`${root}/lambdas/**/${name}/index.ts`).find((file) => !file.includes("/domain/"));
}

async function recordStory(root: string, name: string, { entries, items, messages, states }) {
  const story = STORIES[name];
  const world = new World(story);
  const log = [];
  const note = (entry: object) => log.push({ at: world.seconds, ...entry });
  const faces = await connect(world, note, messages);
  await world.start(
    async (of: string, environment: object) => {
      const file = handlerFile(root, of);
      if (!file) return undefined;
      // With another URL the module is evaluated again, like a new instance of the function.
      const { handler } = await import(`${file}?${encodeURIComponent(name)}`);
      return (event, context) => {
        Object.assign(process.env, environment);
        mock.timers.setTime(world.clock.now().getTime());
        return handler(event, context);
      };
    },
    Object.fromEntries(faces.map(({ server, address }) => [server, address])),
  );
  world.clock.in(BEGIN_SECONDS, () => story.begin(world));
  const before = new Map();
  const [seen, describe] = story.jobs ? [new Set(), progressOf] : [states, stateOf];
  await world.clock
    .until(() => {
      world.ids();
      if (isOver(story, world)) return true;
      const known = seen.size;
      for (const record of world.records()) seen.add(describe(record));
      if (seen.size === known) return false;
      const stored = world.table.items().filter(({ sk }) => !sk.startsWith("journal#"));
      const queued = [...world.queues].flatMap(([to, { queue }]) =>
        queue.bodies().map((body) => [to, JSON.parse(body)]),
      );
      note({
        moment: [...seen].at(-1),
        changes: stored.flatMap((item) => changeOf(item, before) ?? []),
        queued,
      });
      items.push(...stored);
      return false;
    }, 3_600)
    .catch((cause) => {
      const journal = world.table
        .items()
        .flatMap(({ at, pk, text }) => (text ? `${at} ${pk} ${text}` : []));
      throw new Error(`the release does not finish "${name}":\n${journal.join("\n")}`, { cause });
    });
  log.length = log.findLastIndex(({ moment }) => moment) + 1;
  const text = JSON.stringify(log);
  const used = Object.entries(world.ids()).filter(([, ids]) => ids.some((id) => text.includes(id)));
  entries.push({ story: name, ids: Object.fromEntries(used) }, ...log);
  items.push(...world.table.items());
  mock.reset();
  await Promise.all(faces.map((face) => face.close()));
  world.close();
}

/** A moment is recorded whenever a record gets into a state that no record has had before. */
function stateOf({ flow, runbook, kind, asked, intents, waiting, finished }): string {
  // A run has only one step.
  const step = runbook ? waiting?.why.replaceAll(/\d+/g, "N") : waiting?.step;
  return `${flow ? `${flow} (${intents[0].reason})` : (runbook ?? kind)}${asked?.dryRun ? " as a dry run" : ""}: ${finished?.outcome ?? step ?? "idle"}`;
}

/** The same, with a hash of the names of all that a drain has stored of its progress. */
function progressOf(record): string {
  if (record.flow !== "drain-client") return stateOf(record);
  const names = [...new Set(keysOf("", record.progress))].sort().join();
  return `${stateOf(record)} (${hash("sha1", names).slice(0, 6)})`;
}

/** The attributes that have changed since the last moment, with the key. Those that are gone are null. */
function changeOf(item, before: Map<string, object>): object | undefined {
  const { pk, sk } = item;
  const old = before.get(`${pk} ${sk}`) ?? {};
  before.set(`${pk} ${sk}`, item);
  const names = Object.keys({ ...old, ...item }).filter(
    (name) => !isDeepStrictEqual(old[name], item[name]),
  );
  if (names.length === 0) return undefined;
  return { pk, sk, ...Object.fromEntries(names.map((name) => [name, item[name] ?? null])) };
}

/** Leads the SDK and the time to the models, serves Nomad, Consul and Vault, and notes every change to any of them. */
function connect(world: World, note: (entry: object) => void, messages: object[]) {
  mock.timers.enable({ apis: ["Date"] });
  mock.method(performance, "now", () => world.seconds * 1_000);
  const aws = inProcessClients(world.aws)(SQSClient);
  const table = world.table.open();
  // All clients inherit `send` from the same class.
  mock.method(Object.getPrototypeOf(SQSClient.prototype), "send", async function (command) {
    if (this instanceof DynamoDBDocumentClient) return table.send(command);
    const { input } = command;
    const operation = command.constructor.name.replace(/Command$/, "");
    const answer = await aws.send(command);
    if (operation.startsWith("SendMessage")) {
      messages.push(
        ...(input.Entries ?? [input]).map(({ MessageBody }) => JSON.parse(MessageBody)),
      );
    } else if (!/^(Describe|Get|List|PutEvents)/.test(operation)) note({ operation, input });
    return answer;
  });
  return Promise.all(
    Object.keys(SERVERS).map(async (server) => {
      const face = await serveAnswers(async (request) => {
        const answer = await world.answer(server, request);
        const { method, url, body } = request;
        const headers = Object.fromEntries(
          Object.entries(request.headers).filter(([name]) => name.startsWith("x-vault-")),
        );
        const isChange = method !== "GET" && !url.includes("lookup") && answer.status < 300;
        if (isChange) note({ server, request: { method, url, headers, body } });
        return answer;
      });
      return { server, ...face };
    }),
  );
}
