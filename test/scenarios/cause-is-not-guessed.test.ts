// When failed joins are a group's fault, and when an outage quotes a cause.
import { expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { FIRST_START_ITEM } from "../../core/contracts/stored/first-start.ts";
import { outsideGate } from "../helpers/gate.ts";
import { attached, created, NO_NOMAD, type Stage } from "../helpers/incidents.ts";
import { SHIPPED } from "../helpers/whole-cluster.ts";

const matching = (...patterns: RegExp[]) => patterns.map((each) => expect.stringMatching(each));

function lose({ aws, group }: Stage, count = 1): void {
  for (const id of [...group.members.keys()].slice(0, count)) aws.ec2.terminate(id);
}

function failLaunches({ setImage }: Stage, count: number): void {
  const launched = new Set<string>();
  setImage({
    failure: (_, id) => ([...launched.add(id)].indexOf(id) < count ? NO_NOMAD.failure : undefined),
  });
}

async function withWiki(): Promise<Stage> {
  const stage = await created();
  stage.run("wiki");
  await stage.pass(2);
  return stage;
}

it("a group without a launch hook reports its second failed join once, and the next join", async () => {
  const stage = await attached();
  failLaunches(stage, 3);
  lose(stage);
  expect(await stage.mailsWithin(90)).toEqual(
    matching(/2 new machines of clients did not join/, /A new machine has joined/),
  );
  expect(stage.hasCounted(METRICS.launchesFailing)).toBe(true);
});

it("a cut network is one mail, and its end another", async () => {
  const { world, mailsWithin } = await created();
  world.servers.unreachable.add(world.leader);
  expect(await mailsWithin(15)).toEqual(
    matching(/security groups.*:\n\ndrover doctor\n\nMeanwhile/),
  );
  world.servers.unreachable.clear();
  world.aws.faults.deny("ec2:DescribeSpotInstanceRequests");
  expect(await mailsWithin(5)).toEqual(matching(/can use them again/));
});

it.each([
  ["nomad", /Nomad has no leader.*Bring a majority/],
  ["consul", /Consul has no leader.*Bring a majority/],
])("an attached %s that holds requests for a leader is no network fault", async (product, text) => {
  const { world, mailsWithin } = await attached();
  world[product].faults.set("no-leader");
  expect(await mailsWithin(6)).toEqual(matching(text));
});

it.each([
  ["no service", created],
  ["a service that returns", withWiki],
])("a terminated node with %s sends no mail", async (_, start) => {
  const stage = await start();
  lose(stage);
  await stage.pass(10);
  expect(stage.aws.mails, stage.aws.mails[0]?.text).toHaveLength(0);
});

outsideGate(() => {
  it.each([
    ["one bad machine", 1, 1],
    ["two bad machines beside a good one", 2, 3],
  ])("no mail for %s", async (_, failures, lost) => {
    const stage = await attached();
    failLaunches(stage, failures);
    lose(stage, lost);
    expect((await stage.mailsWithin(70)).join()).not.toContain("new machines fail");
    expect(stage.hasCounted(METRICS.launchesFailing)).toBe(false);
  });

  it("one bad machine that a service waits for sends a mail, and pages nobody", async () => {
    const stage = await withWiki();
    failLaunches(stage, 1);
    lose(stage);
    expect((await stage.mailsWithin(20)).join()).toContain("1 new machine of shop-default did not");
    expect(stage.hasCounted(METRICS.launchesFailing)).toBe(false);
  });

  it("machines do not count while their pool has nodes that match no instance", async () => {
    const stage = await attached({}, { heal: { enabled: false } });
    stage.setImage(NO_NOMAD);
    lose(stage, 2);
    for (const name of ["worker-a", "worker-b"])
      stage.nomad.addNode({ name, address: "172.17.0.1" });
    expect((await stage.mailsWithin(25)).join()).not.toContain("did not join");
    expect(stage.hasCounted(METRICS.launchesFailing)).toBe(false);
  });

  it("a corrected template ends the fault once the failed machines are gone, without a join", async () => {
    const stage = await attached({}, { heal: { enabled: false } });
    const { aws, group, mailsWithin } = stage;
    const working = [...group.members.keys()];
    stage.setImage(NO_NOMAD);
    aws.autoScaling.updateGroup(group.name, { max: 5, desired: 5 });
    expect((await mailsWithin(20)).join()).toContain("2 new machines of clients did not join");
    group.launchTemplate.pinned = ++group.launchTemplate.latest;
    expect((await mailsWithin(3)).join()).not.toContain("Only its next launch");
    for (const id of [...group.members.keys()].filter((each) => !working.includes(each)))
      aws.autoScaling.terminateInstance(id, true);
    stage.setImage({ bootSeconds: 500 });
    aws.autoScaling.setDesiredCapacity(group.name, 4);
    expect((await mailsWithin(6)).join()).toContain("Only its next launch");
  });

  it("in observe and without healing, the mail offers to cancel a refresh, and nobody is paged", async () => {
    const stage = await attached({ mode: "observe" }, { heal: { enabled: false } });
    stage.setImage(NO_NOMAD);
    lose(stage, 2);
    await stage.pass(5);
    // The model's refresh has no warm-up, and would be over at once.
    stage.aws.autoScaling.setLacksCapacity("clients");
    stage.aws.autoScaling.refreshes.start("clients");
    expect(await stage.mailsWithin(25)).toContainEqual(
      expect.stringContaining(
        "Cancel it first:\n\naws autoscaling cancel-instance-refresh --auto-scaling-group-name clients",
      ),
    );
    stage.aws.faults.deny("autoscaling:DescribeAutoScalingGroups");
    await stage.pass(3);
    expect(stage.hasCounted(METRICS.launchesFailing)).toBe(false);
  });

  it("joins that fail while the servers are away do not count", async () => {
    const stage = await withWiki();
    stage.world.servers.unreachable.add(stage.world.leader);
    lose(stage);
    const mails = await stage.mailsWithin(45);
    expect(mails[0]).toContain("Nomad does not answer");
    expect(mails.join()).not.toContain("below the desired");
    stage.world.servers.unreachable.clear();
    await stage.pass(30);
    expect(stage.hasCounted(METRICS.launchesFailing)).toBe(false);
  });

  it("machines that still do not join after the servers' outage count", async () => {
    const stage = await attached({}, { heal: { enabled: false } });
    stage.setImage(NO_NOMAD);
    lose(stage, 2);
    await stage.pass(4);
    stage.nomad.faults.set("away");
    await stage.pass(10);
    stage.nomad.faults.set(undefined);
    expect(await stage.mailsWithin(8)).toEqual(matching(/can use them again/));
    expect((await stage.mailsWithin(8)).join()).toContain("2 new machines of clients did not join");
  });

  it("a denied action does not hide a maximum, and each has its end", async () => {
    const { aws, group, run, hostOf, mailsWithin } = await attached();
    for (const id of ["a", "b", "c"]) run(id);
    await mailsWithin(2);
    aws.faults.deny("autoscaling:CompleteLifecycleAction");
    aws.autoScaling.terminateInstance(hostOf("a"), false);
    expect(await mailsWithin(10)).toEqual(matching(/AWS has denied/));
    run("wiki");
    const mails = await mailsWithin(18);
    expect(mails).toEqual(matching(/at its maximum size/, /wiki has been down.*maximum of 3/s));
    aws.faults.heal();
    expect((await mailsWithin(25)).join()).toMatch(
      /No operation has waited.*Still open: at its max/,
    );
    group.maxSize = 4;
    expect(await mailsWithin(3)).toEqual(matching(/no longer keeps a job waiting/));
  });

  it("a lack of capacity is reported once, although Nomad's deployment fails meanwhile", async () => {
    const { aws, nomad, group, mailsWithin } = await withWiki();
    aws.autoScaling.setLacksCapacity(group.name);
    nomad.scaleJob(nomad.serving("wiki")[0].job, 2);
    expect(await mailsWithin(70)).toEqual(
      matching(/sufficient capacity/, /short of replicas.*sufficient capacity/s),
    );
    aws.autoScaling.setLacksCapacity(group.name, false);
    expect(await mailsWithin(30)).toEqual(matching(/no longer below/, /the outage is over/));
  });

  it("a shortage ends when its owner has lowered the desired capacity for good", async () => {
    const stage = await attached();
    const { aws, group, run, mailsWithin } = stage;
    for (const id of ["a", "b", "c"]) run(id);
    await stage.pass(2);
    aws.autoScaling.setLacksCapacity(group.name);
    lose(stage);
    expect((await mailsWithin(20))[0]).toContain("sufficient capacity");
    group.minSize = 2;
    aws.autoScaling.setDesiredCapacity(group.name, 2);
    expect(await mailsWithin(18)).toEqual(matching(/desired capacity is now 2/));
  });

  it("a shortage ends when the missing node has joined, although a job still waits", async () => {
    const stage = await attached();
    const { aws, group, run, mailsWithin } = stage;
    for (const id of ["a", "b", "c", "wiki"]) run(id);
    await stage.pass(2);
    aws.autoScaling.setLacksCapacity(group.name);
    lose(stage);
    expect((await mailsWithin(20)).join()).toContain("sufficient capacity");
    aws.autoScaling.setLacksCapacity(group.name, false);
    expect((await mailsWithin(8)).join()).toContain("It has 3 in service");
  });

  it("a maximum does not explain a shortage", async () => {
    const stage = await attached();
    for (const id of ["a", "b", "c", "wiki"]) stage.run(id);
    expect((await stage.mailsWithin(20))[0]).toContain("maximum of 3");
    stage.group.suspended.add("Launch");
    lose(stage);
    expect((await stage.mailsWithin(25)).join()).toContain("suspended processes");
  });

  it("a lack of capacity is news after another reason for the same shortage", async () => {
    const stage = await attached();
    const { aws, group, mailsWithin } = stage;
    group.suspended.add("Launch");
    lose(stage);
    expect(await mailsWithin(25)).toEqual(matching(/suspended processes/));
    aws.autoScaling.setLacksCapacity(group.name);
    aws.autoScaling.resumeProcesses(group.name, ["Launch"]);
    expect(await mailsWithin(10)).toEqual(matching(/sufficient capacity/));
    aws.autoScaling.setLacksCapacity(group.name, false);
    expect(await mailsWithin(15)).toEqual(matching(/no longer below/));
  });

  it("joins that are given up early count too", async () => {
    const stage = await created(
      SHIPPED.init().replace("maxSize: 3", "$&\n      join: { timeoutSeconds: 200 }"),
    );
    stage.setImage(NO_NOMAD);
    lose(stage);
    expect(await stage.mailsWithin(11)).toEqual(
      matching(/2 new machines of shop-default did not join/),
    );
  });

  it("a join whose time an outage of the servers has used up does not count", async () => {
    const stage = await withWiki();
    stage.setImage(NO_NOMAD);
    lose(stage);
    await stage.pass(4);
    stage.world.servers.unreachable.add(stage.world.leader);
    await stage.pass(7);
    stage.world.servers.unreachable.clear();
    await stage.pass(9);
    expect(stage.hasCounted(METRICS.launchesFailing)).toBe(false);
    expect((await stage.mailsWithin(10)).join()).toContain("1 new machine of shop-default did not");
  });

  it("shrinking keeps an empty machine of the former image while joins fail", async () => {
    const { world, nomad, group, setImage, pass } = await withWiki();
    const scale = (count: number) => nomad.scaleJob(nomad.serving("wiki")[0].job, count);
    scale(2);
    await pass(5);
    const old = world.serving();
    setImage(NO_NOMAD);
    group.launchTemplate.pinned = ++group.launchTemplate.latest;
    scale(3);
    await pass(13);
    scale(1);
    world.aws.autoScaling.terminateInstance([...group.members.keys()].at(-1), true);
    await pass(25);
    expect([old.length, world.serving()]).toEqual([2, old]);
  });

  it("joins during a pause do not count", async () => {
    const stage = await withWiki();
    stage.world.table.put({ pk: "control", sk: "mode", mode: "pause" });
    lose(stage);
    await stage.pass(40);
    expect(stage.hasCounted(METRICS.launchesFailing)).toBe(false);
  });

  it("a restore is no fault of the servers, and another reason is another mail", async () => {
    const { world, mailsWithin } = await created();
    const start = { ...FIRST_START_ITEM, version: 1, completedAt: world.clock.now().toISOString() };
    world.table.put({ ...start, restoring: "servers" });
    world.servers.sealed.add(world.leader);
    expect(await mailsWithin(8)).toEqual([]);
    world.table.put(start);
    expect(await mailsWithin(2)).toEqual(matching(/Vault is sealed/));
    world.servers.unreachable.add(world.leader);
    expect(await mailsWithin(6)).toEqual(matching(/Vault does not answer/));
  });

  it("a quorum that is lost for good names the recovery", async () => {
    const { world, mailsWithin } = await created(SHIPPED.production());
    for (const id of world.serverIds().slice(1)) world.aws.ec2.terminate(id);
    expect((await mailsWithin(8))[0]).toMatch(/lost for good.*\n\ndrover recover/);
  });

  it("a sealed Vault does not hide a lack of capacity, and jobs with one cause share a mail", async () => {
    const stage = await withWiki();
    stage.run("web", { memoryMb: 100 });
    await stage.pass(2);
    stage.world.servers.sealed.add(stage.world.leader);
    stage.aws.autoScaling.setLacksCapacity(stage.group.name);
    lose(stage);
    const outage = (await stage.mailsWithin(20)).at(-1);
    expect(outage).toMatch(/2 services: no healthy replica/);
    expect(outage.match(/sufficient capacity|sealed/g)).toEqual(["sufficient capacity"]);
  });

  it.each([
    ["a bad release", "wiki", { image: "2", fault: "pull" }, /Failed to pull.*nomad job revert/s],
    ["a job that fits no node", "huge", { memoryMb: 900_000 }, /huge has been down/],
  ])("%s keeps its own advice while EC2 has no capacity", async (_, id, job, advice) => {
    const { aws, group, run, pass, mailsWithin } = await withWiki();
    aws.autoScaling.setLacksCapacity(group.name);
    group.minSize = 2;
    aws.autoScaling.setDesiredCapacity(group.name, 2);
    await pass(25);
    run(id, job);
    const mails = await mailsWithin(20);
    expect(mails).toEqual(matching(advice));
    expect(mails[0]).not.toContain("sufficient capacity");
  });

  it("an outage that outlives its cause is reported again, with its own advice", async () => {
    const { group, run, mailsWithin } = await attached();
    for (const id of ["a", "b", "c", "wiki"]) run(id);
    expect(await mailsWithin(20)).toEqual(
      matching(/maximum of 3/, /wiki has been down.*maximum of 3/s),
    );
    group.maxSize = 4;
    expect(await mailsWithin(30)).toEqual(
      matching(/no longer keeps/, /no longer explains it.*drover status --jobs/s),
    );
  });

  it("a pool that grows to its maximum, and fits its jobs, sends nothing", async () => {
    const { nomad, mailsWithin } = await withWiki();
    nomad.scaleJob(nomad.serving("wiki")[0].job, 3);
    expect([await mailsWithin(30), nomad.serving("wiki").length]).toEqual([[], 3]);
  });
});
