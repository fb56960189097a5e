import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import { runCli } from "../../helpers/cli.ts";
import { CONFIG_FILE, HUB } from "../settings.ts";
import { api, members, on, run, until } from "./cluster.ts";
import { request } from "./requests.ts";
import { runScript, untilAll } from "./scripts.ts";
import { providers } from "./services.ts";

const ID = `load-${Date.now().toString(36)}`;
/** Its name would end a string in PromQL, and is not its id. No earlier run on this cluster has metrics under it. */
const JOB = { ID, Name: `${ID}"} or vector(1) \\`, Type: "service", NodePool: "elastic" };
const BALLAST_MB = 100;
const BUSY_SHARE = 0.1;

/** Holds memory, uses a share of a core, and answers as the path says. Its own CPU time paces it, so a busy host does not. */
const SERVER = `
  globalThis.ballast = Buffer.alloc(${BALLAST_MB} * 2 ** 20, 1);
  const used = () => { const { user, system } = process.cpuUsage(); return (user + system) / 1e6; };
  setInterval(() => { while (used() < process.uptime() * ${BUSY_SHARE}); }, 20);
  require("http").createServer(({ url }, response) => {
    setTimeout(() => response.writeHead(url === "/fail" ? 500 : 200).end(), url === "/slow" ? 400 : 0);
  }).listen(8080);`;

/** One request a second fails, and one takes 400 ms. */
const EACH_SECOND = ["/fail", "/slow", ...Array(8).fill("/")];

/** docs/tasks/console.md#charts: the numbers of a job under a known load, from the real Nomad, Traefik and Prometheus. */
export function charts() {
  afterAll(async () => {
    await run("nomad", "job", "stop", "-purge", "-detach", ID);
    await until(async () => expect(await members("elastic")).toEqual([]));
  });

  beforeAll(async () => {
    const service = { Name: ID, PortLabel: "http", Tags: ["traefik.enable=true"] };
    await runScript(ID, "", {
      job: JOB,
      group: {
        Networks: [{ DynamicPorts: [{ Label: "http", To: 8080 }] }],
        Services: [service],
        RestartPolicy: { Attempts: 2, Delay: 1e9 },
      },
      task: {
        Config: {
          image: `${process.env.REGISTRY}/test/hello:1`,
          args: ["node", "-e", SERVER],
          ports: ["http"],
        },
        Resources: { CPU: 500, MemoryMB: 256 },
      },
    });
    await untilAll(ID, "running");
    await until(async () => expect((await request(ID)).text).toMatch(/^200/));
  });

  test("the charts have a known load's numbers", async ({ annotate }) => {
    const [{ NodeID }] = await untilAll(ID, "running");
    // By the clock, since a timer falls behind on a busy host.
    const answers = [];
    const began = Date.now();
    let isLoaded = true;
    const load = (async () => {
      while (isLoaded) {
        await pause(Math.max(0, began + answers.length * 100 - Date.now()));
        answers.push(request(ID, EACH_SECOND[answers.length % 10]));
      }
    })();
    // A rate's window is two minutes, a scrape comes every 30 s, and the last step ends up to 30 s ago.
    await pause(185_000);
    const { series } = await metrics().finally(() => (isLoaded = false));
    await load;
    const sent = await Promise.all(answers);
    const statuses = sent.map(({ text }) => text.slice(0, 3));
    expect(new Set(statuses)).toEqual(new Set(["200", "500"]));

    const latest = Object.fromEntries(
      Object.entries(series).map(([name, values]) => [name, values.at(-1)]),
    );
    const { Attributes } = await api("nomad", `node/${NodeID}`);
    const busyMhz = (BUSY_SHARE * Attributes["cpu.totalcompute"]) / Attributes["cpu.numcores"];
    const cpuMhz = series.cpuMhz.slice(-4).reduce((sum, each) => sum + each) / 4;
    await annotate(JSON.stringify({ ...latest, cpuMhz, busyMhz }));
    expect(latest).toMatchObject({ cpuReservedMhz: 500, memoryReservedMb: 256 });
    expectBetween(cpuMhz / busyMhz, 0.75, 1.25);
    // Node.js needs some memory of its own.
    expectBetween(latest.memoryMb, BALLAST_MB, BALLAST_MB + 50);
    expectBetween(latest.requestsPerSecond, 9.5, 10.5);
    expectBetween(latest.errorPercent, 9, 11);
    // The middle of the slowest tenth, in the bucket from 300 to 600 ms.
    expectBetween(latest.latencyP95Ms, 430, 490);

    // All requests until its end lie in the last step of a day. Prometheus can be off by one scrape, which has a fifth of them.
    const { series: day, times } = await metrics("day");
    const inStep = sent.filter(({ at }) => at <= new Date(times.at(-1)));
    expectBetween((day.requestsPerSecond.at(-1) * 600) / inStep.length, 0.8, 1.2);
    expectBetween(day.errorPercent.at(-1), 9, 11);
    expect(day.memoryReservedMb.at(-1)).toBe(256);
  });

  test("they mark its deployment, a restart and Drover's drain", async () => {
    const [{ NodeName }] = await untilAll(ID, "running");
    await on(NodeName, "docker kill $(docker ps -q -f label=com.hashicorp.nomad.task_name=main)");
    const kinds = async (range?: string) =>
      (await metrics(range)).marks.map(({ kind, count }) => count ?? kind);
    await until(async () => expect(await kinds()).toEqual(["deployment", 1]));
    await fetch(`http://${HUB}/spot-warning/${NodeName}`);
    await until(async () => expect(await kinds()).toContain("drain"));
    for (const range of ["hour", "day", "week"])
      await until(
        async () => expect((await kinds(range)).sort()).toEqual([1, "deployment", "drain"]),
        60,
      );
    const { marks } = await metrics();
    expect(marks.find(({ kind }) => kind === "drain").text).toContain(
      `${NodeName} (spot-interruption)`,
    );
  });
}

async function metrics(range = "hour") {
  const [address] = await providers("prometheus");
  const args = ["services", ID, "--range", range, "--json", "--config", CONFIG_FILE];
  const { stdout, stderr } = await runCli(args, { PROMETHEUS_ADDR: `http://${address}` });
  const found = stdout && JSON.parse(stdout).metrics;
  expect(found, stderr).toMatchObject({ notes: [] });
  return found;
}

function expectBetween(value: number, least: number, most: number) {
  expect.soft(value).toBeGreaterThanOrEqual(least);
  expect.soft(value).toBeLessThanOrEqual(most);
}
