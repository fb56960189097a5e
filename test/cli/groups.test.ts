import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { ID, OTHER, startCliWorld } from "../helpers/cli.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { drover } from "./in-process.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-groups-"));
const world = await startCliWorld({ account: "123456789012" });
afterAll(async () => {
  await world.stop();
  rmSync(folder, { recursive: true });
});

const file = parse(readFileSync(join(REPOSITORY, "examples/small.yaml"), "utf8"));
const [pool] = file.cluster.pools;
file.cluster.pools.push(...["blue", "green"].map((name) => ({ ...pool, name, nodePool: "web" })));
writeFileSync(join(folder, "drover.yaml"), stringify(file));
world.cluster.addGroup({ name: "small-default", instances: [ID] });
world.cluster.addGroup({ name: "small-blue", instances: [OTHER] });
world.cluster.addGroup({ name: "small-removed", instances: 0 });

const run = (line: string) =>
  drover(line.split(" "), {
    ...world.environment,
    DROVER_TABLE: "drover-test",
    DROVER_CONFIG_FILE: join(folder, "drover.yaml"),
  });

it.each([
  ["default", "small-default"],
  ["blue", "small-blue"],
  ["servers", "small-servers"],
])("%s is the group %s", async (name, group) => {
  expect((await run(`mode pause --direct --group ${name}`)).stdout).toContain(`${group}: pause`);
});

// Without --reason, the command stops after it has found the group.
it.each([
  ["run roll-group default", /using the group small-default for default\n.*pass --reason/],
  [
    "run set-mode act --group default",
    /using the group small-default for default\n.*pass --reason/,
  ],
  ["run empty-group small-removed", /^drover: pass --reason/],
  ["run roll-group web", /several groups: choose from small-blue, small-green/],
  [
    "run roll-group typo",
    /no group typo, only: small-default, small-blue, small-green, small-servers/,
  ],
  ["nodes --group typo", /Drover's groups are small-default, /],
])("drover %s says %s", async (line, says) => {
  expect(await run(line)).toMatchObject({ code: 1, stderr: expect.stringMatching(says) });
});

it("a filter takes all groups of a node pool", async () => {
  const { code, stdout } = await run("nodes --group web --json");
  expect([code, JSON.parse(stdout).nodes.map(({ node }) => node)]).toEqual([0, [OTHER]]);
  expect((await run("outcomes --group web")).code).toBe(0);
});
