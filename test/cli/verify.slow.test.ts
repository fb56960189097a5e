// How the command handles failures, against scripted answers. test/machines runs its jobs on a real cluster.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { CreateSecretCommand, SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { PutParameterCommand, SSMClient } from "@aws-sdk/client-ssm";
import { afterAll, expect, it, onTestFinished } from "vitest";
import { parseDocument } from "yaml";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { startCliWorld } from "../helpers/cli.ts";
import { reply, selfSigned, startScriptedServer } from "../helpers/scripted-server.ts";
import { drover } from "./in-process.ts";

const SMALL = ["verify", "--config", "examples/small.yaml"];
const folder = mkdtempSync(join(tmpdir(), "drover-verify-"));
afterAll(() => rmSync(folder, { recursive: true }));

const allocation = (ID, ClientStatus, Type, DisplayMessage) => ({
  ...{ ID, NodeID: "n1", NodeName: "node-1", ClientStatus, DesiredStatus: "run" },
  DeploymentStatus: { Healthy: ClientStatus === "running" },
  TaskStates: { verify: { State: ClientStatus, Events: [{ Type, DisplayMessage }] } },
});

/** Nomad and Vault in one. `faults` answer instead, by a pattern of method and path. */
async function startServers(faults = {}, tls = undefined) {
  const stored = new Set();
  const server = await startScriptedServer(({ method, url: { pathname } }, response) => {
    const [, fault] =
      Object.entries(faults).find(([key]) => `${method} ${pathname}`.match(key)) ?? [];
    const answer = typeof fault === "function" ? fault() : fault;
    if (method === "POST" && answer?.[0] !== 403) stored.add(pathname);
    if (answer) return reply(response, ...answer);
    if (method === "DELETE") stored.delete(pathname.replace("metadata", "data"));
    const running = allocation(pathname.split("/")[3], "running", "Started", "Task started");
    if (pathname.endsWith("/allocations")) return reply(response, 200, [running, running]);
    reply(response, 200, pathname.includes("/logs/") ? "passed\n" : []);
  }, tls);
  onTestFinished(server.close);
  return { ...server, stored };
}

async function verify(faults, args = [], variables = {}) {
  const { address, stored } = await startServers(faults);
  const environment = { NOMAD_ADDR: address, VAULT_ADDR: address, ...variables };
  const { code, stdout } = await drover(
    [...SMALL, "--json", "--timeout", "1s", ...args],
    environment,
  );
  const lines = JSON.parse(stdout).map(
    (each) => `${each.state} ${each.about}: ${each.text} → ${each.fix}`,
  );
  return { code, lines: lines.join("\n"), left: [...stored] };
}

it.each([
  [
    "a refused token",
    { nodes: [403, "Permission denied"] },
    1,
    /wrong connection: .*Set NOMAD_TOKEN/,
  ],
  [
    "a token that may not run jobs",
    { "(POST|DELETE) /v1/job": [403, ""] },
    2,
    /ok clean-up: nothing was created/,
  ],
  [
    "a full pool",
    {
      allocations: [200, []],
      evaluations: [200, [{ FailedTGAllocs: { verify: { DimensionExhausted: { memory: 2 } } } }]],
    },
    1,
    /wrong placement: .*not enough memory.*add a node.*\ncould not check secret: skipped, since the placement check did not pass/,
  ],
  [
    "a registry out of reach",
    { allocations: [200, [allocation("a", "pending", "Driver Failure", "Failed to pull")]] },
    1,
    /wrong placement: .*node-1.*Failed to pull.*--image/,
  ],
  [
    "a secret that the task can't read",
    {
      "secret/allocations": [200, [allocation("a", "pending", "Template", "Missing: vault.read")]],
    },
    1,
    /wrong secret: .*Missing: vault.read.*\nok Consul token/,
  ],
  [
    "a name that does not resolve",
    { "logs/.*-name": [200, "no SRV record\n"] },
    1,
    /wrong Consul name: no SRV record \(on node-1\)/,
  ],
  [
    "a lost answer to the submission",
    { "POST /v1/job": [502, ""] },
    2,
    /could not check placement: .*502/,
  ],
])("names %s, and leaves nothing behind", async (_, faults, code, line) => {
  expect(await verify(faults)).toEqual({ code, lines: expect.stringMatching(line), left: [] });
});

it.each([
  ["has a batch queue", [200, { Type: "fifo" }], "all"],
  ["has none", [200, { Type: "passthrough" }], "default"],
  ["hides its queue from the token", [403, "Permission denied"], "default"],
])("if the pool %s, the checks' batch jobs pass it", async (_, answer, NodePool) => {
  const { address, heard } = await startServers({ "queue/status": answer });
  await drover([...SMALL, "--timeout", "1s"], { NOMAD_ADDR: address, VAULT_ADDR: address });
  const { Job } = heard
    .flatMap(({ url, body }) => (url.pathname.endsWith("-name") && body ? JSON.parse(body) : []))
    .at(0);
  const pools = Job.Constraints?.map(({ RTarget }) => RTarget);
  expect([Job.NodePool, pools]).toEqual([NodePool, NodePool === "all" ? ["default"] : undefined]);
});

