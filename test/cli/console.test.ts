import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { type IncomingMessage, type OutgoingHttpHeaders, request } from "node:http";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { createGunzip } from "node:zlib";
import { PutCommand } from "@aws-sdk/lib-dynamodb";
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { openConsole } from "../../cli/commands/console.ts";
import { connectTable } from "../../cli/deployment.ts";
import { runPage, unplacedCard } from "../../console/server/pages.ts";
import { startConsole } from "../../console/server/server.ts";
import { serversPage } from "../../console/server/servers.ts";
import { statusOf } from "../../console/server/status.ts";
import type { Update } from "../../console/server/view.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { parseConfig } from "../../core/contracts/config/index.ts";
import { RunId } from "../../core/contracts/ids.ts";
import { RUNBOOK_SOURCE } from "../../core/contracts/names.ts";
import { FIRST_START_ITEM, SET_UP } from "../../core/contracts/stored/first-start.ts";
import { JOBS_ITEM } from "../../core/contracts/stored/jobs.ts";
import { SERVER_HEALTH_ITEM } from "../../core/contracts/stored/server-health.ts";
import {
  JOURNAL_SORT_KEY_PREFIX,
  RUNS_PARTITION,
  runPartition,
} from "../../core/contracts/stored/table.ts";
import { DEFAULT_LOCAL_CONFIG, LocalRotate } from "../../local/stack/config.ts";
import { LOCAL_BUS, type LocalStack, startLocalStack } from "../../local/stack/stack.ts";
import { describeNodes, poolsOf } from "../../views/node-states.ts";
import { readStoredServices } from "../../views/services.ts";
import { answered } from "../../views/sources/answer.ts";
import { readConsul } from "../../views/sources/nodes.ts";
import { askServer } from "../../views/sources/servers.ts";
import { readRotations, readSweepReport } from "../../views/sources/table.ts";
import { type Cluster, type Deployment, watchCluster } from "../../views/sources/watch.ts";
import { ID, record, unplacedJob } from "../helpers/cli.ts";
import { reply, startScriptedServer } from "../helpers/scripted-server.ts";
import { drover } from "./in-process.ts";

let stack: LocalStack;
let deployment: Deployment;
/** The events on the bus that ask for a runbook. */
const requests: { "detail-type": string; detail: unknown }[] = [];

beforeAll(async () => {
  const rotate = LocalRotate.parse({ of: [{ name: "barrier", kind: "vault-barrier-key" }] });
  // One sweep, before any test breaks something.
  stack = await startLocalStack({
    config: { ...DEFAULT_LOCAL_CONFIG, rotate },
    sweepSeconds: 3_600,
    nomadServers: 3,
  });
  const { eventBridge } = stack.cluster.aws;
  const endSweeps = eventBridge.schedule("first-sweep", 3_600, stack.queues.sweep.queue, 0);
  const variables = stack.environment;
  const [config, table] = [
    readConfigFile(variables.DROVER_CONFIG_FILE ?? ""),
    connectTable(undefined),
  ];
  deployment = { config, table, bus: LOCAL_BUS, variables, isLocal: true, mayAct: true };
  eventBridge.onEvent((event) => event.source === RUNBOOK_SOURCE && requests.push(event));
  await vi.waitUntil(
    async () =>
      (await readRotations(table))[0] &&
      (await readStoredServices(table)) &&
      readSweepReport(table),
    600_000,
  );
  endSweeps();
  // The agents of the model join Consul one by one.
  const agents = async () =>
    answered(await askServer("consul", variables, readConsul))?.filter(
      ({ health }) => health === "passing",
    );
  await vi.waitUntil(async () => (await agents())?.length === 3, 600_000);
});
afterAll(() => stack.stop());
afterEach(() => {
  vi.useRealTimers();
  stack.cluster.aws.faults.heal();
  stack.cluster.nomad.faults.clear();
  requests.length = 0;
});

