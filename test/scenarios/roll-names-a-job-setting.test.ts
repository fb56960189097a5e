// A roll stops because of a job's setting. The new image is sound, so nobody is sent to the launch template.
import { expect, it } from "vitest";
import { AS_FOUND, attachedWorld, runToEnd } from "../helpers/attached.ts";
import { GROUP } from "../helpers/scenario.ts";

const TEMPLATE = /orrect its launch template/;
const image = (more = {}) => ({ ...AS_FOUND.image, ...more });
const withMeta = (meta) => image({ offers: { meta } });

async function attach(job, oldImage = image()) {
  const world = await attachedWorld({ instances: 2, group: { maxSize: 6 }, image: oldImage }, job);
  await world.clock.advance(480);
  async function roll(newImage = oldImage, more = {}) {
    world.cluster.machines.setImage(GROUP, newImage);
    world.cluster.aws.autoScaling.group(GROUP).launchTemplate.latest += 1;
    const { outcome, why } = await runToEnd(world, "Roll Group", {
      group: GROUP,
      settle: "1m",
      ...more,
    });
    await world.clock.advance(300);
    // The run's outcome, and whatever the sweep has found since.
    return { outcome, told: [why, ...world.ports.findings.map((each) => each.why)].join("\n") };
  }
  return { world, roll };
}

/** It needs 400 s to start, and its `update` block allows 900 s. */
const search = (healthyDeadlineSeconds: number) => ({
  ...{ id: "search", count: 2, check: true, warmUpSeconds: 400, healthyDeadlineSeconds: 900 },
  migrate: { healthyDeadlineSeconds },
});

it("a slow starter with Nomad's default migrate block has that setting named", async () => {
  const { outcome, told } = await (await attach(search(300))).roll();
  expect(outcome).toBe("stopped");
  expect(told).toContain("900 s to become healthy in a deployment, but only 300 s after a move");
  expect(told).toContain("migrate.healthy_deadline");
  expect(told).not.toMatch(TEMPLATE);
});

it("a slow starter with a long migrate.healthy_deadline is rolled", async () => {
  expect(await (await attach(search(900))).roll()).toMatchObject({ outcome: "done" });
});

it("an image on which another job fails its checks too is still blamed", async () => {
  const { world, roll } = await attach(search(300));
  await world.startWork({ id: "web", count: 2, check: true });
  const { told } = await roll(
    image({ failure: { kind: "tasks-fail", how: "check", sparesProbe: true } }),
  );
  expect(told).toMatch(TEMPLATE);
  expect(told).not.toContain("healthy_deadline");
});

it("a drain that is cancelled ahead of that deadline names it, too", async () => {
  const { world } = await attach({ ...search(300), count: 3 });
  const { why } = await runToEnd(world, "Drain Nodes", { nodes: [world.first] });
  expect(why).toContain("raise its migrate.healthy_deadline");
});

const constraints = [{ attribute: "meta.release", operator: "=", value: "1" }];
const AGENT = { id: "agent-1", type: "system", constraints };

it("a system job that is bound to the old nodes has --accept-downtime named, which helps", async () => {
  const { roll } = await attach(AGENT, withMeta({ release: "1" }));
  const { outcome, told } = await roll(withMeta({ release: "2" }));
  expect(outcome).toBe("stopped");
  expect(told).toContain("--accept-downtime agent-1");
  expect(told).not.toMatch(TEMPLATE);
  const again = await roll(withMeta({ release: "2" }), { acceptDowntime: ["agent-1"] });
  expect(again.outcome).toBe("done");
});

it("a new node that lacks the system job's property altogether is still blamed", async () => {
  const { roll } = await attach(AGENT, withMeta({ release: "1" }));
  expect((await roll(image())).told).toMatch(TEMPLATE);
});
