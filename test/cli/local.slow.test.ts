import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest";
import { CORE_FUNCTIONS } from "../../core/contracts/functions.ts";
import { DEFAULT_LOCAL_CONFIG, LocalConfig } from "../../local/stack/config.ts";
import { type LocalStack, startLocalStack } from "../../local/stack/stack.ts";
import { NODE_COMPILE_CACHE } from "../helpers/cli.ts";
import { reply, startScriptedServer } from "../helpers/scripted-server.ts";
import { drover } from "./in-process.ts";

const GROUP = "nomad-clients";
const INSTANCES = DEFAULT_LOCAL_CONFIG.groups[0]?.instances ?? [];
const SECRET = "nomad/vault-token";
/** As short as can be, with nobody to use what is rotated. */
const BRIEF = { startedBy: "schedule", verifySeconds: 1, graceSeconds: 1 };
const ROTATE = {
  of: [
    {
      name: "server-token",
      kind: "vault-token",
      role: "nomad-server",
      secret: SECRET,
      testPath: "secret/data/nomad",
      consumerRenews: false,
      ...BRIEF,
    },
    { name: "backup", kind: "vault-secret-id", role: "backup", secret: "backup", ...BRIEF },
    { name: "barrier", kind: "vault-barrier-key" },
    { name: "jobs", kind: "nomad-token", secret: "jobs", testPath: "/v1/nodes", ...BRIEF },
    {
      name: "services",
      kind: "consul-token",
      secret: "services",
      testPath: "/v1/catalog/nodes",
      ...BRIEF,
    },
    { name: "variables", kind: "nomad-root-key" },
  ],
};

let stack: LocalStack;

beforeAll(async () => {
  const groups = [
    { name: GROUP, instances: INSTANCES, join: { pollSeconds: 1 }, machines: { bootSeconds: 1 } },
  ];
  stack = await startLocalStack({
    config: LocalConfig.parse({ groups, rotate: ROTATE }),
    timings: { ec2: { pendingSeconds: 1 } },
  });
});
afterAll(() => stack.stop());

const run = (...command: Parameters<typeof drover>[0]) => drover(command, stack.environment);

function launch(): string {
  const { autoScaling } = stack.cluster.aws;
  const { desiredCapacity } = autoScaling.group(GROUP);
  autoScaling.setDesiredCapacity(GROUP, desiredCapacity + 1);
  return [...autoScaling.group(GROUP).members.keys()].at(-1) ?? "";
}

it("lets a launched instance in through the real functions, and every source agrees", async () => {
  const id = launch();
  const state = () => stack.cluster.aws.autoScaling.findMember(id)?.lifecycleState;
  await expect.poll(state).toBe("InService");
  const history = await run("history", id, "--follow");
  expect(history.stdout).toContain("* completed hook drover-launch with CONTINUE");
  const ended = JSON.parse((await run("outcomes", "--json")).stdout);
  expect(ended).toMatchObject([{ kind: "node", name: id, group: GROUP, outcome: "joined" }]);
  const told = () => [...stack.slack.messages.values()].map(({ text }) => text);
  await expect.poll(told).toContain(`[local] ${id} of ${GROUP}: joined the cluster`);
  const { stdout, stderr } = await run("nodes", "--json");
  expect(stderr).toBe("");
  const nodes = JSON.parse(stdout).nodes as { node: string; disagreements: unknown[] }[];
  expect(nodes.map(({ node }) => node)).toEqual([...INSTANCES, id].sort());
  expect(nodes.flatMap(({ disagreements }) => disagreements)).toEqual([]);
});

it("has each function work on a queue of its own", () => {
  const { queues } = stack;
  expect(Object.keys(queues)).toEqual([...CORE_FUNCTIONS]);
  for (const { deadLetters } of Object.values(queues)) expect(deadLetters.receive(1)).toEqual([]);
});