describe("what the console shows", () => {
  const watch = (change: Partial<Deployment> = {}) => watchCluster({ ...deployment, ...change });
  function shown(cluster: Cluster) {
    const nodes = describeNodes(cluster);
    return {
      ...statusOf(cluster, nodes, new Date()),
      nodes: nodes.map(({ view }) => view),
      pools: poolsOf(cluster, nodes),
    };
  }
  async function look(cluster = watch()) {
    const sources = [...Object.values(cluster.sources), ...Object.values(cluster.raft)];
    for (const source of sources) source.expire();
    await Promise.all(sources.map((source) => source.refresh()));
    return shown(cluster);
  }

  it("is green only while its answers are fresh, and never scans the table", async () => {
    stack.cluster.aws.faults.deny("dynamodb:Scan");
    const cluster = watch();
    expect(shown(cluster).tone).not.toBe("ok");
    expect(await look(cluster)).toMatchObject({
      needs: [],
      tone: "ok",
      detail: "3 nodes, 0 in progress.",
    });
    vi.setSystemTime(Date.now() + 30_000);
    expect(shown(cluster).tone).not.toBe("ok");
    expect(shown(cluster).nodes[0]?.state).toBe("in service");
    expect(cluster.sources.nomad.state.asOf).toBeLessThanOrEqual(Date.now() - 30_000);
  });

  it.each([
    "autoscaling:DescribeAutoScalingGroups",
    "dynamodb:Query",
    "dynamodb:GetItem",
    "dynamodb:BatchGetItem",
    "ec2:DescribeLaunchTemplates",
    "sqs:GetQueueAttributes",
  ])("names the missing permission %s, and shows the rest", async (permission) => {
    stack.cluster.aws.faults.deny(permission);
    const cluster = watch();
    const { tone, nodes, needs } = await look(cluster);
    expect(tone).not.toBe("ok");
    expect(needs).toEqual([]);
    expect(nodes.map(({ state }) => state)).toEqual(["ready", "ready", "ready"]);
    expect(Object.values(cluster.sources).map(({ state }) => state.why)).toContainEqual(
      expect.stringMatching(`credentials do not allow this.*${permission}`),
    );
  });

  it("relies on the sweep where Nomad is out of reach", async () => {
    const cluster = watch({ variables: {} });
    expect(await look(cluster)).toMatchObject({
      tone: "ok",
      detail: expect.stringContaining("can't see Nomad"),
      pools: [{ size: 3, away: 0, mayBeAway: 1 }],
    });
    expect(serversPage(cluster).show([], new Date())?.sections).toMatchObject([
      { badge: { text: "3 of 3 voters healthy, 1 may fail" } },
      { note: "Not asked, because CONSUL_HTTP_ADDR is not set." },
      { note: "Not asked, because VAULT_ADDR is not set." },
    ]);
    vi.setSystemTime(Date.now() + 600_000);
    expect(await look(cluster)).toMatchObject({
      tone: "bad",
      needs: [{ why: expect.stringContaining("no sweep has finished") }],
    });
  });

  it("says that Nomad has no leader", async () => {
    stack.cluster.nomad.faults.set("no-leader");
    expect(await look()).toMatchObject({ tone: "bad", sentence: "Nomad has no leader." });
  });

  it("says that Vault is sealed", async () => {
    const vault = await startScriptedServer((_heard, response) =>
      reply(response, 503, { errors: ["Vault is sealed"] }),
    );
    onTestFinished(vault.close);
    expect(await look(watch({ variables: { VAULT_ADDR: vault.address } }))).toMatchObject({
      tone: "bad",
      sentence: "Vault is sealed.",
    });
  });

  it("is not green while Vault does not answer", async () => {
    expect(await look(watch({ variables: { VAULT_ADDR: "http://127.0.0.1:1" } }))).toMatchObject({
      tone: "idle",
      detail: expect.stringContaining("Vault does not answer"),
    });
  });

  const put = (Item: Record<string, unknown>) =>
    deployment.table.documents.send(new PutCommand({ TableName: deployment.table.table, Item }));
  const { cluster: newCluster, platform } = readConfigFile("examples/production.yaml");

  it("puts a first start or a restore above all else, and misses the servers' group", async () => {
    const cluster = watch({ config: { ...deployment.config, cluster: newCluster } });
    const since = new Date().toISOString();
    async function firstNeed(why: string, more = {}) {
      await put({ ...FIRST_START_ITEM, version: 1, waiting: { step: "a", why, since }, ...more });
      const [need] = (await look(cluster)).needs;
      return `${need?.title}: ${need?.why}`;
    }
    expect((await look(cluster)).sentence).toMatch(/^The first start has not finished/);
    expect(await firstNeed("no leader")).toBe("The first start has not finished: no leader");
    const done = { completedAt: since };
    expect(await firstNeed("a", { ...done, restoring: "servers" })).toMatch(/^The restore/);
    expect(await firstNeed("a", done)).toMatch(/^The check of the servers/);
    expect(await firstNeed(SET_UP, done)).toMatch(/^Auto Scaling has no group local-servers/);
  });

  it("shows each server's health in each product without a route to them", async () => {
    const config = { ...deployment.config, cluster: newCluster };
    const page = serversPage(watch({ config, variables: {} }));
    const agents = {
      nomad: { role: "leader" },
      consul: { role: "voter" },
      vault: { problem: "silent" },
    };
    const server = { instanceId: "i-0123456789abcdef0", lifecycleState: "InService", agents };
    const products = [{ product: "vault", healthy: 0, voters: 0, why: "Vault has no leader" }];
    const health = { at: new Date().toISOString(), wanted: 1, products, servers: [server] };
    await put({ ...SERVER_HEALTH_ITEM, ...health });
    await Promise.all(page.sources.map((source) => source.refresh()));
    await put({ ...SERVER_HEALTH_ITEM, ...health, products: [], servers: [] });
    const cells = [{ text: "leader" }, { text: "voter" }, { text: "silent", tone: "bad" }];
    expect(page.show([], new Date())?.sections[0]).toMatchObject({
      note: "Vault has no leader",
      table: { rows: [[{ text: server.instanceId }, "InService", ...cells, ""]] },
    });
  });

  it("puts unhealthy servers above the check that waits for them", async () => {
    const cluster = watch({ config: { ...deployment.config, cluster: newCluster } });
    await look(cluster);
    const products = [{ product: "vault", healthy: 0, voters: 0, why: "Vault has no leader" }];
    Object.assign(cluster.sources.control.value, {
      start: { completedAt: new Date(), waiting: { why: "no answer" } },
      servers: { at: new Date(), wanted: 3, products, servers: [] },
    });
    expect(shown(cluster).needs.slice(0, 2)).toMatchObject([
      { why: "Vault has no leader." },
      { why: "no answer" },
    ]);
  });

  it("lists a job of the platform that fails, also without alarms", async () => {
    const cluster = watch({ config: { ...deployment.config, platform } });
    const since = new Date().toISOString();
    const jobs = [
      { name: "traefik", state: "failing", detail: "no allocation runs", since },
      { name: "prometheus", state: "running", detail: "", since },
    ];
    await put({ ...JOBS_ITEM, version: 1, checkedAt: since, jobs });
    expect(await look(cluster)).toMatchObject({ tone: "bad", sentence: "Job traefik is failing." });
  });

  it("is not green while Auto Scaling does not launch what a group lacks", async () => {
    const cluster = watch();
    await look(cluster);
    const [group] = cluster.sources.groups.value ?? [];
    Object.assign(group ?? {}, { DesiredCapacity: 6 });
    expect(shown(cluster)).toMatchObject({
      tone: "warn",
      sentence: "Group nomad-clients has 3 of 6 in service.",
    });
    for (const instance of group?.Instances ?? []) instance.WeightedCapacity = "2";
    expect(shown(cluster).tone).toBe("ok");
    for (const instance of group?.Instances ?? []) instance.LifecycleState = "Pending:Wait";
    expect(shown(cluster).sentence).toContain("0 of 6");
  });

  it("is not green while Nomad can't place a job", async () => {
    const cluster = watch();
    await look(cluster);
    cluster.sources.control.value.capacity = unplacedJob(new Date());
    expect(shown(cluster)).toMatchObject({ tone: "warn", sentence: "Nomad can't place 1 job." });
    expect(unplacedCard(cluster, new Date()).table.rows[0]).toContain("shop/web");
  });

  it("is not green while a service is down or degraded, or the list is old", async () => {
    const { nomad } = stack.cluster;
    const cluster = watch();
    nomad.registerJob({ id: "shop", count: 2, check: true, updateMinHealthySeconds: 0 });
    onTestFinished(() => nomad.stopJob("shop"));
    await vi.waitUntil(() => nomad.serving("shop").length === 2);
    expect((await look(cluster)).tone).toBe("ok");
    const [one, other] = nomad.serving("shop");
    nomad.setFailing(one);
    expect(await look(cluster)).toMatchObject({ tone: "warn", needs: [] });
    nomad.setFailing(other);
    expect(await look(cluster)).toMatchObject({
      tone: "bad",
      sentence: "Service shop is down.",
      needs: [{ href: "#/services/default%2Fshop" }],
    });
    Object.assign(cluster.sources.services.value, { services: [], isCurrent: false });
    expect(shown(cluster).tone).toBe("idle");
  });

  it("is not green while a node outside AWS is down", async () => {
    const cluster = watch();
    await look(cluster);
    const nodes = cluster.sources.nomad.value ?? [];
    const ofSite = { id: "other", name: "mi-0123456789abcdef0", status: "down" };
    nodes.push(...nodes.slice(0, 1).map((node) => ({ ...node, ...ofSite })));
    expect(shown(cluster).sentence).toMatch(/^1 node down/);
  });

  it("reports an expired credential while its rotation waits", async () => {
    const cluster = watch();
    await look(cluster);
    const [rotation] = cluster.sources.rotations.value?.rotated ?? [];
    Object.assign(rotation ?? {}, { attempt: {}, current: { expiresAt: new Date(0) } });
    expect(shown(cluster).sentence).toBe("Credential barrier has expired.");
  });

  it("shows a line of a run that is stored after a later one", async () => {
    const run = RunId.parse("late");
    const [, history] = runPage(watch(), run).sources;
    for (const second of [2, 1]) {
      const at = new Date(second * 1_000).toISOString();
      const key = { pk: runPartition(run), sk: `${JOURNAL_SORT_KEY_PREFIX}${at}` };
      await put({ ...key, run, at, step: "a", kind: "saw", text: `line ${second}` });
      history?.expire();
      await history?.refresh();
    }
    expect(history?.value).toMatchObject([{ text: "line 1" }, { text: "line 2" }]);
  });

  it("marks a contradiction only between fresh answers", async () => {
    const cluster = watch();
    await look(cluster);
    cluster.remember(record("let-in-unproven"));
    expect(shown(cluster).needs).toMatchObject([{ why: "failed to join, but eligible in Nomad" }]);
    stack.cluster.nomad.faults.set("away");
    cluster.sources.nomad.expire();
    await cluster.sources.nomad.refresh();
    expect(shown(cluster).needs).toEqual([]);
  });

  it("never calls a cordoned node ready, and reports work that nobody continues", async () => {
    const cluster = watch();
    await look(cluster);
    const at = new Date(Date.now() - 3_600_000).toISOString();
    cluster.remember(record(undefined, { progress: { ineligibleAt: at }, tick: { id: "t", at } }));
    expect(shown(cluster)).toMatchObject({
      sentence: `The operation on ${ID} is stuck.`,
      nodes: [{ state: "ineligible" }, {}, {}],
      pools: [{ away: 1 }],
    });
  });

  it("lists the deployment's alarms that are on, and not those of one with a longer name", async () => {
    const names = ["local-eu-sweep-errors", "local-ingress-sweep-errors", "local-sweep-errors"];
    const cloudWatch = await startScriptedServer((_heard, response) =>
      reply(response, 200, { MetricAlarms: names.map((AlarmName) => ({ AlarmName })) }),
    );
    onTestFinished(cloudWatch.close);
    vi.stubEnv("AWS_ENDPOINT_URL_CLOUDWATCH", cloudWatch.address);
    const alarms = { topicArn: "arn:aws:sns:eu-central-1:123456789012:alarms" };
    const config = parseConfig({ ...deployment.config, alarms }, "the test");
    expect(await look(watch({ config }))).toMatchObject({
      tone: "bad",
      sentence: "Alarm local-sweep-errors is firing.",
    });
    expect(JSON.parse(cloudWatch.heard[0]?.body ?? "")).toEqual({
      AlarmNamePrefix: "local-",
      StateValue: "ALARM",
    });
  });
});

