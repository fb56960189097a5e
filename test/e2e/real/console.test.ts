import axe from "axe-core";
import type { Browser, Locator, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished } from "vitest";
import { LocalConfig, SAMPLE_CONFIG } from "../../../local/stack/config.ts";
import { registerSampleJobs } from "../../../local/stack/sample-jobs.ts";
import { type LocalStack, startLocalStack } from "../../../local/stack/stack.ts";
import { runCli } from "../../helpers/cli.ts";
import { instanceIds, spawnConsole, ZONES } from "../../helpers/console.ts";
import { HANG_LIMITS } from "../../helpers/wait.ts";
import { launchChromium } from "../machinery/browser.ts";
import { inspect as inspectPage, SCREENS } from "../machinery/screens.ts";

const [WEB, BATCH] = [instanceIds("web", 42), instanceIds("batch", 21)];
const [DRAINED = "", LEAVING = "", STRANGE = ""] = WEB;

const group = (name: string, instances: string[]) => ({
  name: `${name}-clients`,
  instances,
  zones: ZONES,
  spot: name === "batch",
  join: { nodePool: name, pollSeconds: 1 },
  drain: { pollSeconds: 1 },
  budget: { pool: "15%" },
  machines: { bootSeconds: 1 },
});
const ROTATIONS = [
  {
    name: "deploy-token",
    kind: "nomad-token",
    secret: "deploy",
    testPath: "/v1/nodes",
    startedBy: "schedule",
  },
  { name: "vault-barrier", kind: "vault-barrier-key" },
];

let stack: LocalStack;
let served: Awaited<ReturnType<typeof spawnConsole>>;
let browser: Browser;
let page: Page;
let firstAddress: string;
const errors: string[] = [];

beforeAll(async () => {
  const config = LocalConfig.parse({
    groups: [group("web", WEB), group("batch", BATCH)],
    rotate: { of: ROTATIONS },
  });
  stack = await startLocalStack({
    config,
    sweepSeconds: 5,
    nomadServers: 3,
    joinsInstances: true,
    timings: { ec2: { pendingSeconds: 1, shuttingDownSeconds: 1 } },
  });
  [served, browser] = await Promise.all([
    spawnConsole(stack.environment, "--act"),
    launchChromium(),
  ]);
  firstAddress = await served.address();
  page = await visit(firstAddress);
});
afterAll(async () => {
  await browser?.close();
  await served?.stop();
  await stack?.stop();
});
afterEach(() => expect(errors.splice(0)).toEqual([]));

/** Opens an address in a browser that has not seen the console before. */
async function visit(address: string): Promise<Page> {
  const opened = await browser.newPage({ viewport: SCREENS.wide });
  opened.setDefaultTimeout(HANG_LIMITS.expect.poll.timeout);
  opened.on("pageerror", (error) => errors.push(String(error.stack)));
  opened.on("console", (line) => /Content Security/.test(line.text()) && errors.push(line.text()));
  await opened.addInitScript(axe.source);
  await opened.goto(address);
  return opened;
}

const sees = (where: Locator, text: string | RegExp) =>
  expect.poll(async () => (await where.allInnerTexts()).join("\n")).toMatch(text);
const card = (name: string) => page.getByRole("region", { name, exact: true });
const button = (name: string) => page.getByRole("button", { name, exact: true });
const square = (id: string, state = "") => page.locator(`.square[aria-label^="${id}: ${state}"]`);
const nomadNode = (id: string) => stack.cluster.nomad.node(stack.cluster.nodeId(id));

/** A drain waits for a batch job, so it lasts until the test stops the job. */
function occupy(node: string, id: string, count: number): void {
  stack.cluster.nomad.registerJob({
    id,
    count,
    type: "batch",
    nodePool: "all",
    onlyNodeId: stack.cluster.nodeId(node),
  });
}

const inspect = (name: string, shown = page, isWhole = true) => inspectPage(name, shown, isWhole);

