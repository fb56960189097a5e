import { describe, expect, it } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { TIMINGS } from "../../core/contracts/util/time.ts";
import { validationError } from "../../local/aws/context.ts";
import {
  expectBatchRerun,
  expectDrained,
  expectQueuesEmpty,
  secondsBetween,
} from "../helpers/expect-drained.ts";
import { TERMINATE_HOOK } from "../helpers/launches.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

const LONG = { id: "report", type: "batch", count: 3, runsSeconds: 800 } as const;
const COMPLETE = "autoscaling:CompleteLifecycleAction";

const hook = (heartbeatTimeoutSeconds: number) => ({ ...TERMINATE_HOOK, heartbeatTimeoutSeconds });

/** Somebody else completes a hook of the first instance. */
function completeByOther({ cluster, first }: Scenario, name = "drover-terminate"): void {
  const which = { group: GROUP, hook: name, instanceId: first };
  cluster.aws.autoScaling.complete(which, "CONTINUE");
}

describe("completing the hook", () => {
  it.each(["throttle", "contend", "breakDown"] as const)(
    "is tried until it works when Auto Scaling answers %s",
    async (fault) => {
      const scenario = await Scenario.atWork();
      scenario.cluster.aws.faults[fault](COMPLETE, 20);
      scenario.scaleIn();
      await expectDrained(scenario);
      expectQueuesEmpty(scenario);
    },
  );

  it("that is not allowed is tried until the deadline, then waits for a redrive", async () => {
    const scenario = new Scenario({ group: { hooks: [hook(3_600)] } });
    const { faults } = scenario.cluster.aws;
    const { queue, deadLetters } = scenario.queues;
    await scenario.startWork();
    faults.deny(COMPLETE);
    scenario.scaleIn();
    // Another one of the same group, for which all is as it should be but the permission.
    const [, second = ""] = scenario.instances;
    scenario.scaleIn(second);
    const receives = TIMINGS.visibilityTimeoutSeconds * (TIMINGS.deadLetterAfter + 1);
    await scenario.clock.advance(890);
    expect(scenario.metric(METRICS.awsRefused)).toBeGreaterThan(10);
    expect(deadLetters.bodies()).toEqual([]);
    await scenario.until(() => deadLetters.bodies().length === 2, 60 + receives);
    expect(queue.bodies()).toEqual([]);
    expect(await scenario.history()).toContainEqual(
      expect.stringMatching(/^failed: .*CompleteLifecycleAction.*AccessDenied/),
    );
    expect((await scenario.record())?.progress.emptyAt).toBeInstanceOf(Date);
    expect(scenario.cluster.killed).toEqual([]);

    faults.heal();
    redrive(scenario);
    await scenario.finished();
    await scenario.finished(second);
    expect(scenario.cluster.killed).toEqual([]);
    expect(scenario.node()).toBeUndefined();
    await scenario.clock.advance(300);
    expectQueuesEmpty(scenario);
  });
});

it.each([COMPLETE, "autoscaling:RecordLifecycleActionHeartbeat"])(
  "does not give a hook up because Auto Scaling refuses %s for half a minute, as if nothing waited",
  async (call) => {
    const scenario = await Scenario.atWork(
      { group: { hooks: [hook(60)] } },
      { ...LONG, runsSeconds: 200 },
    );
    const { faults } = scenario.cluster.aws;
    scenario.scaleIn();
    if (call === COMPLETE) await scenario.until(() => scenario.running().length === 0);
    faults.fail(call, validationError("No active Lifecycle Action found with instance ID i-1"));
    await scenario.clock.advance(30);
    faults.heal();
    await expectDrained(scenario);
    expect(scenario.metric(METRICS.hookLost)).toBe(0);
  },
);

function redrive({ queues: { queue, deadLetters } }: Scenario): void {
  for (const { receiptHandle, body } of deadLetters.receive(10)) {
    queue.send(body);
    deadLetters.delete(receiptHandle);
  }
}

