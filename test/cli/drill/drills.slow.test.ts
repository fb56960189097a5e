import { describe, expect, it, vi } from "vitest";
import { REAL } from "../../../cli/servers.ts";
import { Verification } from "../../../cli/verify/verification.ts";
import { DEFAULT_BUS } from "../../../local/aws/event-bridge.ts";
import { outsideGate } from "../../helpers/gate.ts";
import { DATABASE, pressCtrlC, startDrills, typing } from "./world.ts";

const outcome = (code: number, text: RegExp) => ({
  code,
  text: expect.stringMatching(text),
  left: [],
});
const hasLostPower =
  ({ aws }) =>
  () =>
    aws.ec2.withoutShutdown.size > 0;
const isAtHook = (world) => () =>
  [...world.pool().members.values()].some((each) => each.lifecycleState === "Terminating:Wait");

outsideGate(() => {
  it("four drills pass in a row on the example, and page nobody", async () => {
    const { world, drill } = await startDrills();
    const { leader } = world;
    const result = await drill("scale-in", "power-loss", "server", ...DATABASE, "--yes");
    expect(
      result.findings.flatMap(({ about, text }) => (about === "clean-up" ? [] : text)),
    ).toEqual(
      [
        /was empty when its hook ended after \d+ s; .*in service after \d+ s.*; 0 of \d\d+ requests failed$/,
        /lost its power; .*replicas were healthy after \d+ s.*; [1-9]\d* of \d+ requests failed/,
        new RegExp(
          `${leader} lost its power; .*voted after \\d+ s.*still there; 0 of \\d\\d+ requests`,
        ),
        /replacement .*down for \d\d s, and all \d\d+ confirmed.*power loss .*down for \d+ s, and all/,
      ].map((each) => expect.stringMatching(each)),
    );
    expect(result).toMatchObject({ code: 0, left: [] });
    expect(result.stderr).toMatch(/\+\d+s {2}scale-in: i-\w+ is Terminating:Wait/);
    expect([world.isComplete, world.aws.ec2.withoutShutdown.size]).toEqual([true, 3]);
    await world.clock.advance(600);
    expect(world.alarmStates("new-service-outage")).toEqual([]);
    expect(world.mails).toEqual([]);
    // The inventory of local data may still name the last drill's job.
    expect(await drill(...DATABASE, "--yes")).toMatchObject({ code: 0, left: [] });
  });
});

describe("scale-in", () => {
  function disableRules({ aws: { eventBridge } }): void {
    for (const rule of eventBridge.rules().filter(({ name }) => name.startsWith("drain-client-")))
      eventBridge.putRule(DEFAULT_BUS, { ...rule, disabled: true });
  }

  outsideGate(() => {
    it("passes without the hook's rule only because the sweep finds the instance", async () => {
      const { world, drill } = await startDrills();
      disableRules(world);
      expect(await drill("scale-in", "--yes")).toMatchObject(outcome(0, /was empty/));
      vi.spyOn(world.aws.sqs.queue("sweep"), "send").mockImplementation(() => {});
      expect(await drill("scale-in", "--yes")).toMatchObject(
        outcome(1, /still ran drover-drill.* when its hook ended after 30\d s/),
      );
    });
  });

  it("fails without the hook, and the next drill does not begin", async () => {
    const { world, drill } = await startDrills();
    world.aws.autoScaling.deleteHook(world.pool().name, "drover-terminate");
    const result = await drill("scale-in", "server", "--yes");
    expect(result).toMatchObject(outcome(1, /still ran/));
    expect(result.findings).toHaveLength(2);
  });

  outsideGate(() => {
    it("fails if requests fail", async () => {
      const { world, tasks, drill, when } = await startDrills();
      when(isAtHook(world), () => Object.assign(tasks, { isDnsBroken: true }));
      expect(await drill("scale-in", "--yes")).toMatchObject(
        outcome(1, /was empty.*such as: no answer/),
      );
    });

    it("does not judge a hook whose end it has missed, as on a sleeping laptop", async () => {
      const { world, drill } = await startDrills();
      vi.mocked(REAL.pause).mockImplementation((seconds) =>
        world.clock.advance(isAtHook(world)() ? 300 : seconds),
      );
      expect(await drill("scale-in", "--yes")).toMatchObject(outcome(2, /could not be watched/));
    });
  });
});