it("says that all is well, with a square for each node", async () => {
  await sees(page.locator(".verdict"), /All well\.\s+63 nodes, 0 in progress/);
  await sees(card("Pool web"), /0 unavailable, 6 allowed.*eu-central-1c\s+14.*42 ready/s);
  expect(page.url()).not.toContain("token");
});

it("lists a healthy node's allocations, and dismisses a refused request", async () => {
  const healthy = WEB.at(-1) ?? "";
  occupy(healthy, "invoices", 2);
  await square(healthy).click();
  await sees(card("Allocations"), /running\s+invoices.*running\s+invoices/s);
  await sees(card("Load"), /\d+% of 2 cores\s+\d+% of [\d.]+ GB\s+\d+% of [\d.]+ GB/);
  await sees(card("EC2"), /m7g\.large\s+Launched\s+\d.* ago/);
  await inspect("allocations");
  stack.cluster.nomad.stopJob("invoices");
  await page.keyboard.type("go");
  // With a configuration, the command itself would refuse.
  const withoutFile = { ...stack.environment, DROVER_CONFIG_FILE: undefined };
  await runCli(["run", "roll-group", "typo", "--reason", "a typo"], withoutFile);
  await sees(card("Needs you"), "refused");
  await inspect("refused");
  await page.getByRole("button", { name: "Dismiss" }).click();
  await sees(page.locator(".verdict"), "All well.");
  await page.reload();
  await sees(page.locator(".verdict"), "All well.");
});

