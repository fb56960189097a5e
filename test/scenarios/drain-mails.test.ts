// A drain reports what can't be undone. Missing replicas are left to the list of services.
import { expect, it } from "vitest";
import { outsideGate } from "../helpers/gate.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const SLACK = "notifications: {slack: {tokenSecret: drover/slack-token, channel: C0123456789}}\n";

/** A pool of one Spot instance, whose replacement boots for longer than the warning lasts. */
async function spotPool(job = {}, more = "") {
  const file = SHIPPED.init().replace("maxSize: 3", "$&\n      spotPercent: 100");
  const world = await WholeCluster.deployed(file + more);
  world.setImage("default", { bootSeconds: 150 });
  world.nomad.registerJob({ id: "web", count: 2, check: true, ...job });
  await world.clock.advance(120);
  const [id] = world.serving();
  const interrupt = (minutes: number) => {
    world.aws.ec2.interruptSpot(id);
    return world.clock.advance(minutes * 60);
  };
  return { world, id, interrupt };
}

it.each([
  ["mail", ""],
  ["Slack message", SLACK],
])("a Spot interruption sends no %s if the replicas only wait for a boot", async (_, more) => {
  const { world, id, interrupt } = await spotPool({}, more);

  await interrupt(5);
  expect(world.nomad.serving("web")).toHaveLength(2);

  await world.clock.advance(5 * 60);
  expect(world.record(id).finished.outcome).toBe("cut-short");
  expect([world.mails, [...world.slack.messages.values()]]).toEqual([[], []]);
});

it("if no replacement comes, the owner is paged within 20 minutes, and gets an all-clear", async () => {
  const { world, interrupt } = await spotPool();
  const aboutWeb = () =>
    world.mails.flatMap(({ subject, text }) => (text.includes("web ") ? subject : []));

  world.aws.autoScaling.setLacksCapacity(world.pool().name);
  await interrupt(20);
  expect(world.alarmStates("service-down")).toEqual(["ALARM"]);
  expect(aboutWeb()).toContain("[shop] web: no healthy replica");

  world.aws.autoScaling.setLacksCapacity(world.pool().name, false);
  await world.clock.advance(25 * 60);
  expect(aboutWeb().at(-1)).toBe("[shop] web: the outage is over");
});

outsideGate(() => {
  it.each([
    ["a lost disk", { dockerVolumes: ["/srv/web:/data"] }, "disk was not copied: web", false],
    [
      "a stopped batch run",
      { type: "batch", check: false, reschedule: { attempts: 0 } },
      "told to stop.*web",
      true,
    ],
  ])("%s is mailed, also for an exempt job", async (_, job, harm, warnsOfRuns) => {
    const { world, interrupt } = await spotPool({ ...job, meta: { drover_may_be_down: "true" } });

    await interrupt(10);

    expect(world.mails).toMatchObject([{ text: expect.stringMatching(harm) }]);
    expect(world.mails[0].text.includes("A batch run")).toBe(warnsOfRuns);
  });
});