/** Starts a console, and signs in as its page does. */
async function signIn(change: Partial<Deployment> = {}) {
  const served = await startConsole({ ...deployment, ...change }, 0, () => undefined);
  onTestFinished(served.close);
  const { origin, port, hash } = new URL(served.address());
  const token = hash.replace("#token=", "");
  async function send(
    route: string,
    key: string,
    headers: OutgoingHttpHeaders = { origin },
    body?: object,
  ): Promise<IncomingMessage> {
    const [method, path] = route.split(" ");
    const sent = request(origin, { method, path: `${path}?key=${key}`, headers }).end(
      JSON.stringify(body),
    );
    return (await once(sent, "response"))[0];
  }
  const key = await text(await send("POST /login", token));
  async function post(path: string, body: object) {
    const answer = await send(`POST ${path}`, key, { origin }, body);
    return { status: answer.statusCode, text: await text(answer) };
  }
  /** The events of a stream, up to the first that is looked for. */
  async function follow(query: string, isLast: (update: Update) => unknown): Promise<Update[]> {
    const answer = await send("GET /events", `${key}&${query}`);
    const updates: Update[] = [];
    for await (const line of createInterface(answer.pipe(createGunzip()))) {
      if (line.startsWith("data: ")) updates.push(JSON.parse(line.slice("data: ".length)));
      if (updates.some(isLast)) break;
    }
    answer.destroy();
    return updates;
  }
  async function dryRun(form: object) {
    const { text: id } = await post("/dry-run", form);
    const updates = await follow(
      `dryRun=${id}`,
      ({ view }) => view.dryRun && view.dryRun.state !== "waiting",
    );
    return { id, ...updates.at(-1)?.view.dryRun };
  }
  return { origin, port, token, key, send, post, follow, dryRun };
}

