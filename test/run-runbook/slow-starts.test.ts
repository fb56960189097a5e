import { expect, it } from "vitest";
import { rejudgeSlowStarts } from "../../core/health/slow-start.ts";

const NOW = new Date("2027-01-01T01:00:00Z");
const ago = (seconds: number) => new Date(+NOW - 1_000 * seconds);
const SHOP = { namespace: "default", jobId: "shop", group: "g" };
const LIVE = { ...SHOP, nodeId: "new", jobType: "service", state: "live", createdAt: ago(400) };
const MISSED = { ...LIVE, deploymentHealth: false, failure: { kind: "dependency" } };

const DOWNLOADING = { ...MISSED, slowStart: "downloading" };
const LATE = { ...MISSED, slowStart: "started", createdAt: ago(700), startedAt: ago(300) };
const NEIGHBOUR = { ...LIVE, jobId: "wiki", startedAt: ago(100) };
const PEER = { ...LIVE, nodeId: "old", startedAt: ago(3_000) };

async function verdictOn(all: object[], healthy?: number, hasDrainFailed = false) {
  const rows = healthy === undefined ? undefined : [{ ...SHOP, healthy, desired: 2 }];
  const [first] = await rejudgeSlowStarts(all, NOW, { readRows: async () => rows, hasDrainFailed });
  expect(first.failure !== undefined).toBe(first.deploymentHealth === false);
  return first.deploymentHealth;
}

it.each([
  ["a service that has just started", NEIGHBOUR, undefined],
  ["one that started five minutes ago", { ...NEIGHBOUR, startedAt: ago(300) }, false],
  ["one on another node", { ...NEIGHBOUR, nodeId: "old" }, false],
  ["one that crashes", { ...NEIGHBOUR, crashes: [{}] }, false],
  ["one of which only a sidecar runs", { ...NEIGHBOUR, slowStart: "downloading" }, false],
  ["a batch run", { ...NEIGHBOUR, jobType: "batch" }, false],
])("the verdict on a download beside %s", async (_, neighbour, verdict) => {
  expect(await verdictOn([DOWNLOADING, neighbour])).toBe(verdict);
});

it("a download has failed after ten minutes, whatever else starts", async () => {
  expect(await verdictOn([{ ...DOWNLOADING, createdAt: ago(600) }, NEIGHBOUR])).toBe(false);
});

it.each([
  ["the list counts it", [PEER], 2, false, true],
  ["the list counts only its peer", [PEER], 1, false, false],
  ["only its peer is missing", [], 1, false, true],
  ["its peer has just started", [{ ...PEER, startedAt: ago(20) }], 1, false, undefined],
  ["the list counts that peer, too", [{ ...PEER, startedAt: ago(20) }], 2, false, true],
  ["there is no list", [PEER], undefined, false, undefined],
  ["there is no list, and a drain has failed", [PEER], undefined, true, false],
])("the verdict on a late starter if %s", async (_, peers, healthy, hasDrainFailed, verdict) => {
  expect(await verdictOn([LATE, ...peers], healthy, hasDrainFailed)).toBe(verdict);
});
