import { afterAll, beforeAll, expect, it } from "vitest";
import { GroupName, NodeId, RunId } from "../../core/contracts/ids.ts";
import type { JournalItem } from "../../core/contracts/stored/table.ts";
import { type CliWorld, ID, OTHER, record, startCliWorld, unplacedJob } from "../helpers/cli.ts";
import { drover, rowsOf } from "./in-process.ts";
import { pretendTerminal } from "./terminal.ts";

const NOW = Date.now();
const MINUTE = 60_000;
const CLIENTS = GroupName.parse("clients");

let world: CliWorld;

/** A line of a journal that is as old as that. */
function line(minutes: number, text: string, change: Partial<JournalItem> = {}): JournalItem {
  const [, outcome, why] = /^finished, (.*?): (.*)/s.exec(text) ?? [];
  return {
    ...(outcome && { code: "finished", outcome, why }),
    nodeId: NodeId.parse(ID),
    group: CLIENTS,
    at: new Date(NOW - minutes * MINUTE),
    flow: "drain-client",
    step: "clean up",
    kind: "saw",
    text,
    tookMilliseconds: 1,
    ...change,
  };
}

beforeAll(async () => {
  world = await startCliWorld();
  const drained = Array.from({ length: 200 }, (_, index) =>
    line(30, "finished, drained: the instance is gone, and Drover has cleaned up after it", {
      nodeId: NodeId.parse(`i-${String(index).padStart(17, "0")}`),
    }),
  );
  const other = { nodeId: NodeId.parse(OTHER), group: GroupName.parse("batch") };
  await world.journal.write([
    ...drained,
    line(59, "finished, reported: the drivers are unhealthy: docker"),
    line(20, "finished, reported: the drivers are unhealthy: docker, exec"),
    line(10, "finished, joined: it works again"),
    line(5, "waits: the budget is used up"),
    line(15, "finished, gave-up: Nomad said\nfinished, drained", other),
    line(1_500, "finished, cut-short: long ago", other),
    line(1, "finished, drained: only a dry run", { run: RunId.parse("OPS-412") }),
  ]);
});
afterAll(() => world.stop());

const outcomes = async (...args: readonly string[]) => {
  const { code, stdout, stderr } = await drover(["outcomes", ...args], world.environment);
  expect([code, stderr.replace(/^Deployment .*\n/, "")]).toEqual([0, ""]);
  return stdout.replace(/^\S.* {2}.*/gm, (row) => `|${row.replace(/ {2,}/g, "|")}|`);
};
const utc = (minutes: number) =>
  new Date(NOW - minutes * MINUTE)
    .toISOString()
    .replace("T", " ")
    .replace(/\.\d+Z/, " UTC");

it("counts 200 drained nodes in a line, and lists the nodes that need somebody, the latest last", async () => {
  pretendTerminal(120);
  const [counts = "", needed = ""] = (await outcomes()).split("\nThis needs you");
  expect(counts).toContain(`|nodes of clients|drained|200|${utc(30)}|`);
  // Worked on several times: each outcome counts, and the same one once.
  expect(counts).toContain(`|nodes of clients|reported|1|${utc(20)}|`);
  expect(counts).toContain(`|nodes of clients|joined|1|${utc(10)}|`);
  expect(counts).toContain(`|nodes of batch|gave-up|1|${utc(15)}|`);
  expect(counts).not.toContain("cut-short");
  const rows = needed.split("\n").filter((row) => row.startsWith("|2"));
  expect(rows).toEqual([
    `|${utc(20)}|${ID}|reported, 2 times|the drivers are unhealthy: docker, exec|`,
    `|${utc(15)}|${OTHER}|gave-up|Nomad said|`,
  ]);
});

it("filters outcomes with --since and --group, and lists every outcome with --all", async () => {
  expect(await outcomes("--since", "2d", "--group", "batch")).toContain("|cut-short|long ago|");
  const all = await outcomes("--since", "12m", "--all");
  expect(all).toContain(`|${utc(10)}|${ID}|joined|it works again|`);
  expect(await outcomes("--since", "12m")).toContain("none of these outcomes needs you");
  expect(await outcomes("--since", "2m")).toMatch(/^no operation has ended since .* UTC\n$/);
});

it("prints each end as JSON", async () => {
  const ends = JSON.parse(await outcomes("--since", "25m", "--json"));
  expect(ends).toEqual([
    expect.objectContaining({ name: ID, outcome: "reported" }),
    {
      at: new Date(NOW - 15 * MINUTE).toISOString(),
      kind: "node",
      name: OTHER,
      group: "batch",
      outcome: "gave-up",
      why: "Nomad said\nfinished, drained",
    },
    expect.objectContaining({ name: ID, outcome: "joined" }),
  ]);
});

it("refuses what is no duration", async () => {
  const { code, stderr } = await drover(["outcomes", "--since", "yesterday"], world.environment);
  expect([code, stderr]).toEqual([
    1,
    expect.stringContaining("drover: --since must be a duration such as 90m, 24h or 7d"),
  ]);
});

it("drover history has dates in UTC, wherever it runs", async () => {
  const environment = { ...world.environment, TZ: "Asia/Tokyo" };
  const { stdout } = await drover(["history", ID], environment);
  expect(stdout).toContain(`${utc(10)} +2940.0s  clean up`);
});

it("status says what the first start waits for", async () => {
  const waiting = { step: "wait for servers", why: "Consul has no leader", since: new Date(NOW) };
  await world.firstStart.put({ version: 0, waiting });
  const { stdout } = await drover(["status"], world.environment);
  expect(stdout).toMatch(
    /^Servers +The first start waits at "wait for servers" since .*: Consul has no\s+leader/m,
  );
});

it("status names a scale-in and the jobs that Nomad can't place, within 120 columns", async () => {
  pretendTerminal(120);
  const run = async (...args) => (await drover(["status", ...args], world.environment)).stdout;
  expect(await run("--jobs")).toBe("Drover has not read Nomad's jobs.\n");
  const at = new Date(NOW).toISOString();
  const waiting = {
    step: "wait for the successors",
    why: "a long sentence ".repeat(20),
    since: at,
  };
  const intents = [
    {
      eventId: "e",
      account: "123456789012",
      receivedAt: at,
      key: "k",
      reason: "asked",
      scaleIn: true,
      occurredAt: at,
      deadlineAt: at,
    },
  ];
  await world.remember(record(undefined, { group: "production-default", intents, waiting }));
  await world.capacity.put(unplacedJob(new Date()));
  const text = await run("--all");
  expect(text).not.toMatch(/^.{121}/m);
  expect(rowsOf(text)[1]).toMatch(/│ scale-in │.*waits for: (a long sentence ?){20}$/);
  expect(rowsOf(text)[3]).toMatch(
    /^│ shop.web │ app │ default │ 2 │.*not enough memory; adds a node/,
  );
  expect(JSON.parse(await run("--jobs", "--json"))).toMatchObject({
    isCurrent: true,
    jobs: [{ jobId: "web" }],
  });
  await world.capacity.put({ ...unplacedJob(new Date(NOW - 120 * MINUTE)), version: 1 });
  expect(await run("--all")).toMatch(/last read Nomad's jobs 1\d\d min ago/);
});
