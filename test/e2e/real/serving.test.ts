// Does this replica serve? A small service for each situation and kind of check runs on a real Nomad and Consul. The truth is what
// a client gets. The test holds `drover services` and the drains to that.
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, expect, it, vi } from "vitest";
import { createConsul } from "../../../core/clients/consul/index.ts";
import { startCliWorld } from "../../helpers/cli.ts";
import { IS_GATE } from "../../helpers/gate.ts";
import { until } from "../../helpers/wait.ts";
import { listedBy, seenByDrains } from "./serving/answers.ts";
import { OracleCluster } from "./serving/cluster.ts";
import { OracleJob } from "./serving/job.ts";
import { hasChecks } from "./serving/kinds.ts";
import { ROWS } from "./serving/situations.ts";

const IN_GATE = [
  "deployed--none",
  "deployed--consul",
  "template-late-moved--none",
  "template-late-moved--consul",
  "poststop-late-moved--none",
  "prestart-waits-unjudged--none",
  "crashes-at-first-moved--none",
  "crashes-later-sidecar--none",
  "check-fails-later--nomad",
  "check-fails-later--consul",
  "check-fails-later--nomad-ready-tcp",
  "check-fails-later--consul-ready",
  "check-passes-late--nomad",
  "standby--consul-ready-tcp",
  "canary-leads--nomad-ready-tcp",
  "agent-stopped--nomad",
  "agent-stopped--consul",
  "other-name-fails--consul",
  "other-name-first-check--consul",
  "other-datacenter--consul",
];

/** The rows that Drover gets wrong, by their reasons. */
const TAKEN_FOR_DOWN = {
  "A task has failed since the start, and no check shows that it is not the proxy.": [
    "poststart-crashes--none",
    "sidecar-crashes--none",
  ],
  "Like Nomad, Drover asks for all checks of a replica.": [
    "second-check-fails--nomad-two",
    "second-check-fails--consul-two",
  ],
  "Like Nomad, Drover does not count a canary.": [
    "only-canary-serves--nomad",
    "only-canary-serves--consul",
  ],
  "A node of a second Consul with the same datacenter name looks like a node whose agent never joined.":
    ["other-consul-same-name--consul"],
};
const TAKEN_FOR_SERVING = {
  "Drover does not ask Consul about a service without checks.": [
    "agent-stopped--consul-unchecked",
    "agent-crashed--consul-unchecked",
    "agent-never-joins--consul-unchecked",
  ],
  "Drover reads one datacenter, and lists the others' checks as unread.": [
    "other-datacenter-fails--consul",
  ],
};
const RELIED_ON = {
  ...TAKEN_FOR_SERVING,
  "Like Nomad's drain, Drover's ignores readiness checks.": [
    "check-fails-later--nomad-ready",
    "check-fails-later--nomad-ready-tcp",
    "check-fails-later--consul-ready",
    "check-fails-later--consul-ready-tcp",
  ],
  "Like Nomad's drain, Drover's reads no tasks of a replica that started healthy.": [
    "crashes-later-sidecar--none",
    "crashes-later-sidecar--consul-unchecked",
  ],
};

const rows = IS_GATE ? IN_GATE.map((id) => ROWS.find((row) => row.id === id)) : ROWS;
const cluster = new OracleCluster();
let world: Awaited<ReturnType<typeof startCliWorld>>;
let table = [];

/** Brings all situations about, and waits until the clients confirm them. */
async function play() {
  const nodes = [...new Set(rows.map(({ node }) => node))];
  await cluster.start(nodes);
  const jobs = rows.map((row, index) => new OracleJob(cluster, row, index));
  await Promise.all(
    jobs.map(async (job, index) => {
      // Spreads the load of the starts.
      await pause(index * 300);
      for (const step of rows[index].steps) await step(job);
    }),
  );
  await Promise.all(nodes.map((node) => cluster.disturb(node)));
  for (const [index, job] of jobs.entries()) {
    const { serves, kind } = rows[index];
    // A check notices a fault some seconds after a client.
    const isNoticed = async () => serves || !hasChecks(kind) || (await job.discover()).length === 0;
    await job.until(
      `the state "serves: ${serves}"`,
      async () => (await job.serves()) === serves && isNoticed(),
    );
  }
}

