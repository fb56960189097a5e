import { beforeEach, expect, it, vi } from "vitest";
import { recover } from "../../cli/commands/recover.ts";
import { checkServerHealth } from "../../cli/doctor/cluster.ts";
import { SERVERS_TAG } from "../../core/contracts/names.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { LOCAL_TABLE } from "../../local/stack/stack.ts";
import { readServerHealth, serverProblems } from "../../views/servers.ts";
import { Servers } from "../helpers/servers.ts";

beforeEach(() => {
  const log = vi.spyOn(console, "log").mockImplementation(() => {});
  return () => log.mockRestore();
});

const tableOf = (world: Servers) => ({ documents: world.table.open(), table: LOCAL_TABLE });
const problems = async (world: Servers) =>
  serverProblems(await readServerHealth(tableOf(world)), world.clock.now()).join();

async function drover(world: Servers, options = {}) {
  const { clock } = world;
  let isOver = false;
  const ended = recover(world.config, options, tableOf(world), {
    openClient: modelSurroundings(world, world.table).openClient,
    now: () => clock.now(),
    pause: (seconds) => new Promise((resolve) => clock.in(seconds, () => resolve(undefined))),
  });
  void Promise.allSettled([ended]).then(() => {
    isOver = true;
  });
  await clock.until(() => isOver, 1_200);
  return ended;
}

async function withoutMajority(count = 3) {
  const world = await Servers.started({ count });
  const survivors = world.serverIds();
  for (const id of survivors.splice(0, (count + 1) / 2)) world.aws.ec2.terminate(id);
  await world.clock.advance(300);
  return { world, survivors };
}

it.each([3, 5])(
  "recovers %i servers from their minority, as status and the doctor advise",
  async (count) => {
    const { world, survivors } = await withoutMajority(count);
    expect(await problems(world)).toContain('run "drover recover"');
    const [first] = await checkServerHealth("local", tableOf(world), world.clock.now());
    expect(first).toMatchObject({ state: "wrong", fix: "drover recover" });
    await drover(world, { dryRun: true });
    expect(world.aws.runCommand.list()).toEqual([]);

    await drover(world);
    await world.settle();
    expect(world.serverIds()).toEqual(expect.arrayContaining(survivors));
    expect(Object.values(world.servers.rafts).map(({ foundings }) => foundings)).toEqual([1, 1, 1]);
    expect(await problems(world)).toBe("");
  },
);

it("recovers the only server, if its replacement is lost as a second voter", async () => {
  const world = await Servers.started({ count: 1 });
  const { rafts } = world.servers;
  world.aws.autoScaling.terminateInstance(world.leader, false);
  await world.clock.until(() => rafts.vault.voters.length === 2, 600);
  world.aws.ec2.terminate(world.serverIds("Pending")[0]);
  await world.clock.advance(600);
  expect(rafts.vault.hasQuorum).toBe(false);
  await drover(world);
  await world.settle();
  expect(Object.values(rafts).map(({ foundings }) => foundings)).toEqual([1, 1, 1]);
});

it("writes no peers while a survivor can't be reached, and can be run again", async () => {
  const { world, survivors } = await withoutMajority(5);
  world.aws.managedNodes.stopAgent(survivors[1]);
  await expect(drover(world)).rejects.toThrow(`does not reach server ${survivors[1]}`);
  expect(world.servers.rafts.nomad.voters).toHaveLength(5);
  world.aws.managedNodes.startAgent(survivors[1]);
  await drover(world);
  await world.settle();
});

it.each([
  ["all is well", () => {}, "had their leaders"],
  [
    "a lost server is only stopped",
    ({ aws }, [first, second]) => {
      aws.ec2.terminate(first);
      aws.ec2.stop(second);
    },
    "could return",
  ],
  [
    "only the agents are down",
    ({ servers }, ids) => ids.map((id) => servers.rafts.nomad.stop(id)),
    "no server is missing",
  ],
  [
    "EC2 can't confirm the loss",
    ({ aws, servers }, [first, second]) => {
      for (const id of [first, second]) servers.rafts.nomad.stop(id);
      aws.faults.throttle("autoscaling:DescribeAutoScalingGroups");
    },
    "which servers have data",
  ],
])("is neither advised nor carried out when %s", async (_when, happen, why) => {
  const world = await Servers.started();
  happen(world, world.serverIds());
  await world.clock.advance(180);
  expect(await problems(world)).not.toContain("drover recover");
  await expect(drover(world)).rejects.toThrow(why);
  expect(world.aws.runCommand.list()).toEqual([]);
});

it("refuses while a server exists outside the group", async () => {
  const { world } = await withoutMajority();
  const { id } = world.aws.ec2.run({ tags: { [SERVERS_TAG]: world.config.name } });
  await expect(drover(world)).rejects.toThrow(`${id} is a server outside`);
});