const FORM = { runbook: "Set Mode", fields: { mode: "act", why: "a test" } };
const ROUTES = ["GET /events", "POST /login", "POST /command", "POST /dry-run", "POST /run"];

describe("the console's server", () => {
  it.each([
    ["credentials", { account: "999999999999" }, /credentials are for account 123456789012/],
    ["table and bus", { name: "staging" }, /--table names/],
  ])("does not use the shell's %s of another deployment", async (_what, change, error) => {
    const config = `${stack.environment.DROVER_CONFIG_FILE}.other.json`;
    writeFileSync(config, JSON.stringify({ ...deployment.config, ...change }));
    await expect(openConsole({ config }, stack.environment)).rejects.toThrow(error);
  });

  it("does not act when it can't tell whose credentials it has", async () => {
    vi.stubEnv("AWS_ENDPOINT_URL_STS", "http://127.0.0.1:1");
    await expect(openConsole({ act: true }, stack.environment)).rejects.toThrow("without --act");
  });

  it("rejects a foreign Host or Origin, even with the key", async () => {
    const { send, key, origin, port } = await signIn();
    const foreign = [
      { origin, host: `rebound.example:${port}` },
      { origin, host: `127.0.0.1.rebound.example:${port}` },
      { origin, host: "127.0.0.1:1" },
      { origin: "https://evil.example" },
      { origin: "http://127.0.0.1:1" },
      { origin: "null" },
    ];
    for (const route of ["GET /", ...ROUTES]) {
      for (const headers of foreign)
        expect(
          (await send(route, key, headers)).statusCode,
          `${route} ${JSON.stringify(headers)}`,
        ).toBe(403);
    }
    expect((await send("POST /dry-run", key, {}, FORM)).statusCode).toBe(403);
    expect(requests).toEqual([]);
  });

  it("rejects a missing, wrong or used token, and the key of another console", async () => {
    const { send, token } = await signIn();
    const other = await signIn();
    for (const route of ROUTES) {
      for (const key of ["", "wrong", token, other.key])
        expect((await send(route, key)).statusCode, `${route} ${key}`).toBe(401);
    }
  });

  it("sends no event without --act, but shows the command", async () => {
    const { post } = await signIn({ mayAct: false });
    for (const path of ["/dry-run", "/run"])
      expect(await post(path, FORM)).toEqual({
        status: 403,
        text: expect.stringContaining("--act"),
      });
    expect((await post("/command", FORM)).text).toBe(
      'AWS_REGION=eu-central-1 drover run set-mode act --reason "a test" --bus drover-local',
    );
    expect(requests).toEqual([]);
  });

  it("serves only its own files, on one address, and forbids frames and foreign scripts", async () => {
    const { send, post, key, port } = await signIn();
    expect((await send("GET /", "")).headers["content-security-policy"]).toMatch(
      /^default-src 'none'; script-src 'self' 'sha256-[^ ]+;.*frame-ancestors 'none'/,
    );
    for (const path of ["/../server.ts", "/..%2fserver.ts", "/lib/zod", "/tsconfig.json"])
      expect((await send(`GET ${path}`, key)).statusCode, path).toBe(404);
    expect((await post("/dry-run", { runbook: "constructor" })).status).toBe(400);
    expect((await post("/command", { ...FORM, more: "x".repeat(70_000) })).status).toBe(400);
    await expect(fetch(`http://127.0.0.2:${port}`)).rejects.toThrow();
  });

  it("shows a command in which a shell expands nothing", async () => {
    const why = 'it\'s $(echo a) `echo b` "c" \\';
    const { post } = await signIn();
    const command = await post("/command", {
      runbook: "Roll Group",
      fields: { group: "a; b", why },
    });
    const words = execFileSync("sh", ["-c", `printf '%s\\n' ${command.text}`], {
      encoding: "utf8",
    });
    expect(words.split("\n").slice(4, -3)).toEqual(["a; b", "--reason", why]);
  });

  it("sends the event of the command line, and only after its dry run has passed", async () => {
    const { post, dryRun } = await signIn();
    const refused = await dryRun({ ...FORM, fields: { ...FORM.fields, group: "unknown" } });
    expect(refused).toMatchObject({
      state: "failed",
      why: expect.stringContaining("not in the configuration"),
    });
    for (const id of [refused.id, "made-up"])
      expect((await post("/run", { dryRun: id })).status).toBe(400);
    const { id } = await dryRun(FORM);
    expect(requests.splice(0)).toMatchObject([
      { detail: { dryRun: true } },
      { detail: { dryRun: true } },
    ]);

    const run = await post("/run", { dryRun: id });
    await drover(
      ["run", "set-mode", "act", "--why", "a test", "--id", run.text],
      stack.environment,
    );
    expect(requests.map((event) => event["detail-type"])).toEqual(["Set Mode", "Set Mode"]);
    expect(requests[0]?.detail).toEqual(requests[1]?.detail);
    vi.setSystemTime(Date.now() + 11 * 60_000);
    expect((await post("/run", { dryRun: id })).text).toContain("more than 10 minutes old");
  });

  it("waits for what rotate-tokens would do", async () => {
    const { dryRun } = await signIn();
    const { lines } = await dryRun({
      runbook: "Rotate",
      fields: { name: "barrier", why: "a test" },
    });
    expect(lines).toContainEqual(expect.objectContaining({ kind: "would", step: "rehearse" }));
  });

  it("lists the allocations of a healthy node", async () => {
    stack.cluster.nomad.registerJob({ id: "agent\u202e", type: "system" });
    const { follow } = await signIn();
    const rowOf = ({ view }) =>
      view.page?.sections
        .find(({ title }) => title === "Allocations")
        ?.table?.rows.find((row) => row[1].tone === "ok");
    const row = rowOf((await follow(`list=nodes&id=${ID}`, rowOf)).at(-1));
    expect(row.slice(1, 5)).toEqual([
      { text: "running", tone: "ok" },
      expect.stringMatching(/^agent\./),
      "default",
      "system",
    ]);
  });

  it("shows a stored reason harmlessly, and lets a browser dismiss a refused request", async () => {
    const at = new Date().toISOString();
    const [asked, finished] = [
      { why: "a\u202eb password=hunter2" },
      { outcome: "refused", why: "no", at },
    ];
    const Item = {
      pk: RUNS_PARTITION,
      sk: "old",
      id: "old",
      version: 1,
      runbook: "Set Mode",
      eventId: "e",
      askedAt: at,
      asked,
      finished,
    };
    await deployment.table.documents.send(
      new PutCommand({ TableName: deployment.table.table, Item }),
    );
    const { follow } = await signIn();
    const needOf = ({ view }) =>
      view.status?.needs.find(({ title }) => title.startsWith("Run old"));
    const updates = await follow("list=runs", needOf);
    expect(JSON.stringify(updates)).toContain('"ab password=[redacted]"');
    const [first] = await follow(`dismissed=${needOf(updates.at(-1)).key}`, () => true);
    expect([needOf(first), first.view.status.sentence]).toEqual([
      undefined,
      expect.not.stringContaining("old"),
    ]);
    const [other] = await follow("dismissed=old@1", () => true);
    expect(needOf(other)).toMatchObject({ tone: "warn", why: "no", key: `old@${Date.parse(at)}` });
  });

  it("streams only changes after the first event, and no secret", async () => {
    const { follow } = await signIn();
    const hook = JSON.parse(readFileSync("examples/terminate-event.json", "utf8"));
    stack.queues["drain-client"].deadLetters.send(JSON.stringify(hook));
    onTestFinished(() => stack.queues["drain-client"].deadLetters.purge());
    const listed = await follow(
      "list=dead-letters",
      ({ view }) => view.page?.sections[1]?.table?.rows[0],
    );
    const calm = await follow(
      `list=nodes&id=${ID}`,
      ({ view, nodes }) => Object.keys(view).length + nodes.length === 0,
    );
    const all = JSON.stringify([listed, calm]);
    expect(all).toContain(hook["detail-type"]);
    const { NOMAD_TOKEN, CONSUL_HTTP_TOKEN, AWS_ACCESS_KEY_ID } = stack.environment;
    for (const secret of [
      hook.detail.LifecycleActionToken,
      NOMAD_TOKEN,
      CONSUL_HTTP_TOKEN,
      AWS_ACCESS_KEY_ID,
    ])
      expect(all).not.toContain(secret);
  });
});
