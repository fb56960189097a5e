// One instance of a function for size.ts, in a process of its own. Its clock advances by its own processor time, stretched
// as on Lambda, and by the latencies of `NetworkModel`. So neither the models' work nor a busy machine counts.
import { AsyncResource } from "node:async_hooks";
import { readFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import nodeTimers from "node:timers";
import { setImmediate as turn } from "node:timers/promises";
import { DEPLOYED } from "../../lambdas/runtime/compose.ts";
import { contextOf } from "../../local/lambda.ts";
import { NetworkModel } from "../../local/network.ts";
import { composeHandler } from "../../local/stack/functions.ts";

/** How long a server takes to make and send a large answer. */
const MILLISECONDS_PER_MEGABYTE = 20;

const { name, environment, processorShare, nomadMilliseconds } = JSON.parse(process.argv[2]);

function processorMilliseconds(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

let skipped = 0;
const now = (): number => skipped + processorMilliseconds() / processorShare;
const clock = { now: () => new Date(now()) };
const timers = new Set<{ at: number; action: () => void }>();
performance.now = now;
globalThis.clearTimeout = (timer) => timers.delete(timer);
globalThis.setTimeout = (action, milliseconds = 0) => {
  const timer = {
    at: now() + milliseconds,
    action: AsyncResource.bind(action),
    unref: () => timer,
  };
  timers.add(timer);
  return timer;
};
let immediates = 0;
globalThis.setImmediate = (action, ...args) => {
  immediates++;
  return nodeTimers.setImmediate(() => {
    immediates--;
    action(...args);
  });
};
// middy imports the timer of the invocation's timeout.
Object.assign(nodeTimers, { setTimeout, clearTimeout });
syncBuiltinESMExports();

/** Calls that the models have not answered. No time is skipped meanwhile. */
const open = new Set<Promise<unknown>>();
function track<Value>(call: Promise<Value>): Promise<Value> {
  open.add(call);
  return call.finally(() => open.delete(call));
}

function tracked<Client>(client: Client): Client {
  const send = client.send.bind(client);
  return Object.assign(client, { send: (command) => track(send(command)) });
}

let units = { read: 0, write: 0 };

/** Counts DynamoDB's request units, with the length of an item's JSON as its size. A consistent read takes one for 4 kB. */
function metered<Client>(client: Client): Client {
  const send = client.send.bind(client);
  const unitsOf = (value: unknown, bytes: number) =>
    Math.ceil(JSON.stringify(value ?? {}).length / bytes);
  return Object.assign(client, {
    async send(command) {
      const answer = await send(command);
      const { $metadata, ...found } = answer;
      if (/^(Get|BatchGet|Query)/.test(command.constructor.name))
        units.read += unitsOf(found, 4_096);
      else units.write += unitsOf(command.input.Item ?? command.input, 1_024);
      return answer;
    },
  });
}

const answers = new Map<number, (answer: unknown) => void>();
let sent = 0;
const network = new NetworkModel(clock, environment.config);
if (nomadMilliseconds) network.milliseconds.nomad = Number(nomadMilliseconds);
const surroundings = network.before({
  ...DEPLOYED,
  clock,
  // Without the SDK's timeouts, which run in real time.
  openClient: (Client) => tracked(new Client({})),
  openTable: () => tracked(metered(DEPLOYED.openTable())),
  probe: () => Promise.reject(new Error("the benchmark's cluster has no site to probe")),
  transportTo: (server, address) => ({
    address,
    close() {},
    send({ method, path, headers, body }) {
      process.send({ id: ++sent, server, address, request: { method, path, headers, body } });
      return track(new Promise((resolve) => answers.set(sent, resolve)));
    },
  }),
});
const handler = composeHandler(name, () => environment, surroundings);

async function invoke(event, at: number) {
  skipped += at - now();
  const before = processorMilliseconds();
  const calls: Record<string, number> = {};
  units = { read: 0, write: 0 };
  let continuation: string | undefined;
  network.onCall = ({ system, what, input, answer }) => {
    if (input?.MessageBody?.includes("listUntil")) continuation = input.MessageBody;
    const route = `${system} ${what.split("?")[0].replace(/[^/]*-[^/]*\d[^/]*/, ":id")}`;
    calls[route] = (calls[route] ?? 0) + 1;
    const milliseconds = (answer?.body.length / 1e6) * MILLISECONDS_PER_MEGABYTE;
    return milliseconds >= 1 && new Promise((wake) => setTimeout(wake, milliseconds));
  };
  let hasFailed: boolean | undefined;
  handler(event, contextOf(name, clock))
    .then(
      ({ batchItemFailures }) => batchItemFailures.length > 0,
      () => true,
    )
    .then((result) => {
      hasFailed = result;
    });
  for (await turn(); hasFailed === undefined; await turn()) {
    // Some clients gather their requests until the next turn, which has to come before time is skipped.
    if (open.size > 0) await Promise.allSettled(open);
    else if (immediates === 0) runNextTimers();
  }
  return {
    calls,
    units,
    hasFailed,
    continuation,
    seconds: (now() - at) / 1_000,
    cpuSeconds: (processorMilliseconds() - before) / 1_000,
    megabytes: peakMegabytes(),
  };
}

/** On Linux, `maxRSS` begins at the size of the parent process. */
function peakMegabytes(): number {
  const status = process.platform === "linux" ? readFileSync("/proc/self/status", "utf8") : "";
  return Number(/VmHWM:\s*(\d+)/.exec(status)?.[1] ?? process.resourceUsage().maxRSS) / 1_024;
}

function runNextTimers(): void {
  const inOrder = [...timers].sort((a, b) => a.at - b.at);
  skipped += Math.max(0, inOrder[0].at - now());
  const until = now() + 1;
  for (const timer of inOrder) if (timer.at <= until && timers.delete(timer)) timer.action();
}

process.on("message", async ({ id, answer, event, at }) => {
  if (event) process.send({ result: await invoke(event, at) });
  answers.get(id)?.(answer);
  answers.delete(id);
});
