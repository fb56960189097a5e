// What Drover leaves out of its picture of a new node is unknown, not absent.
import { describe, expect, it } from "vitest";
import { CAPACITY_ITEM } from "../../core/contracts/stored/capacity.ts";
import { NODE, Scaling } from "../helpers/scaling.ts";

const LONG = "x".repeat(400);
const where = (attribute, operator, value) => ({ constraints: [{ attribute, operator, value }] });
const SIGNAL = { signals: ["SIGTERM"] };

/** A group that has had a node, and has shrunk to zero. */
async function atZero(meta: object = { certificate: LONG }) {
  const world = new Scaling({ instances: 1, image: { resources: NODE, offers: { meta } } });
  const formerNode = world.node();
  await world.until(() => world.size() === 0, 1_800);
  await world.clock.advance(120);
  /** @returns how many nodes were launched for the job, and how many of its six replicas run. */
  async function run(job) {
    world.run({ id: "api", count: 6, ...job });
    await world.clock.advance(1_800);
    return { launched: world.launched - 1, running: world.count("api") };
  }
  return { world, formerNode, run };
}

it("a group grows in one step for a job with a kill_signal", async () => {
  const world = new Scaling({ instances: 1 });
  world.run({ id: "api", count: 12, ...SIGNAL });
  await world.clock.advance(90);
  expect(world.size()).toBe(3);
  await world.clock.advance(300);
  expect(world.count("api")).toBe(12);
});

describe("a group at zero", () => {
  it.each([
    ["a kill_signal", SIGNAL],
    ["a pattern for the node's name", where("node.unique.name", "regexp", "^i-")],
    ["a long value of meta", where("meta.certificate", "=", LONG)],
  ])("grows for %s", async (_, job) => {
    expect(await (await atZero()).run(job)).toEqual({ launched: 2, running: 6 });
  });

  it.each([100, 300])(
    "grows for the last of %i more properties than a picture holds",
    async (more) => {
      const meta = Object.fromEntries(
        Array.from({ length: 200 + more }, (_, n) => [`key${n}`, "a"]),
      );
      const { run } = await atZero(meta);
      expect(await run(where(`meta.key${199 + more}`, "=", "a"))).toEqual({
        launched: 2,
        running: 6,
      });
    },
  );

  it("tries a single node for a pattern that no new node meets", async () => {
    const job = where("node.unique.name", "regexp", "^gpu-");
    expect(await (await atZero()).run(job)).toEqual({ launched: 1, running: 0 });
  });

  it("adds no node for a property that its nodes lack", async () => {
    const job = where("meta.rack", "=", "a");
    expect(await (await atZero()).run(job)).toEqual({ launched: 0, running: 0 });
  });

  it.each([
    ["its id", ({ id }) => where("node.unique.id", "=", id)],
    ["a list of names", () => where("node.unique.name", "regexp", "^(db-1|db-2)$")],
    ["a pattern with its whole name", ({ name }) => where("node.unique.name", "regexp", name)],
  ])("adds no node for a job that is pinned to a node by %s", async (_, pin) => {
    const { run, formerNode } = await atZero();
    expect(await run(pin(formerNode))).toEqual({ launched: 0, running: 0 });
  });

  it.each([
    ["grows for a kill_signal", SIGNAL, { launched: 2, running: 6 }],
    [
      "adds no node for a pinned job",
      where("node.unique.name", "=", "db-1"),
      { launched: 0, running: 0 },
    ],
  ])("with the picture that 0.11.0 has stored %s", async (_, job, expected) => {
    const { world, run } = await atZero();
    const item = structuredClone(world.ports.table.get(CAPACITY_ITEM));
    const { template } = item.groups[0];
    template.properties = template.properties.filter((each) => each.join("").length <= 200);
    delete template.omitted;
    world.ports.table.put(item);
    expect(await run(job)).toEqual(expected);
  });
});