outsideGate(() => {
  it.each([
    ["power-loss", "default", /not recovered after 30\d s: drill-default has 1 of 2 instances/],
    ["server", "servers", /not recovered after 30\d s: .*has not been replaced/],
  ])("%s fails with launches suspended", async (name, pool, text) => {
    const { world, drill } = await startDrills();
    world.aws.autoScaling.suspendProcesses(`drill-${pool}`, ["AZRebalance", "Launch"]);
    const result = await drill(name, "--yes", "--within", "5m");
    expect(result).toMatchObject(outcome(1, text));
    expect(result.stderr).toContain("the group has suspended Launch");
  });

  it("power-loss fails if the old node stays registered", async () => {
    const { world, drill } = await startDrills();
    vi.spyOn(world.aws.sqs.queue("drain-client"), "send").mockImplementation(() => ({}));
    expect(await drill("power-loss", "--yes", "--within", "8m")).toMatchObject(
      outcome(1, /s: i-\w+ is still in Nomad and Consul;/),
    );
  });

  it.each([
    ["var", /Nomad variable \S+ is lost/],
    ["kv", /Consul key \S+ is lost/],
    ["secret", /in Vault is lost/],
  ])("server fails if a value under /v1/%s is lost", async (kind, text) => {
    const {
      world,
      tasks: { stored },
      drill,
      when,
    } = await startDrills();
    when(hasLostPower(world), () =>
      stored.delete([...stored.keys()].find((path) => path.startsWith(`/v1/${kind}`))),
    );
    expect(await drill("server", "--yes", "--timeout", "1m")).toMatchObject(outcome(1, text));
  });

  describe("database", () => {
    it("fails with a wiped volume, and causes no second fault", async () => {
      const { world, tasks, drill, when } = await startDrills();
      const [first] = world.serving("database");
      when(
        () => world.aws.ec2.get(first).state !== "running",
        () => Object.assign(tasks, { rows: 0 }),
      );
      expect(await drill(...DATABASE, "--yes")).toMatchObject(
        outcome(1, /only 0 of \d+ confirmed rows/),
      );
      expect(hasLostPower(world)()).toBe(false);
    });

    it("fails if the power loss costs the last row", async () => {
      const { world, tasks, drill, when } = await startDrills();
      when(hasLostPower(world), () => tasks.rows--);
      expect(await drill(...DATABASE, "--yes")).toMatchObject(
        outcome(1, /power loss of \S+ only \d+ of/),
      );
    });
  });

  describe("watch", () => {
    it.each([
      [
        "passes after a Spot interruption",
        [],
        0,
        /^the fault: i-.*in service after \d+ s.*requests failed/,
      ],
      ["fails with launches suspended", ["Launch"], 1, /^the fault: i-.*has not recovered/],
    ])("%s", async (_, suspended, code, text) => {
      const { world, drill } = await startDrills();
      if (suspended[0]) world.aws.autoScaling.suspendProcesses("drill-default", suspended);
      const isSpared = (id) => vi.mocked(console.error).mock.lastCall[0].includes(`not on ${id}`);
      world.clock.in(60, () =>
        world.aws.ec2.interruptSpot(world.serving().find((id) => !isSpared(id))),
      );
      expect(await drill("watch", "--within", "6m")).toMatchObject({
        ...outcome(code, text),
        ended: [expect.any(String)],
      });
    });

    it("says so if the fault hits the task that sends the requests", async () => {
      const { world, drill } = await startDrills();
      world.clock.in(60, () =>
        world.aws.ec2.terminate(
          /not on (i-\w+)/.exec(vi.mocked(console.error).mock.lastCall[0])[1],
        ),
      );
      expect(await drill("watch")).toMatchObject(outcome(0, /calls by name are not counted/));
    });

    it("does not take a launch or a deployment for a fault", async () => {
      const { world, drill } = await startDrills();
      world.clock.in(60, () => {
        world.aws.autoScaling.setDesiredCapacity("drill-default", 3);
        world.nomad.registerJob({ id: "web", check: true, warmUpSeconds: 20 });
      });
      expect(await drill("watch", "--within", "3m")).toMatchObject(
        outcome(2, /no instance had a fault/),
      );
    });
  });

  it.each([
    [["scale-in"], "autoscaling:TerminateInstanceInAutoScalingGroup"],
    [["power-loss"], "ec2:TerminateInstances"],
    [["server"], "ec2:TerminateInstances"],
    [DATABASE, "events:PutEvents"],
  ])("%j could not check without %s", async (args, action) => {
    const { world, drill } = await startDrills();
    world.aws.faults.deny(action);
    expect(await drill(...args, "--yes")).toMatchObject({
      ...outcome(2, new RegExp(action)),
      ended: [],
    });
  });
});

describe("nothing is left", () => {
  it("after Ctrl-C at the question", async () => {
    const { drill } = await startDrills();
    typing(() => new Promise(pressCtrlC));
    expect(await drill("scale-in")).toMatchObject({ ...outcome(130, /interrupted/), ended: [] });
  });

  outsideGate(() => {
    it("after Ctrl-C while the rows are written", async () => {
      const { tasks, drill, when } = await startDrills();
      when(() => tasks.rows > 1, pressCtrlC);
      expect(await drill(...DATABASE, "--yes")).toMatchObject({
        ...outcome(130, /interrupted/),
        ended: [],
      });
    });

    it("of a killed command after the next run, which spares a user's job of a similar name", async () => {
      const { world, drill } = await startDrills();
      vi.spyOn(Verification.prototype, "cleanUp").mockResolvedValueOnce([]);
      expect((await drill("server", "--yes")).left).toHaveLength(5);
      world.nomad.registerJob({ id: "drover-drill-nightly", count: 2 });
      expect(await drill("scale-in", "--yes")).toMatchObject({
        code: 0,
        left: ["default/drover-drill-nightly"],
      });
    });
  });
});
