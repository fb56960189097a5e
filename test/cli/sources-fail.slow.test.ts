// Each source fails, hangs and refuses. Nothing then says "All well" or "none", or shows old data as healthy.
import { readFileSync, writeFileSync } from "node:fs";
import { afterAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { connectTable } from "../../cli/deployment.ts";
import { jobPage } from "../../console/server/job-page.ts";
import { nodePage } from "../../console/server/node-page.ts";
import { deadLettersPage, rotationsPage } from "../../console/server/pages.ts";
import { runsPage } from "../../console/server/runs.ts";
import { serversPage } from "../../console/server/servers.ts";
import { servicesPage } from "../../console/server/services.ts";
import { statusOf } from "../../console/server/status.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { DEFAULT_LOCAL_CONFIG } from "../../local/stack/config.ts";
import { startLocalStack } from "../../local/stack/stack.ts";
import { describeNodes } from "../../views/node-states.ts";
import { sourceStates, watchCluster } from "../../views/sources/watch.ts";
import { runCli } from "../helpers/cli.ts";
import { gateRow } from "../helpers/gate.ts";
import { passOn, reply, startScriptedServer } from "../helpers/scripted-server.ts";
import { eventually } from "../helpers/wait.ts";
import { drover } from "./in-process.ts";

const stack = await startLocalStack({ config: DEFAULT_LOCAL_CONFIG, sweepSeconds: 5 });
const cloudWatch = await startScriptedServer((_heard, response) => reply(response, 200, {}));
afterAll(() => Promise.all([stack.stop(), cloudWatch.close()]));
stack.cluster.nomad.registerJob({ id: "web", count: 3, check: true });
const [NODE] = DEFAULT_LOCAL_CONFIG.groups[0].instances;
const file = stack.environment.DROVER_CONFIG_FILE;
const alarms = { topicArn: "arn:aws:sns:eu-central-1:123456789012:alarms" };
const configFile = file.replace("drover.json", "with-alarms.json");
writeFileSync(configFile, JSON.stringify({ ...JSON.parse(readFileSync(file, "utf8")), alarms }));
const HEALTHY = {
  ...stack.environment,
  DROVER_CONFIG_FILE: configFile,
  AWS_ENDPOINT_URL_CLOUDWATCH: cloudWatch.address,
};

const PAGES = {
  node: (cluster) => nodePage(cluster, NODE),
  services: servicesPage,
  job: (cluster) => jobPage(cluster, "default/web", ""),
  servers: serversPage,
  runs: runsPage,
  rotations: (cluster) => rotationsPage(cluster, ""),
  letters: deadLettersPage,
};

/** The variable that leads to each source, and the cards and the commands beside `status` that can't do without it. */
const SOURCES = {
  Nomad: {
    variable: "NOMAD_ADDR",
    cards: ["node/Nomad", "node/Load", "node/Allocations", "job/Allocations", "job/Deployments"],
    commands: ["nodes", "services web"],
  },
  Consul: {
    variable: "CONSUL_HTTP_ADDR",
    cards: ["node/Consul", "servers/Consul"],
    commands: ["nodes"],
  },
  Vault: { variable: "VAULT_ADDR", cards: ["servers/Vault"] },
  Prometheus: { variable: "PROMETHEUS_ADDR", cards: ["job/Charts"], commands: ["services web"] },
  DynamoDB: {
    variable: "AWS_ENDPOINT_URL_DYNAMODB",
    cards: ["node/Drover", "node/Timeline", "runs/Latest runs", "rotations/Rotated"],
    commands: ["nodes", "runs", "rotations", "outcomes", "mode", `history ${NODE}`],
  },
  "Auto Scaling": {
    variable: "AWS_ENDPOINT_URL_AUTO_SCALING",
    cards: ["node/Auto Scaling"],
    commands: ["nodes"],
  },
  EC2: { variable: "AWS_ENDPOINT_URL_EC2", cards: ["node/EC2"] },
  SQS: { variable: "AWS_ENDPOINT_URL_SQS", cards: ["letters/Queues"] },
  CloudWatch: { variable: "AWS_ENDPOINT_URL_CLOUDWATCH", cards: [] },
};
const FAULTS = { fails: 503, refuses: 403, hangs: undefined };
const ROWS = Object.keys(SOURCES).flatMap((name) => Object.keys(FAULTS).map((how) => [name, how]));

/** A proxy in front of a source, which passes requests on until it is broken. */
async function proxyOf(name: string, onFinished = onTestFinished) {
  const { variable } = SOURCES[name];
  const target = HEALTHY[variable] ?? stack.awsEndpoint;
  let fault: string | undefined;
  const proxy = await startScriptedServer((heard, response) => {
    if (!fault) passOn(target, heard, response).catch(() => response.destroy());
    else if (FAULTS[fault]) reply(response, FAULTS[fault], "");
  });
  onFinished(proxy.close);
  return {
    environment: { ...HEALTHY, [variable]: proxy.address },
    break(how: string) {
      fault = how;
    },
  };
}

function openConsole(variables) {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  const [config, table] = [readConfigFile(configFile), connectTable(undefined)];
  const cluster = watchCluster({ config, table, variables });
  const pages = Object.entries(PAGES).map(([name, open]) => ({ name, ...open(cluster) }));
  const own = pages.flatMap(({ sources }) => sources);
  const sources = [...Object.values(cluster.sources), ...Object.values(cluster.raft), ...own];
  return () => {
    for (const source of sources) source.refresh();
    const [nodes, now] = [describeNodes(cluster), new Date()];
    const cards = pages.flatMap(({ name, show }) => {
      const { columns = [], sections } = show(nodes, now);
      return [...columns, ...sections].map((card) => [`${name}/${card.title}`, card]);
    });
    return {
      status: statusOf(cluster, nodes, now),
      cards: Object.fromEntries(cards),
      states: [...sourceStates(cluster), ...own.map(({ state }) => state)],
    };
  };
}

/** Longer than any of the sources' answers stays fresh. */
const STALE_MILLISECONDS = 45_000;
const NONE = /\b(no record|nothing|nobody|none|are empty|no rotation|reaches no)\b/i;

it.each(ROWS)("the console, when %s %s", async (name, how) => {
  const proxy = await proxyOf(name);
  const look = openConsole(proxy.environment);
  await eventually(async () => {
    const { status, states } = look();
    const unread = states.filter(({ state }) => state === "failed" || state === "reading");
    expect([status.sentence, unread]).toEqual(["All well.", []]);
  });
  proxy.break(how);
  vi.useFakeTimers({
    toFake: ["Date"],
    now: Date.now() + STALE_MILLISECONDS,
    shouldAdvanceTime: true,
  });
  onTestFinished(() => vi.useRealTimers());

  // One console has old answers, and the other has never had any.
  for (const shown of [look, openConsole(proxy.environment)]) {
    // The other sources answer meanwhile, so only the broken one can keep the console from being green.
    const hasAnswered = () => {
      const { states } = shown();
      const isSettled = how === "hangs" || states.some(({ state }) => state === "failed");
      const healthy = states.filter(
        ({ title }) => title === (name === "Consul" ? "Nomad" : "Consul"),
      );
      return isSettled && healthy.every(({ state }) => state === "live");
    };
    await expect.poll(hasAnswered).toBe(true);
    for (let looks = 0; looks < 4; looks++) {
      const { status, cards } = shown();
      // The overview has no charts.
      if (name !== "Prometheus") expect(status.tone, status.sentence).not.toBe("ok");
      for (const title of SOURCES[name].cards) {
        const { badge, note = "", ...data } = cards[title];
        const hasData = ["table", "facts", "lines", "charts"].some((part) => data[part]);
        if (hasData) expect(badge?.text, title).toBe("stale");
        else expect(note, title).not.toBe("");
        expect(note, title).not.toMatch(NONE);
        expect(JSON.stringify(cards[title]), title).not.toContain('"tone":"ok"');
      }
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }
});

const ADMITS = /Not known|can't be read|could not be read|no answer/;
const CLAIMS_NONE =
  /No node operation|nobody has started|no operation has ended|no credentials|no history of/;

async function expectAdmitted(name: string, run: typeof drover, environment) {
  const commands = [
    ...(name === "Prometheus" ? [] : ["status"]),
    ...(SOURCES[name].commands ?? []),
  ];
  const results = commands.map(async (command) => {
    const { code, stdout, stderr } = await run(command.split(" "), environment);
    const text = `${stdout}${stderr}`.replace(/\s+/g, " ");
    if (!/^drover: /m.test(stderr)) expect(text, `${command}: ${code}`).toMatch(ADMITS);
    if (name === "DynamoDB") expect(text, command).not.toMatch(CLAIMS_NONE);
  });
  await Promise.all(results);
}

it("the commands admit no gap while all sources answer", async () => {
  for (const command of ["status", "nodes", "services web"]) {
    const { stdout, stderr } = await drover(command.split(" "), HEALTHY);
    expect(stdout + stderr).not.toMatch(RegExp(`${ADMITS.source}|drover: `));
  }
});

it.each(ROWS.filter(([, how]) => how !== "hangs"))(
  "the commands, when %s %s",
  async (name, how) => {
    const proxy = await proxyOf(name);
    proxy.break(how);
    await expectAdmitted(name, drover, proxy.environment);
  },
);

// A command gives up on AWS after three attempts of 30 s.
describe.concurrent("the commands end", () => {
  it.for(gateRow(Object.keys(SOURCES), "Vault"))("when %s hangs", async (name, context) => {
    const proxy = await proxyOf(name, context.onTestFinished);
    proxy.break("hangs");
    await expectAdmitted(name, runCli, proxy.environment);
  });
});
