import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { connectTable } from "../../cli/deployment.ts";
import { LocalConfig } from "../../local/stack/config.ts";
import { startLocalStack } from "../../local/stack/stack.ts";
import { readUnfinished } from "../../views/sources/table.ts";
import { launchChromium } from "../e2e/machinery/browser.ts";
import { REPOSITORY } from "../e2e/machinery/processes.ts";
import { instanceIds, spawnConsole, ZONES } from "../helpers/console.ts";

const NODES = 1_000;
const IN_WORK = 100;
const VISITS = 5;
const WATCH_SECONDS = 10;

/**
 * Opens the console of a large cluster in Chromium, each time with an empty cache. The first visit begins three
 * seconds after the console has started.
 */
export async function consoleLoad(): Promise<Record<string, unknown>[]> {
  const instances = instanceIds("clients", NODES);
  const config = LocalConfig.parse({ groups: [{ name: "clients", instances, zones: ZONES }] });
  const stack = await startLocalStack({ config });
  // Drains wait for batch jobs, and this one does not end.
  stack.cluster.nomad.registerJob({ id: "render", type: "batch", count: NODES });
  for (const id of instances.slice(0, IN_WORK))
    stack.cluster.aws.autoScaling.terminateInstance(id, true);
  const table = connectTable(undefined);
  for (
    let seconds = 0;
    (await readUnfinished(table)).filter(({ progress }) => progress.remaining).length < IN_WORK;
    seconds++
  ) {
    if (seconds > 120) throw new Error("the drains have not begun");
    await sleep(1_000);
  }
  const browser = await launchChromium();
  const served = await spawnConsole(stack.environment);
  try {
    const lines = [];
    for (let visit = 1; visit <= VISITS; visit++) {
      lines.push({
        nodes: NODES,
        inWork: IN_WORK,
        visit,
        ...(await measure(browser, served.address)),
      });
    }
    return lines;
  } finally {
    await Promise.all([browser.close(), served.stop()]);
    await stack.stop();
  }
}

/** Runs in the page: notes when the frame with all nodes and all work is drawn, and the longest task after it. */
const OBSERVE = `
  window.longest = 0;
  window.complete = new Promise(function look(resolve) {
    const isComplete = document.querySelectorAll("a.square").length === ${NODES}
      && document.querySelector(".verdict").textContent.includes(" ${IN_WORK} in progress");
    requestAnimationFrame(() => (isComplete ? resolve(performance.now()) : look(resolve)));
  });
  complete.then((at) => {
    window.completeAt = at;
    new PerformanceObserver((list) => {
      for (const task of list.getEntries()) if (task.startTime > at) longest = Math.max(longest, task.duration);
    }).observe({ type: "longtask" });
  });`;

async function measure(browser: Browser, address: () => Promise<string>) {
  const page = await browser.newPage({ viewport: { width: 1360, height: 1200 } });
  const sent = await page.context().newCDPSession(page);
  // With headers, and as compressed. The stream never finishes, so its parts are added up.
  const bytes = new Map<string, number>();
  sent.on("Network.dataReceived", ({ requestId: id, encodedDataLength }) =>
    bytes.set(id, (bytes.get(id) ?? 0) + encodedDataLength),
  );
  sent.on("Network.loadingFinished", ({ requestId, encodedDataLength }) =>
    bytes.set(requestId, encodedDataLength),
  );
  await sent.send("Network.enable");
  await page.addInitScript(OBSERVE);
  // A person needs a moment to open the address, and Chromium to finish its own window.
  await sleep(3_000);
  await page.goto(await address());
  await page.getByText(`1,000 nodes, ${IN_WORK} in progress`).waitFor();
  await sleep(WATCH_SECONDS * 1_000);
  const read = async (expression: string) => Math.round(await page.evaluate<number>(expression));
  const line = {
    firstPaintMilliseconds: await read(
      "performance.getEntriesByName('first-contentful-paint')[0].startTime",
    ),
    allNodesMilliseconds: await read("completeAt"),
    // Chromium reports tasks of more than 50 ms.
    longestTaskMilliseconds: await read("longest"),
    kilobytes: Math.round([...bytes.values()].reduce((sum, each) => sum + each) / 1_000),
  };
  await page.screenshot({ path: join(REPOSITORY, ".drover", "screenshots", "1000-nodes.png") });
  await page.close();
  return { ...line, isWithinLimits: line.firstPaintMilliseconds < 1_000 && line.kilobytes <= 150 };
}
