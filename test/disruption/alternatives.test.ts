import { expect, it } from "vitest";
import { Scaling } from "../helpers/scaling.ts";

const ZONE = "attr.platform.aws.placement.availability-zone";
const where = (attribute, value) => ({ constraints: [{ attribute, operator: "=", value }] });

async function detailOf(job, world = new Scaling({ instances: 1 })) {
  world.run({ id: "web", ...job });
  await world.clock.advance(11);
  return world.waiting[0]?.detail;
}

it.each([
  [
    { datacenters: ["east", "west"] },
    /^it asks for datacenter east or west, and the nodes have dc1;/,
  ],
  [where("meta.tier", "web"), /^it asks for \S+meta.tier. = web, and the nodes have none;/],
  [where(ZONE, "us-east-1a"), /= us-east-1a, and the nodes have eu-central-1a;/],
  [{ hostVolume: "data" }, /^it asks for host volume data, and the nodes have none;/],
  [{ nodePool: "batch" }, /joins node pool batch; they join default$/],
])(
  "the explanation for a job with %j names what the cluster offers instead",
  async (job, detail) => {
    expect(await detailOf(job)).toMatch(detail);
  },
);

it("the explanation for a job that only lacks capacity names the exhausted resource", async () => {
  expect(await detailOf({ memoryMb: 1e6 })).toMatch(/^group .*not enough memory/);
});

it("a pool at zero answers from the nodes that it had", async () => {
  const world = new Scaling({ instances: 1 });
  await world.until(() => world.members().length === 0);
  await world.clock.advance(600);
  expect(await detailOf({ datacenters: ["east"] }, world)).toContain("the nodes have dc1");
});
