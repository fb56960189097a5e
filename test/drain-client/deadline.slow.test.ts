import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import type { Allocation } from "../../core/cluster/ports/cluster.ts";
import { DrainPolicy } from "../../core/contracts/config/index.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { deadlineNanoseconds, drainEndsAt } from "../../lambdas/drain-client/drain.ts";
import type { JobInput } from "../../local/nomad/state.ts";
import { PROPERTY } from "../helpers/crash.ts";
import {
  expectBatchRerun,
  expectBatchStopped,
  expectDrained,
  expectLetGoAtDeadline,
  expectQueuesEmpty,
  secondsBetween,
} from "../helpers/expect-drained.ts";
import { TERMINATE_HOOK } from "../helpers/launches.ts";
import { Scenario } from "../helpers/scenario.ts";

/** Clients whose `max_kill_timeout` leaves jobs so much of the time they ask for. */
const allowing = (maxKillTimeoutSeconds: number) => ({
  client: ({ id }: { id: string }) => ({ instanceId: id, maxKillTimeoutSeconds }),
});

it("lets go at the deadline, however seldom it looks, and says so, when a task would stop later", async () => {
  const scenario = await Scenario.atWork(
    { group: allowing(3_600), drain: { timeoutSeconds: 290, pollSeconds: 60 } },
    { id: "web", count: 3, killTimeoutSeconds: 3_000, stopTakesSeconds: 2_500 },
  );
  scenario.scaleIn();

  expect(await scenario.finished()).toBe("gave-up");
  await expectLetGoAtDeadline(scenario);
  expect(await scenario.history()).toContainEqual(
    expect.stringMatching(/^the deadline passed and Drover stopped waiting: allocations.*web\.g/),
  );
  expect(scenario.metric(METRICS.deadlinePassed)).toBe(1);
  expect(scenario.witness.completions).toHaveLength(1);
});

const quick = { type: "batch", count: 3 } as const;

it.each([
  ["most of a short timeout", 60, 50, 48, undefined],
  ["what the clients allow, not what the job asks for", 200, 86_400, 20, "gets 30 s"],
  ["what there is, and the history says so", 60, 55, 40, "asks for 55 s to stop and gets 5"],
])("reserves for slow tasks %s", async (_, timeoutSeconds, killTimeoutSeconds, stop, told) => {
  const maxKillTimeoutSeconds = timeoutSeconds === 60 ? 60 : 30;
  const scenario = await Scenario.atWork(
    {
      group: allowing(maxKillTimeoutSeconds),
      drain: { timeoutSeconds, maxKillTimeoutSeconds },
    },
    { id: "slow", ...quick, killTimeoutSeconds, stopTakesSeconds: stop },
    { id: "report", ...quick, runsSeconds: 600 },
  );
  scenario.scaleIn();
  await expectBatchRerun(scenario);
  const history = (await scenario.history()).join("\n");
  if (told) expect(history).toContain(told);
  else expect(history).not.toContain("may be killed");
  // The other tasks keep their time.
  const [end] = scenario.drainEnds();
  if (timeoutSeconds === 200) {
    expect(secondsBetween(end, (await scenario.record())?.deadlineAt)).toBe(45);
  }
});

it("an event that comes after its deadline still leaves tasks their kill timeout", async () => {
  const scenario = await Scenario.atWork(
    {
      group: { hooks: [{ ...TERMINATE_HOOK, heartbeatTimeoutSeconds: 3_600 }] },
      drain: { timeoutSeconds: 900, killMarginSeconds: 45 },
    },
    { id: "orders", count: 3, stopTakesSeconds: 20, killTimeoutSeconds: 25 },
    { id: "report", type: "batch", count: 3, runsSeconds: 7_200 },
  );
  const { aws, killed } = scenario.cluster;
  aws.eventBridge.delivery = () => [16 * 60];
  scenario.scaleIn();

  expect(await scenario.finished()).toBe("drained");
  expect(killed).toEqual([]);
  expectQueuesEmpty(scenario);
});

it("a drain that has to begin anew after its deadline still leaves tasks their kill timeout", async () => {
  const scenario = await Scenario.atWork(
    {
      group: { hooks: [{ ...TERMINATE_HOOK, heartbeatTimeoutSeconds: 3_600 }] },
      drain: { timeoutSeconds: 300 },
    },
    { id: "report", type: "batch", count: 3, runsSeconds: 7_200 },
  );
  const { nomad, killed } = scenario.cluster;
  scenario.scaleIn();
  await scenario.clock.advance(20);
  scenario.control.turn("pause");
  await scenario.clock.advance(30);
  nomad.purge(scenario.node() ?? expect.fail());
  await scenario.clock.advance(400);
  nomad.writes.setEligibility(scenario.node() ?? expect.fail(), true);
  await scenario.startWork({
    id: "orders",
    type: "system",
    stopTakesSeconds: 20,
    killTimeoutSeconds: 25,
  });
  expect(scenario.running()).not.toEqual([]);
  scenario.control.turn("act");

  await scenario.finished();
  expect(killed).toEqual([]);
});