it("lists services with faults first, and shows markup in names and logs as text", async () => {
  const { nomad } = stack.cluster;
  const MARKUP = "<img src=x onerror=alert(1)>";
  const others = [...nomad.state.jobs.keys()];
  registerSampleJobs(stack.cluster);
  await page.keyboard.type("gj");
  await sees(
    card("Task groups"),
    /checkout.*crash loop.*reports.*api.*on node.*notes.*leaveData.*web/s,
  );
  await sees(
    page.locator(".heading"),
    "6 task groups: 2 in trouble, 1 with all replicas on one node, 1 could start without its data, 1 would",
  );
  const drainOf = (job: string) =>
    page
      .getByRole("row")
      .filter({ has: page.getByRole("link", { name: job }) })
      .locator("[data-label=Drain] .badge");
  // Between two crashes it has a replica that a drain would restart.
  await expect.poll(() => drainOf("checkout").getAttribute("class")).toBe("badge idle");
  expect(await drainOf("web").getAttribute("class")).toBe("badge ok");
  await inspect("services");
  await inspectCharts();
  const logs = { stdout: [`<script>alert(2)</script>${MARKUP}`], stderr: ["\u001b[31mred\u202e"] };
  nomad.registerJob({ id: `a/${MARKUP}`, group: "<b>g</b>", nodePool: "web", check: true, logs });
  await page.getByLabel("Search Task groups").fill("onerror");
  await page.getByRole("link", { name: MARKUP }).click();
  await sees(page.locator("h1"), MARKUP);
  await sees(card("Last log lines"), /<script>alert\(2\)<\/script><img src=x.*\nred$/s);
  await sees(card("Allocations"), /running\s+<b>g<\/b>.*passing\s+25 \/ 100/s);
  expect(await page.locator("main :is(img, script, b)").count()).toBe(0);
  await inspect("service");
  await page.keyboard.type("go");
  await sees(page.locator(".verdict"), "Service checkout is in a crash loop");
  for (const [key, { id }] of nomad.state.jobs) if (!others.includes(key)) nomad.stopJob(id);
  await sees(page.locator(".verdict"), /holds local data|Nomad can't place/);
  await sees(card("Needs you"), /replace-nodes \S+ --accept-data-loss notes/);
});

/** From the list of services to the charts of one, and back. */
async function inspectCharts() {
  const charts = card("Charts");
  const loaded =
    "performance.getEntriesByType('resource').some(({ name }) => name.endsWith('/lib/uplot'))";
  expect(await page.evaluate(loaded), "uPlot is loaded before it is needed").toBe(false);
  await page.getByRole("link", { name: "web", exact: true }).click();
  await sees(
    charts,
    /CPU\s+[\d.]+ of 400 MHz.*of 1,200 MB.*req\/s.*%.* ms.*task restart.*Version 2 was deployed/s,
  );
  await expect.poll(() => charts.locator("canvas").count()).toBe(5);
  await sees(card("Last log lines"), "listening");
  await sees(card("Deployments"), /2\s+successful.*web:1\s+4/s);
  await inspect("charts", page, false);
  await inspectLogFilter();
  await charts.getByRole("img", { name: "Chart of CPU" }).hover();
  await sees(charts.locator("figcaption").last(), /Latency.* ms\s+[\d: -]+ UTC/s);
  await charts.getByRole("link", { name: "week" }).click();
  await sees(charts, /Version 2 was.*Version 1 was.*Version 0 was/s);
  expect(await page.locator(":focus").getAttribute("aria-current")).toBe("true");
  await inspect("charts-week");
  await page.setViewportSize({ width: 1_280, height: 800 });
  const heights = () =>
    charts.locator("figcaption").evaluateAll((all) => all.map((each) => each.clientHeight));
  await page.mouse.move(0, 0);
  await sees(charts.locator("figcaption").last(), "highest");
  const before = await heights();
  await charts.getByRole("img", { name: "Chart of CPU" }).hover();
  await sees(charts.locator("figcaption").last(), /\d{4}-.* UTC/);
  expect(await heights()).toEqual(before);
  await page.setViewportSize(SCREENS.wide);
  await page.keyboard.type("gj");
}

async function inspectLogFilter() {
  const [logs, filter] = [card("Last log lines"), page.getByLabel("Filter the logs")];
  await filter.fill("CART");
  await sees(logs.locator("pre"), /^(GET \/cart 200 14ms\n?)+$/);
  await sees(logs, "1 of the last 3 lines match");
  await filter.fill("(");
  await sees(logs, "No recent line matches.");
  await filter.fill("");
  await sees(logs, "listening");
  await filter.blur();
}

it("starts a roll, which goes on during the next test", async () => {
  stack.cluster.releaseImage("batch-clients", { bootSeconds: 1, nodePool: "batch" });
  await card("Pool batch").getByRole("button", { name: "Roll" }).click();
  await page.keyboard.type("image of December\n");
  await button("Roll Group").click();
  await sees(card("State"), "running");
  await page.keyboard.type("go");
});

it("drains a node after showing the dry run, and follows the drain live", async () => {
  occupy(DRAINED, "report", 3);
  await square(DRAINED).click();
  await button("Drain").click();
  await page.keyboard.type("disk check, OPS-412");
  const duration = page.getByLabel("for", { exact: true });
  await duration.fill("1y");
  await button("Dry run").click();
  await sees(page.getByRole("alert"), "for: must be a duration from 10m to 7d");
  await duration.fill("1h");
  await button("Dry run").click();
  await sees(page.getByRole("dialog"), "Dry run finished");
  await duration.fill("2h");
  await expect.poll(() => button("Drain Nodes").isDisabled()).toBe(true);
  await button("Dry run").click();
  await sees(page.getByRole("dialog"), /Dry run finished.*would go ahead.*report\.g/s);
  await sees(
    page.locator(".command"),
    `drover run drain-nodes ${DRAINED} --for 2h --reason "disk check, OPS-412"`,
  );
  await inspect("dry-run");
  expect(nomadNode(DRAINED)).toMatchObject({ eligible: true, lastDrain: null });

  await button("Drain Nodes").click();
  await card("Nodes").getByRole("link", { name: DRAINED }).click();
  await sees(card("In progress"), /draining, 3 left.*until the drain's deadline/s);
  stack.cluster.nomad.stopJob("report");
  await sees(card("Timeline"), "empty: every allocation has stopped");
  await sees(card("In progress"), /empty.*1 h 5\d min.*until the cordon ends/s);
  await sees(page.locator("h1"), "ineligible");
  expect(stack.cluster.running(DRAINED)).toEqual([]);
  await inspect("node");
  await card("Drover").getByRole("link").click();
  await sees(card("State"), /done.*1 of 1 nodes/s);
  await sees(card("Request"), /disk check, OPS-412.*user\/local/s);
  await inspect("run");
});

it("shows a roll as squares that change colour, and forced work above voluntary work", async () => {
  const { cluster } = stack;
  await page.keyboard.type("gr");
  await sees(card("Latest runs"), /Drain Nodes.*Roll Group/s);
  await inspect("runs");
  await page.keyboard.type("go");
  // During its trial, the roll stays at the extra instance and its fallbacks. It drains a further node if Nomad's answers time out.
  await expect
    .poll(async () => {
      const fallbacks = BATCH.filter((id) => !nomadNode(id).eligible).length;
      const counts = [`${BATCH.length - fallbacks} outdated`, "1 ready", `${fallbacks} ineligible`];
      const shown = await card("Pool batch").innerText();
      return ["0 unavailable", ...counts].filter((text) => !RegExp(`\\b${text}`).test(shown));
    })
    .toEqual([]);
  occupy(LEAVING, "export", 2);
  occupy(BATCH.at(-1) ?? "", "render", 1);
  cluster.aws.autoScaling.terminateInstance(LEAVING, false);
  cluster.aws.ec2.interruptSpot(BATCH.at(-1) ?? "");
  await square(LEAVING, "draining").waitFor();
  await sees(
    card("In progress"),
    /1 left\s+spot-interruption[^\n]*\s+forced.*asked to drain\s+voluntary/s,
  );
  await sees(card("Pool web"), "2 unavailable, 6 allowed");
  expect(await page.locator("main").innerText()).not.toContain("The sources disagree");
  await inspect("overview");
  cluster.nomad.stopJob("render");
});

it("shows a stop as requested, and then what has become of the roll's nodes", async () => {
  await card("Runs in progress")
    .getByRole("link", { name: /^roll-group/ })
    .click();
  await button("Stop").click();
  await page.keyboard.type("the wrong image\n");
  await sees(page.getByRole("dialog"), /Dry run finished.*then drains and terminates i-/s);
  await inspect("stop-run");
  await button("Stop Run").click();
  await sees(card("State"), "requested");
  await card("Request")
    .getByRole("link", { name: /^roll-group/ })
    .click();
  await sees(card("State"), /stopping|stopped/);
  expect(await button("Stop").count()).toBe(0);
  await sees(card("Nodes"), /released.*the instance stays/s);
  await inspect("stopped-roll");
  await sees(card("State"), "stopped");
  await page.keyboard.type("go");
  await page.getByRole("button", { name: /Dismiss.*roll-group/ }).click();
});

it("refuses a rotation in a pause, names a group's pause, and shows a rotation's result", async () => {
  const mode = (...words: string[]) => runCli(["mode", ...words], stack.environment);
  const rotate = async () => {
    await page.keyboard.type("gk");
    await page.getByRole("row", { name: "vault-barrier" }).getByRole("button").click();
    await page.keyboard.type("it was in a log\n");
  };
  await mode("pause");
  await sees(page.locator(".where"), /mode: pause until [\d: -]+ UTC/);
  await inspect("paused");
  await rotate();
  await sees(page.getByRole("dialog"), "refused: the mode is pause");
  await page.keyboard.press("Escape");
  await mode("resume");

  await mode("pause", "--group", "web-clients");
  await sees(page.locator(".where"), "mode: act; pause in 1 group");
  await page.keyboard.type("go");
  await square(STRANGE).click();
  await sees(card("Mode"), "web-clients is in the mode pause until");
  await inspect("paused-group");
  await mode("resume", "--group", "web-clients");

  await rotate();
  await sees(page.getByRole("dialog"), "Dry run finished");
  await page.getByRole("dialog").getByRole("button", { name: "Rotate", exact: true }).click();
  await sees(card("State"), "rotated");
  await inspect("rotated");
  await page.keyboard.type("go");
});

it("names a Vault that does not answer, and shows its servers as stale", async () => {
  stack.cluster.vault.faults.set("away");
  await sees(card("What the console can't see"), "Vault's servers");
  await page.keyboard.type("gs");
  await sees(card("Vault"), "stale");
  expect(await card("Vault").locator(".badge.ok").count()).toBe(0);
  await inspect("vault-fails");
  stack.cluster.vault.faults.clear();
  await page.keyboard.type("go");
});

it("can be used with the keyboard alone", async () => {
  const focused = page.locator(":focus");
  await page.keyboard.type("gt");
  await page.locator(".square:focus").press("ArrowRight");
  expect(await focused.getAttribute("href")).toBe(
    await page.locator("a.square").nth(1).getAttribute("href"),
  );
  await page.keyboard.type("/");
  await page.locator("input:focus").waitFor();
  await inspect("nodes");
  await page.keyboard.type(stack.cluster.nodeId(DRAINED).slice(0, 8));
  await sees(page.locator(".heading p"), /^1 of/);
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await sees(page.locator("h1"), DRAINED);
  const background = () => page.evaluate("getComputedStyle(document.body).backgroundColor");
  const light = await background();
  await page.keyboard.type("t");
  await page.reload();
  await sees(page.locator("h1"), "ineligible");
  expect(await background()).not.toBe(light);
  await page.evaluate(
    "localStorage.removeItem('theme'); document.documentElement.style.colorScheme = ''",
  );
  await page.keyboard.type("?");
  await sees(page.getByRole("dialog"), "Keyboard shortcuts");
  await inspect("keys");
  await page.keyboard.press("Escape");
  await page.locator("dialog").waitFor({ state: "detached" });
});

it("lists what needs a person, and redrives dead letters", async () => {
  const { deadLetters } = stack.queues["drain-client"];
  deadLetters.send(JSON.stringify({ nodeId: LEAVING, tickId: "lost" }));
  const { servers } = stack.cluster.nomad;
  servers.setHealthy(servers.all.at(-1)?.name ?? "", false);
  stack.cluster.reinstallAgent(STRANGE);
  await page.keyboard.type("gk");
  await button("Rotate").first().waitFor();
  await inspect("rotations");
  await page.getByRole("link", { name: "deploy-token" }).click();
  await card("Timeline").waitFor();
  await inspect("rotation");
  await page.keyboard.type("gs");
  await sees(card("Nomad"), /2 of 3 voters healthy, none may fail.*leader/s);
  expect(await card("Nomad").innerText()).not.toContain("last sweep");
  await sees(card("Consul"), "leader");
  await sees(card("Vault"), /leader\s+\d+\.\d+/);
  await inspect("servers");
  await page.keyboard.type("go");
  await square(STRANGE).click();
  await sees(page.locator("main"), "Contradiction: Nomad has 2 nodes for it");
  await sees(card("Nomad"), "disagrees");
  await inspect("contradiction");
  await page.keyboard.type("go");
  await sees(card("Needs you"), /drain-client has 1 dead letter.*Nomad has unhealthy servers/s);
  await inspect("needs-you");
  await page.keyboard.type("j\n");
  await sees(card("Messages"), LEAVING);
  await inspect("dead-letters");
  await button("Redrive").click();
  await page.keyboard.type("<img src=x> is text\n");
  await sees(page.getByRole("dialog"), "Dry run finished");
  stack.cluster.aws.faults.deny("events:PutEvents");
  await button("Redrive Dead Letters").click();
  await sees(page.getByRole("alert"), "runbooks.principals");
  expect(deadLetters.bodies()).toHaveLength(1);
  stack.cluster.aws.faults.heal();
  await button("Redrive Dead Letters").click();
  await sees(card("State"), "done");
  await sees(card("Request"), "<img src=x> is text");
  expect(deadLetters.bodies()).toEqual([]);
});

it("stays useful on a laptop without --act and without a route to Nomad", async () => {
  const laptop = await spawnConsole({
    ...stack.environment,
    NOMAD_ADDR: "http://127.0.0.1:1",
    CONSUL_HTTP_ADDR: undefined,
  });
  onTestFinished(async () => void (await laptop.stop()));
  const other = await visit(await laptop.address());
  await sees(
    other.locator("main"),
    /NOMAD_ADDR.*CONSUL_HTTP_ADDR is not set.*asked to drain.*\d+ in service/s,
  );
  await inspect("laptop", other);
  await other.getByRole("button", { name: "Roll", exact: true }).first().click();
  await sees(other.getByRole("dialog"), /drover run roll-group web-clients.*read-only/s);
  expect(await other.getByRole("button", { name: "Dry run" }).isDisabled()).toBe(true);
  await other.close();
});

it("refuses a used sign-in address in a second browser, and accepts the next address", async () => {
  const other = await visit(firstAddress);
  await sees(other.getByRole("alert"), "This browser is not signed in");
  await other.goto(await served.address());
  await other.locator("a.square").first().waitFor();
  await other.close();
});

it("shows the age of stale data, and a connection that hangs or is lost", async () => {
  await page.keyboard.type("go");
  stack.cluster.aws.faults.deny("autoscaling:DescribeAutoScalingGroups");
  await sees(card("What the console can't see"), /Auto Scaling \(as of \d+ s ago\).*do not allow/s);
  stack.cluster.aws.faults.heal();
  served.child.kill("SIGSTOP");
  await sees(page.getByRole("alert"), "The connection is lost");
  served.child.kill("SIGCONT");
  await sees(page.locator(".tools"), "live");
  expect(await served.stop()).toBe(0);
  await sees(
    page.locator("main"),
    /connection is lost.*from \d+ s ago.*The current state is not known/s,
  );
  await inspect("offline");
});

it("shows a site, and keeps all columns in sight beside long names", async () => {
  await served.stop();
  // A process has one local stack at a time.
  await stack.stop();
  stack = await startLocalStack({ config: SAMPLE_CONFIG, sweepSeconds: 5 });
  served = await spawnConsole(stack.environment);
  page = await visit(await served.address());
  await sees(card("Site berlin"), /2 of 2 machines in service.*2 ready/s);
  await expect.poll(() => page.locator("a.square").count()).toBe(5);
  await inspect("site");

  registerSampleJobs(stack.cluster);
  const longest = "w".repeat(255);
  for (const job of [
    {
      id: "payments-settlement-reconciliation-worker-production",
      group: "settlement-reconciliation",
    },
    { id: longest, group: longest },
  ])
    stack.cluster.nomad.registerJob(job);
  const overflowing = () =>
    page.evaluate(
      "[...document.querySelectorAll('.card')].filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.ariaLabel)",
    );
  await page.keyboard.type("gj");
  const kiosk = page.getByRole("row").filter({ has: page.getByRole("link", { name: "kiosk" }) });
  await sees(kiosk.locator('[data-label="Survives site"]'), /^no$/);
  await sees(card("Task groups"), "payments-settlement");
  expect(await overflowing()).toEqual([]);
  await inspect("long-names");
  await page.getByRole("link", { name: longest }).click();
  await sees(card("Deployments"), `${longest}:1`);
  await sees(card("Allocations"), "running");
  expect(await overflowing()).toEqual([]);
  await inspect("long-name");
});
