// The pages of services and jobs, and what all pages share, in a browser. test/cli/job-page.slow.test.ts has their contents.
import axe from "axe-core";
import type { Browser, Locator, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, expect, it } from "vitest";
import { RUNBOOK_SOURCE } from "../../../core/contracts/names.ts";
import { SAMPLE_CONFIG } from "../../../local/stack/config.ts";
import { LOCAL_BUS, type LocalStack, startLocalStack } from "../../../local/stack/stack.ts";
import { runCli } from "../../helpers/cli.ts";
import { spawnConsole } from "../../helpers/console.ts";
import { HANG_LIMITS, until } from "../../helpers/wait.ts";
import { launchChromium } from "../machinery/browser.ts";
import { inspect, SCREENS } from "../machinery/screens.ts";

const [FIRST = "", SECOND = ""] = SAMPLE_CONFIG.groups[0]?.instances ?? [];
const TRACE = [
  "Exception in thread main java.lang.IllegalStateException: can't start",
  "Caused by: java.net.ConnectException: orders-db:5432 refused",
  ...Array.from({ length: 25 }, (_, n) => `\tat com.shop.Orders.step${n}(Orders.java:${n + 10})`),
];

let stack: LocalStack;
let served: Awaited<ReturnType<typeof spawnConsole>>;
let browser: Browser;
let page: Page;
const errors: string[] = [];

beforeAll(async () => {
  stack = await startLocalStack({ config: SAMPLE_CONFIG, sweepSeconds: 3_600 });
  const { nomad } = stack.cluster;
  const small = { cpu: 10, memoryMb: 10, disk: { sizeMb: 10 }, updateMinHealthySeconds: 0 };
  const nodePool = nomad.node(stack.cluster.nodeId(FIRST))?.nodePool;
  const run = (job) => nomad.registerJob({ ...small, nodePool, ...job });
  for (let n = 10; n < 70; n++) run({ id: `filler-${n}` });
  const stdout = ["x".repeat(9_000), "\u001b(Bdone 10%\rdone 50%", "می\u200cخواهم"];
  run({ id: "web", count: 2, check: true, logs: { stdout } });
  const reschedule = { delaySeconds: 3_600 };
  run({ id: "orders", namespace: "shop", count: 5, reschedule, logs: { stderr: TRACE } });
  const report = { type: "batch", runsSeconds: 0.1, fails: true, parameterized: true };
  const once = { restarts: { attempts: 0 }, reschedule: { attempts: 0 } };
  const logs = { stderr: ["ERROR: no invoices"] };
  nomad.dispatchJob(run({ ...report, ...once, id: "nightly", namespace: "billing", logs }));
  await until(() => nomad.deploymentOf(nomad.job("orders", "shop")) === "successful");
  nomad.failAllocation(nomad.serving("orders", "shop")[0]);

  [served, browser] = await Promise.all([spawnConsole(stack.environment), launchChromium()]);
  page = await browser.newPage({ viewport: SCREENS.wide });
  page.setDefaultTimeout(HANG_LIMITS.expect.poll.timeout);
  page.on("pageerror", (error) => errors.push(String(error.stack)));
  await page.addInitScript(axe.source);
  await page.goto(await served.address());
  await page.locator(".verdict").waitFor();
});
afterAll(async () => {
  await browser?.close();
  await served?.stop();
  await stack?.stop();
});
afterEach(() => expect(errors.splice(0)).toEqual([]));

const sees = (where: Locator, text: string | RegExp) =>
  expect.poll(async () => (await where.allInnerTexts()).join("\n")).toMatch(text);
const card = (name: string) => page.getByRole("region", { name, exact: true });
const search = () => page.getByRole("searchbox");

async function go(address: string): Promise<void> {
  await page.evaluate(`location.hash = "#/${address}"`);
}

it("shows why a job fails, with the repair, at its natural address", async () => {
  await go("services/shop/orders");
  await sees(card("Task groups"), /4 \/ 5.*Correct the cause.*nomad job eval -force-reschedule/s);
  await sees(card("Failed allocations"), /stderr\s+Exception in thread.*step24/s);
  await sees(card("Allocations").locator("tbody tr").first(), "failed");
  await inspect("job-failing", page);
});