const slowAgent = { id: "agent", type: "system", killTimeoutSeconds: 300, stopTakesSeconds: 120 };
const slowBatch = {
  id: "report",
  type: "batch",
  killTimeoutSeconds: 100,
  stopTakesSeconds: 80,
  reschedule: { attempts: 0 },
};

it.each([
  ["a system job that stops slowly", 900, 100, [slowAgent]],
  ["a batch job's kill timeout after the drain's deadline", 300, 75, [slowBatch]],
  ["both at once", 400, 90, [slowBatch, { ...slowAgent, stopTakesSeconds: 95 }]],
])(
  "waits for %s, though Nomad calls the drain complete",
  async (_, timeoutSeconds, atLeast, jobs) => {
    const scenario = new Scenario({
      group: allowing(600),
      drain: { timeoutSeconds, maxKillTimeoutSeconds: 600 },
    });
    for (const job of jobs) scenario.cluster.nomad.registerJob({ count: 3, ...job } as JobInput);
    await scenario.clock.advance(30);
    scenario.scaleIn();
    await scenario.finished();

    await (jobs.includes(slowBatch) ? expectBatchStopped : expectDrained)(scenario);
    const stoppedAt = scenario.lastStopAt();
    expect(secondsBetween(scenario.drainCompleteAt(), stoppedAt)).toBeGreaterThan(atLeast);
    expect(secondsBetween(stoppedAt, scenario.letGoAt())).toBeGreaterThan(0);
  },
);

/** SQS delays in whole seconds. */
const TICK_SECONDS = 1;

it("completes the hook within one look of the last task's stop", async () => {
  const stop = fc.integer({ min: 0, max: 25_000 }).map((milliseconds) => milliseconds / 1_000);
  await fc.assert(
    fc.property(stop, stop, fc.integer({ min: 1, max: 5 }), async (web, agent, pollSeconds) => {
      const scenario = await Scenario.atWork(
        { drain: { pollSeconds } },
        { id: "web", count: 3, killTimeoutSeconds: 30, stopTakesSeconds: web },
        {
          id: "agent",
          type: "system",
          killTimeoutSeconds: 30,
          stopTakesSeconds: agent,
        },
      );
      scenario.scaleIn();
      await scenario.finished();
      const [completion] = scenario.witness.completions;
      const tail = secondsBetween(scenario.lastStopAt(), completion?.at);
      expect(tail).toBeGreaterThanOrEqual(0);
      expect(tail).toBeLessThanOrEqual(pollSeconds + TICK_SECONDS);
    }),
    PROPERTY,
  );
});

const policy = DrainPolicy.parse({ killMarginSeconds: 30 });
const now = new Date("2026-01-01T00:00:00Z");
const in_ = (seconds: number) => new Date(now.getTime() + seconds * 1_000);
const stopsIn = (seconds: number): Allocation => ({
  id: "a",
  name: "a",
  namespace: "default",
  jobId: "a",
  group: "a",
  jobType: "service",
  clientStatus: "running",
  desiredStatus: "run",
  changedAt: now,
  stopSeconds: () => seconds,
});

describe("when Nomad's drain ends", () => {
  it.each([
    ["is before the deadline by the policy's margin", 600, [5], 570],
    ["is earlier still when a job may take longer to stop", 600, [5, 120], 472],
    ["leaves at least half of the time to a drain without force", 40, [], 20],
  ])("%s", (_, deadline, stopSeconds, end) => {
    expect(drainEndsAt(in_(deadline), now, policy, stopSeconds.map(stopsIn))).toEqual(in_(end));
  });

  it("leaves the slowest task its time, and is never after the deadline", async () => {
    const seconds = fc.integer({ min: 0, max: 200_000 });
    await fc.assert(
      fc.property(seconds, seconds, (left, stop) => {
        const end = drainEndsAt(in_(left), now, policy, [stopsIn(stop)]).getTime();
        expect(end).toBeLessThanOrEqual(in_(left).getTime());
        expect(in_(left).getTime() - end).toBeGreaterThan(stop * 1_000);
      }),
    );
  });
});

describe("Nomad's Deadline", () => {
  it.each([
    [600, 600_000_000_000],
    // It forces. Zero would mean that there is no deadline.
    [0.999, -1],
    [0, -1],
    [-5, -1],
  ])("%d s ahead is %d", (left, deadline) => {
    expect(deadlineNanoseconds(in_(left), now)).toBe(deadline);
  });

  it("is a whole number that a JavaScript number holds exactly", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: -10_000, max: 172_800_000 }), (milliseconds) => {
        const deadline = deadlineNanoseconds(new Date(now.getTime() + milliseconds), now);
        expect(Number.isSafeInteger(deadline)).toBe(true);
        expect(deadline).not.toBe(0);
      }),
    );
  });
});