it("reaches a cluster of your own at the address of its configuration", async () => {
  const { address, heard } = await startServers({ nodes: [403, "Permission denied"] });
  const file = join(folder, "attach.yaml");
  writeFileSync(
    file,
    readFileSync("examples/attach.yaml", "utf8").replace(/address: .*/, `address: ${address}`),
  );
  const { stdout } = await drover(["verify", "--config", file], { NOMAD_TOKEN: "mine" });
  expect([stdout, heard[0].token]).toEqual([expect.stringContaining("Set NOMAD_TOKEN"), "mine"]);
});

it("removes the jobs and the secret after Ctrl-C", async () => {
  const interrupt = () => {
    process.listeners("SIGINT").at(-1)();
    return [200, []];
  };
  const result = await verify({ "secret/allocations": interrupt }, ["--timeout", "15m"]);
  expect(result).toEqual({
    code: 130,
    lines: expect.stringContaining("secret: interrupted"),
    left: [],
  });
});

it("says how to remove what it could not, and removes the rest", async () => {
  const { code, lines, left } = await verify({ "DELETE /v1/secret": [403, ""] });
  expect(lines).toMatch(/wrong clean-up: .* could not be removed.* → vault kv metadata delete/);
  expect([code, left]).toEqual([1, [expect.stringContaining("/v1/secret/")]]);
});

it("reports an ingress without a route, and logs that do not arrive", async () => {
  const traefik = await startServers({
    GET: [404, "404 page not found"],
    POST: [200, { events: [] }],
  });
  const args = ["--config", "examples/production.yaml", "--ingress", traefik.address];
  const { lines } = await verify({}, args, { AWS_ENDPOINT_URL: traefik.address });
  expect(lines).toMatch(/wrong ingress: .*answered 404.*\nok metrics.*\nwrong logs: no log line/);
});

it("finds the service's lines in CloudWatch Logs", async () => {
  const logs = await startScriptedServer(({ body }, response) => {
    const prefix = /"(jobs\/.*?)"/.exec(body)?.[1];
    const logStreamName = `${prefix}verify/verify/${crypto.randomUUID()}/node-1`;
    reply(response, 200, { events: [{ logStreamName, timestamp: Date.now(), message: "up" }] });
  });
  onTestFinished(logs.close);
  const args = ["--config", "examples/production.yaml", "--ingress", logs.address];
  expect((await verify({}, args, { AWS_ENDPOINT_URL: logs.address })).lines).toContain("ok logs");
  expect(logs.heard.map(({ body }) => body).join()).toMatch(/"jobs\/default\/drover-verify-\w+\/"/);
});

// No registry has Grafana. These answers follow its documented API, and the source of its CloudWatch plugin.
const GRAFANA = {
  search: [
    200,
    ["cluster", "drover", "jobs", "nodes"].map((title) => ({ uid: `drover-${title}`, title })),
  ],
  "prometheus/health": [200, { status: "OK", message: "Successfully queried the Prometheus API." }],
  "cloudwatch/health": [
    400,
    {
      status: "ERROR",
      message:
        "1. Successfully queried the CloudWatch metrics API.\n2. CloudWatch logs query failed: denied",
    },
  ],
};
const WITH_GRAFANA = {
  "var/nomad/jobs/grafana": [200, { Items: { GF_SECURITY_ADMIN_PASSWORD: "the-password" } }],
  "grafana/allocations": [
    200,
    [
      {
        ...{ ID: "a", Name: "a", Namespace: "platform", JobID: "grafana", TaskGroup: "grafana" },
        ...{ NodeID: crypto.randomUUID(), NodeName: "node-1", JobType: "service", JobVersion: 0 },
        ...{ ClientStatus: "running", DesiredStatus: "run", CreateTime: 0, ModifyTime: 0 },
      },
    ],
  ],
};
const BEHIND_INGRESS = join(folder, "grafana.yaml");
const production = parseDocument(readFileSync("examples/production.yaml", "utf8"));
production.setIn(["platform", "metrics", "grafana"], "ingress");
production.deleteIn(["platform", "logs"]);
writeFileSync(BEHIND_INGRESS, `${production}`);
const WITH_METRICS = join(folder, "metrics.yaml");
writeFileSync(
  WITH_METRICS,
  `${readFileSync("examples/small.yaml", "utf8")}platform: {metrics: {}}\n`,
);