it("knows what is rotated from the first on, and rotates it", async () => {
  const old = JSON.parse(stack.cluster.aws.secrets.get(SECRET).value);
  const { stdout } = await run("rotations", "--json");
  const rows: { name: string }[] = JSON.parse(stdout);
  const isRotated = ({ name }: { name: string }) => ROTATE.of.some((each) => each.name === name);
  expect(rows.filter((row) => !isRotated(row)).length).toBeGreaterThan(0);
  expect(rows.filter(isRotated)).toMatchObject([
    { name: "backup", current: { accessor: expect.any(String) } },
    { name: "barrier" },
    { name: "jobs" },
    { name: "server-token", current: { accessor: old.accessor } },
    { name: "services" },
    { name: "variables" },
  ]);
  const rotate = (name: string) => run("rotate", name, "--follow");
  for (const { stderr, stdout } of await Promise.all(ROTATE.of.map(({ name }) => rotate(name)))) {
    expect(stderr).toBe("");
    expect(stdout).toContain("  finished, rotated: ");
  }
  const ended = (await run("outcomes")).stdout;
  expect(ended).toMatch(new RegExp(`rotations +rotated +${ROTATE.of.length} `));
  const { tokens } = stack.cluster.vault;
  const { token } = JSON.parse(stack.cluster.aws.secrets.get(SECRET).value);
  expect(tokens.find(old.token)).toBeUndefined();
  expect(tokens.find(token)?.role).toBe("nomad-server");
  expect(stack.cluster.vault.barrier.term).toBe(2);
});

it("puts announced nodes into Consul's catalog", async () => {
  const event = "examples/node-announced.json";
  const { code, stderr } = await run("put-event", event, "--now");
  expect([code, stderr]).toEqual([0, ""]);
  const names = () => stack.cluster.consul.nodes().map(({ name }) => name);
  await expect.poll(names).toHaveLength(INSTANCES.length + 2);
});

it("prints what leads to it, and writes to no server that variables name", async () => {
  const { process: child, lines } = startLocal(["--port", "0", "--json"]);
  const {
    addresses,
    environment,
    versions,
    console: page,
  } = JSON.parse((await lines.next()).value ?? "");
  const html = await (await fetch(page)).text();
  child.kill("SIGINT");
  expect(await once(child, "close")).toEqual([0, null]);
  expect(html).toContain("<title>Drover</title>");
  const { addresses: others } = stack;
  expect(addresses.nomad).not.toBe(others.nomad);
  expect(addresses.consul).not.toBe(others.consul);
  expect(environment).toMatchObject({
    NOMAD_ADDR: addresses.nomad,
    CONSUL_HTTP_ADDR: addresses.consul,
    VAULT_ADDR: addresses.vault,
  });
  expect(Object.keys(versions)).toEqual(["nomad", "consul", "vault"]);
});

it("says what it writes to a real server before it does", async () => {
  const environment = { VAULT_ADDR: "http://127.0.0.1:1", VAULT_TOKEN: "x" };
  const { code, stderr } = await drover(["local", "--port", "0", "--real", "vault"], environment);
  const [list, error] = stderr.split("\n");
  expect(list).toMatch(/^writes to Vault at http:\/\/127\.0\.0\.1:1: .* the policy drover /);
  expect(error).toMatch(/^drover: .*http:\/\/127\.0\.0\.1:1: .*ECONNREFUSED/);
  expect(code).toBe(1);
});

it("gives its console the shell's Prometheus beside a real Nomad", async () => {
  const asked = Promise.withResolvers<string>();
  const prometheus = await startScriptedServer(({ url }, response) => {
    asked.resolve(url.pathname);
    reply(response, 503, "away");
  });
  onTestFinished(prometheus.close);
  const { process: child, lines } = startLocal(["--port", "0", "--json", "--real", "nomad"], {
    PROMETHEUS_ADDR: prometheus.address,
    NOMAD_TOKEN: stack.cluster.nomad.managementToken,
  });
  onTestFinished(() => void child.kill("SIGINT"));
  const { origin, hash } = new URL(JSON.parse((await lines.next()).value).console);
  const login = `${origin}/login?key=${hash.replace("#token=", "")}`;
  const key = await (await fetch(login, { method: "POST", headers: { origin } })).text();
  const events = await fetch(`${origin}/events?key=${key}&list=services&id=web`);
  expect(await asked.promise).toContain("/api/v1/query");
  await events.body.cancel();
});

function startLocal(args: readonly string[], variables = {}) {
  const program = fileURLToPath(new URL("../../bin/drover.ts", import.meta.url));
  const child = spawn(process.execPath, [program, "local", ...args], {
    env: { NODE_COMPILE_CACHE, ...process.env, ...stack.environment, ...variables },
    stdio: ["ignore", "pipe", "inherit"],
  });
  return { process: child, lines: createInterface(child.stdout)[Symbol.asyncIterator]() };
}
