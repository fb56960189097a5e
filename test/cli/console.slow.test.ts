import { PutCommand } from "@aws-sdk/lib-dynamodb";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { unplacedCard } from "../../console/server/pages.ts";
import { runPage } from "../../console/server/runs.ts";
import { serversPage } from "../../console/server/servers.ts";
import { statusOf } from "../../console/server/status.ts";
import { createJournal } from "../../core/clients/aws/records.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { parseConfig } from "../../core/contracts/config/index.ts";
import { RunId } from "../../core/contracts/ids.ts";
import { FIRST_START_ITEM, SET_UP } from "../../core/contracts/stored/first-start.ts";
import { JOBS_ITEM } from "../../core/contracts/stored/jobs.ts";
import { SERVER_HEALTH_ITEM } from "../../core/contracts/stored/server-health.ts";
import { JOURNAL_SORT_KEY_PREFIX, runPartition } from "../../core/contracts/stored/table.ts";
import { createRuns } from "../../lambdas/run-runbook/clients/runs.ts";
import { describeNodes, poolsOf } from "../../views/node-states.ts";
import {
  type Cluster,
  type Deployment,
  sourceStates,
  watchCluster,
} from "../../views/sources/watch.ts";
import { ID, record, unplacedJob } from "../helpers/cli.ts";
import { cardsOf } from "../helpers/job-page.ts";
import { passOn, reply, startScriptedServer } from "../helpers/scripted-server.ts";
import { until } from "../helpers/wait.ts";
import { deployment, stack, useConsoleStack } from "./console-stack.ts";

useConsoleStack();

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

  it("is all well for a reader, whose token may not see the servers", async () => {
    const NOMAD_TOKEN = stack.cluster.nomad.createToken({
      node: "read",
      namespaces: { "*": ["read-job"] },
    });
    const cluster = watch({ variables: { ...deployment.variables, NOMAD_TOKEN } });
    expect((await look(cluster)).tone).toBe("ok");
    expect(cluster.raft.nomad.state.why).toContain("may not read the servers");
  });

  it("leaves a node that is down to healing, unless Drover only observes", async () => {
    const cluster = watch();
    await look(cluster);
    const { nomad, control } = cluster.sources;
    nomad.value = nomad.value.map((node, index) => (index ? node : { ...node, status: "down" }));
    expect(shown(cluster)).toMatchObject({
      needs: [],
      sentence: "1 node down. Nothing needs you yet.",
    });
    control.value = { ...control.value, sweep: { ...control.value.sweep, mode: "observe" } };
    expect(shown(cluster).needs).toMatchObject([{ why: "in service, but Nomad says down" }]);
  });

  it("marks the jobs that wait as stale once scale-pools fails", async () => {
    const cluster = watch();
    await look(cluster);
    const { control } = cluster.sources;
    const badgeAt = (step: string) => {
      const waiting = { step, why: "Nomad answered 500", since: new Date() };
      control.value = { ...control.value, capacity: { ...unplacedJob(new Date()), waiting } };
      return unplacedCard(cluster, new Date()).badge?.text;
    };
    expect([badgeAt("watch"), badgeAt("survey")]).toEqual([undefined, "stale"]);
  });

  it("has a stopped roll's count, and what had blocked a node", async () => {
    const { documents, table } = deployment.table;
    const options = { documents, table, retentionDays: 1, writerId: "test" };
    const [at, group, why] = [new Date(), "nomad-clients", "the wrong image"];
    const [first, second, blocked] = ["a", "b", "c"].map((end) => `i-0aaaaaaaaaaaaaaa${end}`);
    const replaced = { group, isOver: true, successor: { state: "not-needed", since: at } };
    await createRuns(options).put({
      ...{ version: 0, id: "halted", runbook: "Roll Group", eventId: "e", askedAt: at },
      ...{ stopped: { why, at }, finished: { outcome: "stopped", why, at: new Date(0) } },
      nodes: [
        ...[first, second].map((nodeId) => ({ nodeId, ...replaced })),
        { nodeId: blocked, group, phase: "blocked", state: "notes has local data" },
      ],
    });
    const line = { at, nodeId: blocked, flow: "drain-client", step: "release", kind: "saw" };
    await createJournal(options).write([
      { ...line, text: "over", tookMilliseconds: 0, outcome: "released" },
    ]);
    const cards = await cardsOf(watch(), (cluster) => runPage(cluster, "halted"));
    expect(Object.fromEntries(cards.State.facts).Progress).toBe(`2 of 3 replaced; ${why}`);
    expect(cards.Nodes.rows[2]).toMatchObject({
      State: "blocked",
      Detail: expect.stringContaining("notes has local data"),
    });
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

  it.each([
    ["VAULT_ADDR", 503, "Vault's servers"],
    ["VAULT_ADDR", 500, "Vault's servers"],
    ["NOMAD_ADDR", 500, "Nomad's servers"],
    ["CONSUL_HTTP_ADDR", 500, "Consul's servers"],
  ])("is not green while only the Raft state at %s fails with %i", async (name, status, title) => {
    const server = await startScriptedServer((heard, response) =>
      heard.url.pathname.includes("autopilot")
        ? reply(response, status, { errors: ["internal error"] })
        : passOn(deployment.variables[name], heard, response),
    );
    onTestFinished(server.close);
    const cluster = watch({ variables: { ...deployment.variables, [name]: server.address } });
    expect(await look(cluster)).toMatchObject({ tone: "idle" });
    expect(sourceStates(cluster).filter(({ why }) => why)).toMatchObject([{ title }]);
  });

  it("is not green while it does not know whose a cordon is", async () => {
    const { nomad, aws } = stack.cluster;
    const node = nomad.node(stack.cluster.nodeId(ID));
    nomad.writes.setEligibility(node, false);
    onTestFinished(() => nomad.writes.setEligibility(node, true));
    const cluster = watch();
    aws.faults.deny("dynamodb:Query");
    await cluster.sources.nomad.refresh();
    aws.faults.heal();
    const others = [...Object.values(cluster.sources), ...Object.values(cluster.raft)];
    await Promise.all(others.map((source) => source.refresh()));
    expect(shown(cluster).tone).toBe("idle");
  });

  it("is green beside a Vault that does not store its data in Raft", async () => {
    const vault = await startScriptedServer((_heard, response) =>
      reply(response, 404, { errors: ["1 error occurred:\n\t* unsupported path\n\n"] }),
    );
    onTestFinished(vault.close);
    const cluster = watch({ variables: { ...deployment.variables, VAULT_ADDR: vault.address } });
    expect(await look(cluster)).toMatchObject({ sentence: "All well." });
    expect(serversPage(cluster).show([], new Date()).sections.at(-1).note).toContain("Raft");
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
    expect(shown(cluster).sentence).toContain("0 of 3");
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
    await until(() => nomad.serving("shop").length === 2);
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
      tone: "warn",
      sentence: "Alarm local-sweep-errors is firing.",
    });
    expect(JSON.parse(cloudWatch.heard[0]?.body ?? "")).toEqual({
      AlarmNamePrefix: "local-",
      StateValue: "ALARM",
    });
  });
});
