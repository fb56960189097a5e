import { describe, expect, it } from "vitest";
import { NodeId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { expectDrained, expectQueuesEmpty } from "../helpers/expect-drained.ts";
import { Launches } from "../helpers/launches.ts";
import { Scenario } from "../helpers/scenario.ts";
import { Services } from "../helpers/services.ts";

it("changes nothing in pause, and goes on from there", async () => {
  const scenario = await Scenario.atWork();
  scenario.control.turn("pause");
  scenario.scaleIn();
  await scenario.clock.advance(120);
  expect(scenario.node()).toMatchObject({ eligible: true, drain: null });
  expect(scenario.lifecycleState()).toBe("Terminating:Wait");
  expect(await scenario.history()).toContainEqual(expect.stringContaining("paused"));

  scenario.control.turn("act");
  await expectDrained(scenario);
  expectQueuesEmpty(scenario);
});

it("ends what it has begun, once it may act again after observe mode", async () => {
  const scenario = await Scenario.atWork({}, { id: "web", count: 3, stopTakesSeconds: 20 });
  scenario.scaleIn();
  await scenario.until(() => scenario.node()?.eligible === false, 60);
  scenario.control.turn("observe");
  await scenario.clock.advance(600);
  scenario.control.turn("act");
  await scenario.finished();
  expect(scenario.node()).toBeUndefined();
  expect(scenario.cluster.killed).toEqual([]);
});

it("only says in observe mode what it would do", async () => {
  const scenario = await Scenario.atWork({}, { id: "web", count: 3 });
  scenario.control.turn("observe");
  scenario.scaleIn();
  await scenario.until(() => scenario.witness.completions.length === 1, 5);
  expect(await scenario.finished()).toBe("instance-gone");
  await scenario.clock.advance(60);
  // Left to itself the node stays in Nomad's list.
  expect(scenario.node()).toMatchObject({ status: "down", eligible: true, lastDrain: null });
  const entries = await scenario.journal.read(NodeId.parse(scenario.first));
  expect(entries.flatMap(({ kind, text }) => (kind === "saw" ? [] : text))).toEqual([
    "completed hook drover-terminate with CONTINUE at once, since the mode is observe",
    "would have drained the node",
  ]);
  expectQueuesEmpty(scenario);
});

it("keeps an instance at its hook in observe mode if it was waiting for an operator's drain before", async () => {
  const scenario = await Scenario.atWork(
    {},
    { id: "web", count: 3, stopTakesSeconds: 100, killTimeoutSeconds: 120 },
  );
  const spec = { deadlineNanoseconds: 200e9, ignoreSystemJobs: false };
  scenario.cluster.nomad.writes.drain(scenario.node(), spec, { markEligible: false, meta: null });
  scenario.scaleIn();
  await scenario.clock.advance(10);
  scenario.control.turn("observe");
  await scenario.clock.advance(60);
  expect(scenario.lifecycleState()).toBe("Terminating:Wait");
});

it("ends an observed run without an alarm", async () => {
  const world = await Services.atWork({}, { id: "shop", count: 2 });
  world.control.turn("observe");
  await world.clock.advance(10);
  const { outcome, why } = await world.ended(world.askFor("Replace"), 86_400);
  expect([outcome, why]).toEqual(["incomplete", expect.stringContaining("not done")]);
  expect([METRICS.heldOff, METRICS.deadlinePassed].map((name) => world.metric(name))).toEqual([
    0, 0,
  ]);
});

/** What Drover would have done to an instance, to which it has done nothing. */
async function wouldHave(scenario: Scenario, id = scenario.first): Promise<string[]> {
  const entries = await scenario.journal.read(NodeId.parse(id));
  expect(entries.filter(({ kind }) => kind === "did")).toEqual([]);
  return entries.filter(({ kind }) => kind === "would").map(({ text }) => text);
}

describe("an operator's switch", () => {
  it("in pause keeps the instance waiting, past its hook's timeout, and gives it nothing", async () => {
    const scenario = new Launches({ join: { timeoutSeconds: 1_700 } });
    scenario.control.turn("pause");
    const id = scenario.launchOne();
    await scenario.clock.advance(1_200);
    expect(scenario.lifecycleState(id)).toBe("Pending:Wait");
    expect(scenario.traces(id)).toEqual([]);
    scenario.control.turn("act");
    expect(await scenario.finished(id)).toBe("joined");
  });

  it("gives an instance work that was introduced before the mode was observe, once Drover may act", async () => {
    const scenario = new Launches();
    const id = scenario.launchOne();
    await scenario.until(() => scenario.traces(id).includes("a parameter"), 120);
    scenario.control.turn("observe");
    await scenario.clock.advance(600);
    expect(scenario.node(id)).toMatchObject({ status: "ready", eligible: false });
    scenario.control.turn("act");
    expect(await scenario.finished(id)).toBe("joined");
    expect(scenario.node(id)?.eligible).toBe(true);
  });

  it("in observe holds a new instance as long as AWS does not say what it is", async () => {
    const scenario = new Launches();
    const { faults } = scenario.cluster.aws;
    scenario.control.turn("observe");
    faults.throttle("autoscaling:DescribeAutoScalingInstances");
    const id = scenario.launchOne();
    await scenario.clock.advance(600);
    expect(scenario.lifecycleState(id)).toBe("Pending:Wait");
    faults.heal();
    await scenario.until(() => scenario.lifecycleState(id) === "InService", 60);
  });

  it("in observe leaves no credentials of an instance that was introduced before and ends", async () => {
    const scenario = new Launches();
    const id = scenario.launchOne();
    await scenario.until(() => scenario.traces(id).includes("a parameter"), 120);
    scenario.control.turn("observe");
    scenario.cluster.aws.autoScaling.terminateInstance(id, true);
    await scenario.clock.advance(600);
    scenario.control.turn("act");
    await scenario.until(() => scenario.traces(id).length === 0, 600);
    expect(scenario.members()).toEqual([scenario.first]);
  });

  it("in observe lets an instance in at once, and says what it would do", async () => {
    const scenario = new Launches({
      image: { introductionPath: false },
      aws: { clientIntroduction: { enforcement: "none" } },
      join: { timeoutSeconds: 900 },
    });
    scenario.control.turn("observe");
    const id = scenario.launchOne();
    await scenario.until(() => scenario.lifecycleState(id) === "InService", 60);
    await scenario.finished(id);
    await scenario.clock.advance(900);
    expect(scenario.members()).toEqual([scenario.first, id]);
    expect(scenario.metric(METRICS.hookLost)).toBe(0);
    expect(scenario.node(id)?.eligible).toBe(false);
    expect(scenario.traces(id)).not.toContain("a Consul token");
    expect(scenario.traces(id)).not.toContain("a parameter");
    const would = await wouldHave(scenario, id);
    expect(would).toContain("would have created the credentials of the instance");
    expect(would).toContain("would have completed hook drover-launch with ABANDON");
  });
});
