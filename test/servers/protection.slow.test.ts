// Taking a server's replacement back makes the group too large, and Auto Scaling then ends an instance of its own choice.
import { expect, it } from "vitest";
import { Servers } from "../helpers/servers.ts";

const protectedOf = ({ group }: Servers) =>
  [...group.members.values()].flatMap((each) => (each.protectedFromScaleIn ? each.instanceId : []));

/** A roll is stopped while its first replacement is launching. */
async function takenBack(world: Servers, broken = ["consul"]) {
  const old = world.serverIds();
  world.servers.broken = broken;
  world.roll({ id: "ROLL-1" });
  await world.clock.until(() => world.serverIds("Pending").length > 0, 300);
  world.ask("Stop Run", { run: "ROLL-1" });
  await world.clock.until(
    () => [...world.group.members.values()].every(({ healthy }) => healthy),
    300,
  );
  expect(protectedOf(world)).toEqual(old);
  return old;
}

it.each([
  ["fails", ["consul"]],
  ["is healthy", []],
])(
  "a replacement that %s is the instance that ends, and the servers are released",
  async (_, broken) => {
    const world = await Servers.started();
    const old = await takenBack(world, broken);
    await world.clock.advance(1_500);
    expect(world.serverIds()).toEqual(old);
    expect(protectedOf(world)).toEqual([]);
  },
);

it("an owner's protection stays", async () => {
  const world = await Servers.started();
  const { leader } = world;
  world.aws.autoScaling.protectInstances(world.group.name, [leader]);
  await takenBack(world);
  await world.clock.advance(1_500);
  expect(protectedOf(world)).toEqual([leader]);
});

it("the next roll does not skip the servers that Drover protects", async () => {
  const world = await Servers.started();
  const old = await takenBack(world);
  await world.clock.advance(120);
  world.servers.broken = [];
  world.roll({ id: "ROLL-2" });
  await world.clock.until(() => world.runs.some(({ run }) => run === "ROLL-2"), 7_200);
  expect(world.runs.at(-1).outcome).toBe("done");
  expect(world.serverIds().filter((id) => old.includes(id))).toEqual([]);
});

it("a protected server with a fault is replaced, and nobody is asked to remove the protection", async () => {
  const world = await Servers.started();
  const [faulty] = await takenBack(world);
  await world.clock.advance(120);
  world.servers.broken = [];
  const notBefore = new Date(+world.clock.now() + 86_400_000);
  world.aws.ec2.schedule(faulty, { code: "instance-retirement", notBefore });
  await world.clock.until(() => !world.serverIds().includes(faulty), 3_600);
  expect(world.history(faulty).join()).not.toContain("remove the protection");
});

it("the protection does not keep a group from its lower size", async () => {
  const world = await Servers.started();
  await takenBack(world);
  world.aws.autoScaling.updateGroup(world.group.name, { min: 1, desired: 1 });
  await world.clock.advance(1_500);
  expect(world.serverIds("InService")).toHaveLength(1);
});

it("a pause keeps the protection", async () => {
  const world = await Servers.started();
  const old = await takenBack(world);
  await world.clock.until(() => world.serverIds("Pending").length === 0, 1_500);
  world.turn("pause");
  await world.clock.advance(300);
  expect(protectedOf(world)).toEqual(old);
});
