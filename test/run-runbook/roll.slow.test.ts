import { describe, expect, it } from "vitest";
import { CODES, RUNS_PARTITION, TABLE } from "../../core/contracts/stored/table.ts";
import type { MachineImage } from "../../local/machines/world.ts";
import { progressOf } from "../../views/runs.ts";
import { outsideGate } from "../helpers/gate.ts";
import { LAUNCH_HOOK, startSweeping, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { type RunbookOptions, Runbooks } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";

const BROKEN: MachineImage = { failure: { kind: "no-nomad" } };
const DAY = 86_400;
// With two instances and a broken image, the second stays even if a roll asks for both.
const THREE = { group: { instances: 3 } };
const FIVE = { group: { instances: 5 } };

/** Two instances, or as many as the options say, whose group then gets another image. Its nodes drain first. */
async function withNewImage(image: MachineImage, options: RunbookOptions = {}): Promise<Runbooks> {
  const { policies, ...others } = options;
  const { instances = 2 } = options.group ?? {};
  const scenario = await Runbooks.atWork(
    {
      ...others,
      group: { instances, image: {}, hooks: [LAUNCH_HOOK, TERMINATE_HOOK], ...options.group },
      policies: { budget: { pool: 2, zone: "100%" }, join: { timeoutSeconds: 300 }, ...policies },
      config: WHOLE_CLUSTER,
    },
    { id: "web", count: instances + 1, stopTakesSeconds: 3 },
  );
  scenario.autoscale();
  scenario.cluster.releaseImage(GROUP, image);
  return scenario;
}

const members = ({ cluster }: Runbooks) => [
  ...cluster.aws.autoScaling.group(GROUP).members.values(),
];
const left = (scenario: Runbooks) =>
  scenario.instances.filter((id) => members(scenario).some((each) => each.instanceId === id));
const isWhole = (scenario: Runbooks) =>
  members(scenario).every(({ lifecycleState }) => lifecycleState === "InService");

it("replaces every outdated instance: first one, then as many at once as the budget allows", async () => {
  const scenario = await withNewImage({}, FIVE);
  const id = scenario.ask("Roll Group", { group: GROUP });
  await scenario.until(() => left(scenario).length === 4, 1_200);
  await scenario.clock.advance(900);
  expect(left(scenario)).toHaveLength(4);
  const expiresAt = () => scenario.ports.table.partition(RUNS_PARTITION)[0][TABLE.expiresAt];
  expect(expiresAt(), "its record expires only after it has ended").toBeUndefined();
  let mostAway = 0;
  while (!scenario.run(id)?.finished) {
    await scenario.clock.advance(5);
    const old = scenario.instances.filter((each) => scenario.lifecycleState(each) === "InService");
    const away = old.filter((each) => scenario.node(each)?.lastDrain).length;
    mostAway = Math.max(mostAway, away);
  }
  expect(scenario.run(id)?.finished).toMatchObject({
    outcome: "done",
    why: "5 instances were replaced, and none is outdated",
  });
  const endedAt = Math.floor(scenario.run(id).finished.at / 1_000);
  expect(expiresAt()).toBe(endedAt + scenario.config.journal.retentionDays * DAY);
  expect(mostAway).toBe(2);
  expect(left(scenario)).toEqual([]);
  expect(isWhole(scenario)).toBe(true);
  expect(scenario.cluster.killed).toEqual([]);
  expect(await scenario.runToEnd("Roll Group", { group: GROUP })).toMatchObject({
    outcome: "done",
    why: expect.stringContaining("0 instances"),
  });
});

outsideGate(() => {
  it("replaces all that are older than the request, if asked to, and no other", async () => {
    const scenario = await withNewImage({});
    const detail = { group: GROUP, instances: "all" };
    await scenario.ended(scenario.ask("Roll Group", detail), DAY);
    const second = members(scenario).map(({ instanceId }) => instanceId);
    await scenario.ended(scenario.ask("Roll Group", detail), DAY);
    expect(members(scenario).filter(({ instanceId }) => second.includes(instanceId))).toEqual([]);
    expect(isWhole(scenario)).toBe(true);
  });
});

it("loses one instance to an image that does not work, and goes on when it is repaired", async () => {
  const scenario = await withNewImage(BROKEN, THREE);
  const id = scenario.ask("Roll Group", { group: GROUP });
  expect(await scenario.ended(id, 7_200)).toMatchObject({
    outcome: "stopped",
    why: expect.stringContaining("no replacement became healthy"),
  });
  await scenario.clock.advance(7_200);
  expect(left(scenario)).toHaveLength(2);
  expect(left(scenario).every((each) => scenario.node(each)?.eligible)).toBe(true);
  expect(scenario.cluster.killed).toEqual([]);

  // The time that a roll may take begins anew.
  await scenario.clock.advance(DAY);
  scenario.cluster.releaseImage(GROUP, {});
  await scenario.runToEnd("Continue Run", { run: id });
  expect(await scenario.ended(id, DAY)).toMatchObject({ outcome: "done" });
  expect(left(scenario)).toEqual([]);
  expect(isWhole(scenario)).toBe(true);
});

outsideGate(() => {
  it("loses no more than the budget if the image breaks in the middle", async () => {
    const scenario = await withNewImage({}, FIVE);
    const id = scenario.ask("Roll Group", { group: GROUP });
    await scenario.until(() => left(scenario).length === 3, 3_600);
    scenario.cluster.releaseImage(GROUP, BROKEN);
    await scenario.ended(id, DAY);
    expect(scenario.run(id)?.finished?.outcome).toBe("stopped");
    const serving = members(scenario).filter((each) => each.lifecycleState === "InService");
    expect(serving.length).toBeGreaterThanOrEqual(3);
  });

  it("finds out from the sweep when nothing checks new instances before they are in service", async () => {
    const scenario = await withNewImage(BROKEN, {
      group: { instances: 3, hooks: [TERMINATE_HOOK] },
    });
    startSweeping(scenario);
    await scenario.clock.advance(900);
    const id = scenario.ask("Roll Group", { group: GROUP });
    await scenario.ended(id, DAY);
    expect(scenario.run(id)?.finished?.outcome).toBe("stopped");
    expect(left(scenario)).toHaveLength(2);
  });

  describe("does not begin with more nodes", () => {
    it("while the group is paused", async () => {
      const scenario = await withNewImage({});
      await scenario.runToEnd("Set Mode", { mode: "pause", group: GROUP, for: "2h" });
      const id = scenario.ask("Roll Group", { group: GROUP });
      await scenario.clock.advance(7_000);
      expect(left(scenario)).toHaveLength(2);
      expect(await scenario.ended(id, DAY)).toMatchObject({ outcome: "done" });
    });

    it("when it was stopped", async () => {
      const scenario = await withNewImage({});
      const id = scenario.ask("Roll Group", { group: GROUP });
      await scenario.until(() => left(scenario).length === 1, 1_200);
      await scenario.runToEnd("Stop Run", { run: id });
      expect(await scenario.ended(id)).toMatchObject({ outcome: "stopped" });
      await scenario.clock.advance(3_600);
      expect(left(scenario)).toHaveLength(1);
    });

    it("after its time", async () => {
      const scenario = await withNewImage(
        { bootSeconds: 120 },
        { ...THREE, policies: { budget: { pool: 1 } } },
      );
      const id = scenario.ask("Roll Group", { group: GROUP, within: "10m", settle: "5m" });
      expect(await scenario.ended(id)).toMatchObject({
        outcome: "stopped",
        why: expect.stringContaining("the run reached its time limit at"),
      });
      await scenario.clock.advance(3_600);
      expect(left(scenario)).toHaveLength(1);
    });
  });

  it("skips what it can't replace, and says why", async () => {
    const scenario = await withNewImage({}, THREE);
    const { first } = scenario;
    scenario.cluster.aws.autoScaling.protectInstances(GROUP, [first]);
    const id = scenario.ask("Roll Group", { group: GROUP });
    const end = await scenario.ended(id, DAY);
    expect(end).toMatchObject({
      outcome: "incomplete",
      why: `2 instances were replaced; skipped: ${first} is protected from scale-in`,
    });
    expect(left(scenario)).toEqual([first]);
  });

  it("a dry run says what is outdated and what would happen", async () => {
    const scenario = await withNewImage({});
    const id = scenario.ask("Roll Group", { group: GROUP, dryRun: true });
    expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
    const said = scenario.said(id).join("\n");
    expect(scenario.run(id)?.total).toBe(2);
    expect(scenario.run(id)?.finished?.why).toMatch(/^2 of 2 nodes would go ahead; no way back/);
    expect(said).toContain("would have");
    await scenario.clock.advance(600);
    expect(left(scenario)).toHaveLength(2);
  });

  it.each([0, 30, 600])(
    "waits for the first replacement when the old instance is listed for %i s more",
    async (listsTerminatedSeconds) => {
      const options = { aws: { autoScaling: { listsTerminatedSeconds } } };
      const good = await withNewImage({}, options);
      const id = good.ask("Roll Group", { group: GROUP });
      await good.clock.advance(900);
      expect(left(good)).toHaveLength(1);
      expect(good.said(id)).toContain(`${members(good).at(-1)?.instanceId} is new in the group`);

      const broken = await withNewImage(BROKEN, { ...options, ...THREE });
      expect(await broken.runToEnd("Roll Group", { group: GROUP })).toMatchObject({
        outcome: "stopped",
      });
      expect(broken.instances.slice(1).every((each) => broken.node(each)?.eligible)).toBe(true);
    },
  );

  it("waits for the replacement of a healthy instance that something else terminates", async () => {
    const aws = { autoScaling: { listsTerminatedSeconds: 600 } };
    const scenario = await withNewImage(BROKEN, { aws, ...THREE });
    const id = scenario.ask("Roll Group", { group: GROUP });
    await scenario.until(() => scenario.run(id)?.nodes?.[0]?.phase === "moving");
    scenario.cluster.aws.autoScaling.terminateInstance(scenario.first, false);
    expect(await scenario.ended(id, 7_200)).toMatchObject({ outcome: "stopped" });
    expect(scenario.instances.slice(1).map((each) => scenario.node(each)?.eligible)).toEqual([
      true,
      true,
    ]);
    expect(scenario.run(id).nodes).toHaveLength(1);
  });

  it("a continued roll still waits for the instance that its group lacks", async () => {
    const scenario = await withNewImage({});
    const id = scenario.ask("Roll Group", { group: GROUP, settle: "1m" });
    await scenario.until(() => scenario.run(id)?.waiting?.code === CODES.settling, 1_200);
    scenario.cluster.aws.autoScaling.setLacksCapacity(GROUP);
    expect(await scenario.ended(id)).toMatchObject({ outcome: "stopped" });
    await scenario.runToEnd("Continue Run", { run: id });
    expect(await scenario.ended(id)).toMatchObject({
      outcome: "stopped",
      why: expect.stringContaining("has not launched"),
    });
  });

  describe("is not held up", () => {
    async function settling(options?: RunbookOptions) {
      const scenario = await withNewImage({}, options);
      const id = scenario.ask("Roll Group", { group: GROUP });
      await scenario.until(() => scenario.run(id)?.waiting?.code === CODES.settling, 1_200);
      return { scenario, id, autoScaling: scenario.cluster.aws.autoScaling };
    }

    it("by a group that grows every few minutes", async () => {
      const { scenario, id, autoScaling } = await settling();
      for (let size = 3; size < 11; size++) {
        autoScaling.setDesiredCapacity(GROUP, size);
        await scenario.clock.advance(300);
      }
      expect(scenario.run(id)?.finished?.outcome).toBe("done");
    });

    it("by a group that always has an instance that is joining", async () => {
      const scenario = await withNewImage({ bootSeconds: 150 });
      const id = scenario.ask("Roll Group", { group: GROUP, settle: "1m" });
      for (let size = 3; size < 15; size++) {
        await scenario.clock.advance(100);
        scenario.cluster.aws.autoScaling.setDesiredCapacity(GROUP, size);
      }
      expect(scenario.run(id)?.finished?.outcome).toBe("done");
    });

    it("by a new node that is not a replacement and has to be healed after the trial", async () => {
      const { scenario, id, autoScaling } = await settling({ group: { instances: 8 } });
      startSweeping(scenario);
      autoScaling.setDesiredCapacity(GROUP, 9);
      await scenario.clock.advance(300);
      const { instanceId } = members(scenario).at(-1);
      await scenario.until(() => left(scenario).length < 7, 1_800);
      await scenario.cluster.breakAgent(instanceId, "nomad");
      const isAwaited = () =>
        JSON.stringify(scenario.run(id).waiting ?? "").includes(`${instanceId} is not healthy`);
      await scenario.until(isAwaited, 600);
      expect(await scenario.ended(id, DAY)).toMatchObject({ outcome: "done" });
    });

    it("unless such a node has to be healed during the trial, whose fallback then returns", async () => {
      const { scenario, id, autoScaling } = await settling();
      startSweeping(scenario);
      autoScaling.setDesiredCapacity(GROUP, 3);
      await scenario.clock.advance(300);
      await scenario.cluster.breakAgent(members(scenario).at(-1).instanceId, "nomad");
      expect(await scenario.ended(id, DAY)).toMatchObject({ outcome: "stopped" });
      await scenario.clock.advance(60);
      expect(left(scenario).map((each) => scenario.node(each).eligible)).toEqual([true]);
    });

    it("by a scale-in that terminates the first replacement, and tries the image on one node again", async () => {
      const { scenario, id } = await settling({ group: { instances: 4 } });
      scenario.scaleIn(members(scenario).at(-1).instanceId);
      await scenario.clock.advance(900);
      expect(left(scenario)).toHaveLength(2);
      expect(await scenario.ended(id, DAY)).toMatchObject({ outcome: "done" });
    });
  });

  describe("a node with the only replica of a service", () => {
    async function withLedger() {
      const scenario = await withNewImage({}, THREE);
      await scenario.startWork({ id: "ledger" });
      return { scenario, host: scenario.hostsOf("ledger")[0] };
    }

    it("is named by a dry run, and at the end", async () => {
      const { scenario, host } = await withLedger();
      const dry = scenario.ask("Roll Group", { group: GROUP, dryRun: true });
      expect((await scenario.ended(dry))?.why).toMatch(
        /^1 of 3 nodes would be blocked; no way back/,
      );
      expect(scenario.linesOf(dry).filter(({ move }) => move?.blocker)).toMatchObject([
        { nodeId: host, move: { job: "ledger" } },
      ]);
      const end = await scenario.ended(scenario.ask("Roll Group", { group: GROUP }), DAY);
      expect(end?.why).toMatch(new RegExp(`^2 instances were replaced; skipped: ${host} .*ledger`));
    });

    it("is replaced after the others, if the request waits for a second replica", async () => {
      const { scenario, host } = await withLedger();
      const id = scenario.ask("Roll Group", { group: GROUP, blocked: "wait" });
      await scenario.clock.advance(2_700);
      expect(left(scenario)).toEqual([host]);
      expect(progressOf(scenario.run(id))).toContain("ledger");
      await scenario.startWork({ id: "ledger", count: 2 });
      expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
    });

    it("is checked again after the others", async () => {
      const { scenario, host } = await withLedger();
      const id = scenario.ask("Roll Group", { group: GROUP });
      await scenario.until(() =>
        scenario.run(id)?.nodes?.some(({ nodeId, isOver }) => nodeId === host && isOver),
      );
      await scenario.startWork({ id: "ledger", count: 2 });
      expect(await scenario.ended(id)).toMatchObject({ outcome: "done" });
    });

    it("is replaced if the request accepts the downtime, and the outcome says so", async () => {
      const { scenario } = await withLedger();
      const end = await scenario.runToEnd("Roll Group", {
        group: GROUP,
        acceptDowntime: ["ledger"],
      });
      expect(end).toMatchObject({
        outcome: "done",
        why: expect.stringContaining("ledger (accepted)"),
      });
    });
  });

  it("refuses clients that would be newer than the servers", async () => {
    const scenario = await withNewImage({}, { policies: { join: { nomadVersion: "9.1" } } });
    const end = await scenario.runToEnd("Roll Group", { group: GROUP });
    expect(end).toMatchObject({ outcome: "refused", why: expect.stringContaining("Nomad 9.1") });
  });

  it("refuses a group that Drover does not have", async () => {
    const scenario = await withNewImage({});
    const end = await scenario.runToEnd("Roll Group", { group: "webb" });
    expect(end).toMatchObject({ outcome: "refused", why: expect.stringContaining("webb") });
  });

  it.each(["Roll Group", "Empty Group"])(
    "%s waits for a roll of the group, and does what is left",
    async (runbook) => {
      const scenario = await withNewImage({}, { group: { instances: 3, minSize: 0 } });
      const first = scenario.ask("Roll Group", { group: GROUP, settle: "5m" });
      await scenario.clock.advance(1);
      const second = scenario.ask(runbook, { group: GROUP, acceptDowntime: ["web"] });
      await scenario.clock.advance(300);
      expect(progressOf(scenario.run(second))).toContain(`run ${first} is rolling the group`);
      expect(scenario.run(second).nodes).toEqual([]);
      expect((await scenario.ended(first)).why).toMatch(/^3 instances were replaced/);
      expect(await scenario.ended(second)).toMatchObject({
        outcome: "done",
        why: expect.stringMatching(runbook === "Roll Group" ? /^0 instances/ : /^3 instances/),
      });
    },
  );
});