it("shows a match of the filter within its stack trace, in the chosen allocation's log", async () => {
  const logs = card("Last log lines");
  await sees(logs, /the last 12 of 27 lines.*step24/s);
  const link = card("Allocations").locator("tbody tr").last().getByRole("link").first();
  const id = await link.innerText();
  await link.click();
  await expect.poll(() => logs.locator("figcaption").allInnerTexts()).toEqual([matching(id)]);
  await sees(page.locator("select:focus option:checked"), id);
  await search().fill("illegalstate");
  await sees(logs.locator("pre"), /^Exception in thread.*start$/);
  await logs.getByRole("button", { name: "Show in context" }).click();
  await sees(logs.locator("pre"), /start\nCaused by.*step24/s);
  await sees(logs.locator("mark"), /^Exception in thread.*start$/);
  await inspect("job-log", page, false);
  await page.getByLabel("Logs of").selectOption({ index: 0 });
  await expect.poll(() => logs.locator("figure").count()).toBe(5);
});

const matching = (text: string) => expect.stringContaining(text);

it("folds a long line, and keeps what a terminal would show", async () => {
  await go("services/web");
  const log = card("Last log lines").locator("figure").first();
  await sees(log.locator("pre"), /^x{300} … \(8700 more.*\ndone 10% done 50%\nمی\u200cخواهم$/);
  await log.getByRole("button", { name: "Show all" }).click();
  await sees(log, /x{9000}/);
  await log.getByRole("button", { name: "Show less" }).click();
});

it("keeps an opened log while newer lines push it out of the tail", async () => {
  const replicas = stack.cluster.nomad.serving("web");
  const write = (lines: string[]) => replicas.map((each) => Object.assign(each, { stdout: lines }));
  const logs = card("Last log lines");
  write(["Traceback: no database", "  File app.py", "retrying"]);
  await search().fill("traceback");
  await expect.poll(() => logs.locator("figure").count()).toBe(2);
  await logs.getByRole("button", { name: "Show in context" }).first().click();
  write(["request served"]);
  await expect.poll(() => logs.locator("figure").count()).toBe(1);
  await sees(logs, /paused while open.*Traceback: no database\s+File app.py/s);
  await inspect("job-log-paused", page);
  await logs.getByRole("button", { name: "Show less" }).click();
  await sees(logs, "No recent line matches");
});

it("finds a service by its state, also after a reload", async () => {
  await go("services");
  await search().fill("degraded");
  await sees(card("Task groups").locator("td a"), /^shop\/orders$/);
  await page.reload();
  await sees(card("Task groups"), "degraded: 4 of 5");
  await sees(card("Task groups").locator("td a"), /^shop\/orders$/);
  expect([page.url().split("#")[1], await search().inputValue()]).toEqual([
    "/services?search=degraded",
    "degraded",
  ]);
  await inspect("services-search", page);
});

it("says why a job does not run", async () => {
  stack.cluster.nomad.registerJob({ id: "huge", type: "batch", memoryMb: 9e6, nodePool: "all" });
  await go("services/huge");
  await sees(card("Status"), "memory exhausted");
  await inspect("job-unplaced", page);
});

it("finds a batch job and its run with the page's own search", async () => {
  await page.keyboard.type("gj");
  await sees(card("Task groups"), "nomad job eval -force-reschedule");
  await page.keyboard.type("/default/web");
  await sees(card("Task groups").locator("td a"), /^web$/);
  await search().fill("dispatch-");
  await sees(card("Batch jobs"), /billing\/nightly\/dispatch-\S+\s+failed/);
  await search().fill("nightly");
  await inspect("batch-jobs", page);
  await page.getByRole("link", { name: "billing/nightly", exact: true }).click();
  await sees(card("Latest runs"), "failed");
  await sees(card("Last log lines"), "ERROR: no invoices");
  await inspect("batch-job", page);
  await card("Latest runs").getByRole("link").click();
  await page.getByRole("link", { name: "All runs" }).waitFor();
  await sees(card("Failed allocations"), "ERROR: no invoices");
});

it("returns to the reader's search, rows and position on Back", async () => {
  await go("services");
  await search().fill("filler");
  await page.getByRole("button", { name: "Show more" }).click();
  const link = page.getByRole("link", { name: "filler-65" });
  await link.scrollIntoViewIfNeeded();
  await page.evaluate("new Promise(requestAnimationFrame)");
  const top = await page.evaluate<number>("scrollY");
  expect(top).toBeGreaterThan(1_000);
  await link.click();
  await card("Allocations").waitFor();
  expect(await page.evaluate("scrollY")).toBe(0);
  await page.goBack();
  await expect.poll(() => card("Task groups").locator("td a").count()).toBe(60);
  expect([await search().inputValue(), await page.evaluate("scrollY")]).toEqual(["filler", top]);
});

it("finds nodes by their site and their full Nomad ID, also after Back", async () => {
  await go("nodes");
  const [nodes, count] = [page.getByLabel("Search nodes"), page.locator(".heading p")];
  await nodes.fill("berlin");
  await sees(count, /^2 of/);
  await nodes.fill(stack.cluster.nodeId(FIRST));
  await sees(count, /^1 of/);
  await page.getByRole("link", { name: FIRST }).click();
  await sees(page.locator("h1"), FIRST);
  await page.goBack();
  await sees(count, /^1 of/);
  expect(await nodes.inputValue()).toBe(stack.cluster.nodeId(FIRST));
});

it("offers a form's command only once it is complete, and closes the form on Back", async () => {
  for (const id of [FIRST, SECOND]) {
    await go(`nodes/${id}`);
    await sees(page.locator("h1"), id);
  }
  await page.getByRole("button", { name: "Replace", exact: true }).click();
  const [form, copy] = [page.getByRole("dialog"), page.getByRole("button", { name: "Copy" })];
  await sees(form, /Required\..*replace-nodes.*Fill in: why/s);
  expect(await copy.count()).toBe(0);
  await inspect("form-incomplete", page);
  await page.getByLabel("why", { exact: true }).fill("bad disk");
  await copy.waitFor();
  await page.goBack();
  await sees(page.locator("h1"), FIRST);
  expect(await form.count()).toBe(0);
});

it("offers no outdated command while the console's server is away", async () => {
  await page.getByRole("button", { name: "Cordon", exact: true }).click();
  const [form, copy] = [page.getByRole("dialog"), page.getByRole("button", { name: "Copy" })];
  await page.getByLabel("why", { exact: true }).fill("first");
  await sees(form.locator(".command"), "--reason first");
  await page.route("**/command?*", (route) => route.abort());
  await page.getByLabel("why", { exact: true }).fill("second");
  await sees(form.getByRole("alert"), /^No answer from "drover console"\.$/);
  expect([await copy.count(), await form.locator(".command").innerText()]).toEqual([0, ""]);
  await inspect("form-offline", page);
  await page.unrouteAll();
  await page.keyboard.press("Escape");
});

it("shows an operator's reason as it was written, in a column that is wide enough", async () => {
  const now = new Date().toISOString();
  const reason = `disk check in window ${now.slice(0, 10)} 15:00, since ${now}, see OPS-412`;
  const args = ["run", "cordon-nodes", FIRST, "--for", "10m", "--reason", reason];
  expect(await runCli(args, stack.environment)).toMatchObject({ code: 0 });
  await go("runs");
  const cell = card("Latest runs").locator("[data-label=Reason]");
  await sees(cell, reason);
  await inspect("runs-reason", page);
  await page.setViewportSize({ width: 1_280, height: 800 });
  expect((await cell.boundingBox())?.width).toBeGreaterThan(200);
  const overflow = await card("Latest runs").evaluate((it) => it.scrollWidth - it.clientWidth);
  expect(overflow).toBe(0);
  await page.setViewportSize(SCREENS.wide);
  await card("Latest runs").getByRole("link").click();
  await sees(card("Request"), reason);
  await go(`nodes/${FIRST}`);
  await sees(card("Timeline"), reason);
});

it("fits runs of every kind into their card at 1280 px", async () => {
  const by = "arn:aws:sts::123456789012:assumed-role/operators/someone@shop.test";
  const request = (DetailType: string, detail: object) => ({
    ...{ EventBusName: LOCAL_BUS, Source: RUNBOOK_SOURCE, DetailType },
    Detail: JSON.stringify({ ...detail, why: "a check", by }),
  });
  stack.cluster.aws.eventBridge.putEvents([
    request("Redrive Dead Letters", { function: "run-runbook" }),
    request("Cordon Nodes", { nodes: [SECOND] }),
  ]);
  await go("runs");
  await page.setViewportSize({ width: 1_280, height: 800 });
  await sees(card("Latest runs"), /^(?=.*0 of 1 cordoned).*Redrive Dead\sLetters/s);
  const overflow = await card("Latest runs").evaluate((it) => it.scrollWidth - it.clientWidth);
  await inspect("runs-kinds", page);
  expect(overflow).toBe(0);
});

it("keeps a service red while Nomad fails, and marks it as stale", async () => {
  const { nomad } = stack.cluster;
  await go("services/web");
  for (const each of nomad.serving("web")) nomad.setFailing(each);
  await sees(card("Task groups").locator(".badge.bad"), "0 / 2");
  nomad.faults.set("no-leader");
  await sees(card("Task groups"), /stale\s.*As of/s);
  await sees(card("Task groups").locator(".badge.bad"), "0 / 2");
  await inspect("job-stale", page);
});
