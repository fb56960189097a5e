import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { describeMode } from "../../cli/deploy/mode.ts";
import { parseWritten } from "../../core/contracts/config/index.ts";

const attach = parse(readFileSync("examples/attach.yaml", "utf8"));
const linesOf = (more = {}) => describeMode(parseWritten({ ...attach, ...more }, "")).split("\n");

it("a file that observes says what the mode act would allow", () => {
  expect(linesOf().slice(0, 2)).toEqual([
    "Mode: observe. Drover only records what it would do. With mode: act, it will",
    "  drain nodes before their instances end: nomad-clients",
  ]);
});

it("a file without a mode names each action with the groups that allow it, and the way to a trial", () => {
  const groups = [
    { name: "web", heal: { reboot: true }, capacity: {}, patching: { maxAgeDays: 21 } },
    {
      name: "db",
      heal: { replace: false, reboot: true },
      events: { health: { action: "ignore" } },
    },
    { name: "build", heal: { enabled: false } },
  ];
  expect(linesOf({ mode: undefined, groups })).toEqual([
    "Mode: act. Drover will",
    "  drain nodes before their instances end: web, db, build",
    "  replace instances that AWS will retire: web, build",
    "  restart the agents of unhealthy nodes: web, db",
    "  replace nodes that stay unhealthy: web",
    "  reboot hung hosts that hold local data: web",
    "  scale groups with their jobs: web",
    "  replace old machines: web",
    "For a trial that changes no node, set mode: observe.",
  ]);
});