beforeAll(async () => {
  await play();
  vi.stubEnv("AWS_REGION", "eu-central-1");
  for (const name of ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]) vi.stubEnv(name, "local");
  world = await startCliWorld();
  const drains = await until(async () => {
    const seen = await seenByDrains(cluster);
    return [...seen.values()].every(({ checksError }) => !checksError) && seen;
  });
  const { CONSUL_HTTP_ADDR: _model, ...environment } = world.environment;
  const list = await listedBy(cluster, { ...environment, CONSUL_HTTP_ADDR: cluster.consulAddress });
  const blind = await listedBy(cluster, environment);
  table = rows.map((row) => ({
    ...row,
    ...drains.get(row.id),
    isListedHealthy: list.get(row.id).healthy > 0,
    isListedHealthyWithoutConsul: blind.get(row.id).healthy > 0,
    outage: list.get(row.id).problems.find(({ code }) => code === "down")?.text,
  }));
  const inList = idsOf(({ serves, isListedHealthy }) => serves !== isListedHealthy);
  const inDrains = idsOf(({ serves, relies, protects }) => (serves ? !protects : relies));
  process.stdout.write(
    `Of ${table.length} rows, ${inList.length} are wrong in the list, and ${inDrains.length} for drains.\n`,
  );
}, 3_600_000);

afterAll(async () => {
  await world?.stop();
  await cluster.stop();
});

const idsOf = (holds) => table.filter(holds).map(({ id }) => id);
const unknownOf = (isWrong, known) =>
  idsOf(isWrong).filter((id) => !Object.values(known).flat().includes(id));

it("the list calls no serving job down", () => {
  const isWrong = ({ serves, isListedHealthy }) => serves && !isListedHealthy;
  expect(unknownOf(isWrong, TAKEN_FOR_DOWN)).toEqual([]);
});

it("the list calls no job healthy that is down", () => {
  const isWrong = ({ serves, isListedHealthy }) => !serves && isListedHealthy;
  expect(unknownOf(isWrong, TAKEN_FOR_SERVING)).toEqual([]);
});

it("a drain relies on no replica that is down", () => {
  expect(unknownOf(({ serves, relies }) => !serves && relies, RELIED_ON)).toEqual([]);
});

it("a drain protects every serving replica", () => {
  expect(unknownOf(({ serves, protects }) => serves && !protects, TAKEN_FOR_DOWN)).toEqual([]);
});

it("without Consul, the list calls no job down whose main task has only started late", () => {
  const late = table.filter(({ situation }) => /^(?!check).*-late(-moved)?$/.test(situation));
  expect(late.length).toBeGreaterThan(0);
  expect(idsOf((row) => late.includes(row) && !row.isListedHealthyWithoutConsul)).toEqual([]);
});

it("a Consul without ACLs refuses a node's token, and the error names the setting for that", async () => {
  const consul = createConsul({ address: cluster.consulAddress, token: async () => undefined });
  const issuing = consul.issueNodeToken("i-0123456789abcdef0", "main").finally(consul.close);
  await expect(issuing).rejects.toThrow("set introduction.consul: false");
});

it("an outage names what was seen, and blames no check that the job lacks", () => {
  expect(idsOf(({ kind, outage }) => !hasChecks(kind) && /checks? fail/.test(outage))).toEqual([]);
  expect(Object.fromEntries(table.map(({ id, outage }) => [id, outage]))).toMatchObject({
    "agent-stopped--consul": "no replica is healthy (Consul does not list its node)",
    "check-fails-later--consul": "no replica is healthy (its health checks fail)",
    "check-fails-later--consul-ready": "no replica is healthy (its readiness checks fail)",
    "prestart-waits-unjudged--none": "no replica is healthy (its main task is not running)",
  });
});