it("kills nothing when the hook runs out before the permission is there", async () => {
  const scenario = await Scenario.atWork({ group: { hooks: [hook(300)] } });
  scenario.cluster.aws.faults.deny(COMPLETE);
  scenario.scaleIn();
  const isOff = () => scenario.cluster.aws.ec2.find(scenario.first)?.state === "terminated";
  await scenario.until(isOff, 2_400);
  redrive(scenario);
  expect(await scenario.finished()).toBe("drained");
  expect(scenario.cluster.killed).toEqual([]);
  expect(scenario.metric(METRICS.hookLost)).toBe(1);
  expect(await scenario.history()).toContainEqual(expect.stringContaining("AccessDenied"));
  await scenario.clock.advance(600);
  expectQueuesEmpty(scenario);
});

describe("a hook that Drover does not end", () => {
  it("because somebody else completes it when the node is empty", async () => {
    const scenario = await Scenario.atWork();
    scenario.cluster.aws.faults.throttle(COMPLETE);
    scenario.scaleIn();
    await scenario.until(() => scenario.cluster.running(scenario.first).length === 0);
    completeByOther(scenario);
    scenario.cluster.aws.faults.heal();

    expect(await scenario.finished()).toBe("drained");
    expect(scenario.cluster.killed).toEqual([]);
    expect(scenario.node()).toBeUndefined();
    expect(scenario.witness.completions).toEqual([]);
    expect(scenario.metric(METRICS.hookLost)).toBe(1);
    expectQueuesEmpty(scenario);
  });

  it.each<[string, (scenario: Scenario) => void]>([
    ["because somebody else completes it while tasks run", completeByOther],
    [
      "because it expires while Auto Scaling takes no heartbeats",
      ({ cluster }) => cluster.aws.faults.throttle("autoscaling:RecordLifecycleActionHeartbeat"),
    ],
  ])("%s: the journal says so, and nobody calls that drained", async (_how, lose) => {
    const scenario = await Scenario.atWork({}, LONG);
    await scenario.scaleInAndBegin();
    lose(scenario);

    expect(await scenario.finished()).toBe("cut-short");
    expect(scenario.cluster.killed).toHaveLength(1);
    expect(scenario.node()).toBeUndefined();
    expect(scenario.metric(METRICS.hookLost)).toBe(1);
    expect(await scenario.history()).toContainEqual(
      expect.stringContaining("before its node was known to be empty"),
    );
    expectQueuesEmpty(scenario);
  });

  it("because the machine dies in the middle of the drain", async () => {
    const scenario = await Scenario.atWork({}, LONG);
    await scenario.scaleInAndBegin();
    scenario.cluster.aws.ec2.terminate(scenario.first);
    await scenario.finished();
    expect(scenario.node()).toBeUndefined();
    expectQueuesEmpty(scenario);
  });
});

it("keeps a hook of 30 s alive until its deadline, which is before the hook's cap", async () => {
  const scenario = await Scenario.atWork(
    {
      group: { hooks: [hook(30)] },
      drain: { timeoutSeconds: 7_200, pollSeconds: 60 },
    },
    { id: "report", type: "batch", count: 3 },
  );
  scenario.scaleIn();
  const leftAt = scenario.clock.now();
  await expectBatchRerun(scenario);
  // The cap is 100 times 30 s; the drain ends earlier by the margin for kill timeouts.
  expect(secondsBetween(leftAt, scenario.letGoAt())).toBeLessThan(3_000);
  expect(secondsBetween(leftAt, scenario.letGoAt())).toBeGreaterThan(2_900);
});

it("leaves the hook of another tool to that tool, whichever event comes first", async () => {
  const scenario = new Scenario({
    group: { hooks: [{ ...hook(3_600), name: "ship-logs" }, hook(3_600)] },
    policies: { terminateHooks: ["drover-terminate"] },
  });
  const { aws, nomad, killed } = scenario.cluster;
  nomad.registerJob({ id: "agent", type: "system", stopTakesSeconds: 3 });
  scenario.scaleIn();
  const hooks = () => aws.autoScaling.waitings(scenario.first).map((waiting) => waiting.hook.name);
  await scenario.until(() => hooks().length === 1);

  expect(hooks()).toEqual(["ship-logs"]);
  expect(scenario.cluster.running(scenario.first)).toEqual([]);
  await scenario.clock.advance(600);
  expect(hooks()).toEqual(["ship-logs"]);

  completeByOther(scenario, "ship-logs");
  expect(await scenario.finished()).toBe("drained");
  expect(killed).toEqual([]);
});
