import { expect, it } from "vitest";
import { problemItems } from "../../cli/problems.ts";
import { formatScreen } from "../../cli/screen.ts";
import { serviceProblems } from "../../views/problems/services.ts";

const NOW = new Date("2026-01-01T12:00:00Z");
const ago = (minutes: number) => new Date(NOW.getTime() - minutes * 60_000);
const SHOP = { namespace: "default", jobId: "shop", group: "g" };
const rowOf = (codes: string[], more) => ({
  ...SHOP,
  desired: 2,
  problems: codes.map((code) => ({ code, text: code })),
  ...more,
});

it.each([
  [0, ["Service shop is short of replicas"]],
  [1, []],
])("a missing replica is judged as for the alarm, with %i starting", (starting, titles) => {
  const rows = [rowOf(["degraded"], { healthy: 1, starting })];
  const short = [{ ...SHOP, short: { since: ago(20), seenAt: ago(1) } }];
  expect([...serviceProblems(rows, [], short, NOW)].map(({ title }) => title)).toEqual(titles);
});

it.each([
  { what: "an exempt job", codes: ["down"], row: { healthy: 0, mayBeDown: true }, isNote: true },
  {
    what: "a waiting canary",
    codes: ["deployment"],
    row: { healthy: 2, awaitsPromotion: true },
    isNote: true,
  },
  {
    what: "an outage beside a waiting canary",
    codes: ["down", "deployment"],
    row: { healthy: 0, awaitsPromotion: true },
    isNote: false,
  },
  { what: "a failed deployment", codes: ["deployment"], row: { healthy: 2 }, isNote: false },
])("$what is only a note: $isNote", ({ codes, row, isNote }) => {
  const [problem] = serviceProblems([rowOf(codes, row)], [], [], NOW);
  expect(Boolean(problem.isNote)).toBe(isNote);
});

it.each([
  { what: "a planned stop", isListed: false },
  {
    what: "its termination",
    progress: { planClass: "forced", replacedAt: ago(1) },
    isListed: false,
  },
  { what: "a Spot interruption", progress: { planClass: "forced" }, isListed: true },
  { what: "a repair", reason: "replace", isListed: true },
  { what: "a stop 15 minutes ago", minutes: 15, isListed: true },
  { what: "a stop, and then crashes", codes: ["crash-loop", "down"], isListed: true },
])(
  "a service that is down after $what is a problem: $isListed",
  ({ progress, reason = "asked", minutes = 2, codes = ["down", "unplaced"], isListed }) => {
    const keptGroups = [{ ...SHOP, since: ago(minutes) }];
    const record = {
      flow: "drain-client",
      intents: [{ key: "", reason }],
      progress: { planClass: "voluntary", keptGroups, ...progress },
    };
    expect([...serviceProblems([rowOf(codes, { healthy: 0 })], [record], [], NOW)]).toHaveLength(
      Number(isListed),
    );
  },
);

it("status prints each fault of a service, and the advice, on its own line", () => {
  const row = rowOf([], {
    healthy: 0,
    problems: [
      { code: "crash-loop", text: "crash loop (last exit code 137)" },
      { code: "down", text: "no replica is healthy" },
    ],
    repair: { advice: "Read its log.", command: "drover logs shop" },
  });
  const items = problemItems({ problems: [...serviceProblems([row], [], [], NOW)], unread: [] });
  expect(formatScreen([{ title: "Problems", items }]).split("\n")).toEqual([
    "Problems     Service shop is in a crash loop:",
    "               Group g: crash loop (last exit code 137);",
    "               no replica is healthy.",
    "               Read its log.",
    "               drover logs shop",
  ]);
});