it.each([
  ["its dashboards and data sources", {}, 0, /ok Grafana: Drover's 4 dashboards are installed/],
  [
    "a missing dashboard",
    { search: [200, GRAFANA.search[1].slice(1)] },
    1,
    /wrong Grafana: .* missing: Cluster →/,
  ],
  [
    "a missing plugin",
    { "prometheus/health": [404, { message: "Plugin not registered" }] },
    1,
    /Prometheus fails: Plugin not/,
  ],
  [
    "a role that may not read metrics",
    { "cloudwatch/health": [400, { status: "ERROR", message: "metrics query failed" }] },
    1,
    /CloudWatch fails: metrics/,
  ],
  [
    "a changed password",
    { search: [401, {}] },
    2,
    /could not check Grafana: .*refuses the password/,
  ],
])("asks Grafana, and finds %s", async (_, change, code, line) => {
  const { address, heard } = await startServers({ ...GRAFANA, ...change });
  const result = await verify(WITH_GRAFANA, ["--config", WITH_METRICS, "--grafana", address]);
  expect(result).toMatchObject({ code, lines: expect.stringMatching(line) });
  expect(heard[0].headers.authorization).toBe(`Basic ${btoa("admin:the-password")}`);
  // Grafana would lock its admin out.
  if (code === 2) expect(heard).toHaveLength(1);
});

it("does not send Grafana's password to an ingress without TLS", async () => {
  const { address, heard } = await startServers(GRAFANA);
  await verify(WITH_GRAFANA, ["--config", BEHIND_INGRESS, "--ingress", address]);
  expect(heard.length).toBeGreaterThan(0);
  expect(heard.filter(({ headers }) => headers.authorization)).toEqual([]);
});

it("passes with a token that may not read Grafana's password, and says what it has left out", async () => {
  const { address, heard } = await startServers({ "var/": [403, "Permission denied"] });
  const environment = { NOMAD_ADDR: address, VAULT_ADDR: address };
  const { code, stderr } = await drover(["verify", "--config", WITH_METRICS], environment);
  expect([code, stderr]).toEqual([0, expect.stringMatching(/could not check Grafana: .*403/)]);
  const asked = heard.find(({ url }) => url.pathname.includes("/var/"));
  expect(asked.url.searchParams.get("namespace")).toBe("platform");
});

it.each([
  [["--disrupt"], "pass --yes"],
  [["--node-pool", "nowhere"], "choose from default"],
  [["--timeout", "soon"], "such as 90s"],
  [["--ingress", "localhost:80"], "must be a URL"],
])("refuses %j before it sends anything", async (args, message) => {
  const { address, heard } = await startServers();
  const { code, stderr } = await drover([...SMALL, ...args], { NOMAD_ADDR: address });
  expect([code, stderr, heard]).toEqual([1, expect.stringContaining(message), []]);
});

it("connects through Session Manager with the management tokens, and ends the sessions", async () => {
  const world = await startCliWorld();
  onTestFinished(() => world.stop());
  const run = () => drover(SMALL, { ...world.environment, NOMAD_ADDR: undefined, PATH: folder });
  expect((await run()).stdout).toContain("small has no server in service");

  const tls = await selfSigned("localhost");
  const { address, heard, stored } = await startServers({}, tls);
  world.cluster.addGroup({ name: "small-servers", instances: ["i-0123456789abcdef0"] });
  await new SSMClient({}).send(
    new PutParameterCommand({ Name: caParameter("small"), Value: tls.cert, Type: "String" }),
  );
  const { nomadManagementToken, vaultKeys } = clusterSecrets("small");
  for (const [Name, SecretString] of [
    [nomadManagementToken, '{"token":"of-nomad"}'],
    [vaultKeys, '{"rootToken":"of-vault"}'],
  ]) {
    await new SecretsManagerClient({}).send(new CreateSecretCommand({ Name, SecretString }));
  }
  expect((await run()).stdout).toContain("install the AWS CLI");

  const aws = `
    const net = require("net"), port = process.argv.at(-1).split("=").at(-1);
    process.on("SIGTERM", () => process.exit(require("fs").appendFileSync("${folder}/ended", "x")));
    process.on("uncaughtException", () => {});
    net.createServer((from) => from.pipe(net.connect(${new URL(address).port}, "127.0.0.1")).pipe(from))
      .listen(port, "127.0.0.1", () => console.log("Port " + port + " opened for sessionId test."));`;
  writeFileSync(join(folder, "aws.cjs"), aws);
  writeFileSync(join(folder, "aws"), `#!/bin/sh\nexec "${process.execPath}" "$0.cjs" "$@"`, {
    mode: 0o755,
  });
  expect(await run()).toMatchObject({
    code: 0,
    stdout: expect.stringContaining("6 ok, 1 note, 0 wrong"),
  });
  const tokens = new Set(heard.map(({ token, headers }) => token ?? headers["x-vault-token"]));
  expect([[...tokens], [...stored]]).toEqual([["of-nomad", "of-vault"], []]);
  await expect.poll(() => readFileSync(join(folder, "ended"), "utf8")).toBe("xx");
});

it("trusts the CA in the file that an attached cluster's configuration names", async () => {
  const tls = await selfSigned("localhost");
  const { address } = await startServers({}, tls);
  const file = parseDocument(readFileSync("examples/attach.yaml", "utf8"));
  file.setIn(["nomad", "address"], address);
  file.setIn(["nomad", "tls"], { caFile: "ca.pem", serverName: "localhost" });
  writeFileSync(join(folder, "ca.pem"), tls.cert);
  writeFileSync(join(folder, "attach.yaml"), String(file));
  const args = ["verify", "--config", join(folder, "attach.yaml"), "--json", "--timeout", "1s"];
  const { stdout } = await drover(args, { NOMAD_ADDR: undefined });
  expect(stdout).toContain("Nomad answers at https:");
});
