import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { awaitLine, drover, historyUntil, wholeHistory } from "./world/cli.ts";
import { putToken } from "./world/secrets.ts";
import { withoutSweep } from "./world/sweep.ts";
import { expectAllDone } from "./world/traces.ts";
import { goodToken, startWorld, type World } from "./world/world.ts";

describe("an instance that leaves while Nomad is in trouble", () => {
  const LEAVING = "i-000000000000bad01";
  const WRONG_TOKEN = "11111111-2222-3333-4444-555555555555";

  let world: World;

  beforeAll(async () => {
    world = await startWorld({ instances: [LEAVING], nomadToken: WRONG_TOKEN });
    world.cluster.nomad.registerJob({ id: "web", type: "system", stopTakesSeconds: 2 });
  });

  afterAll(() => world?.stop());

  it("reports Nomad's errors with their fixes, and finishes the drain once Nomad answers", async () => {
    await expect.poll(() => world.cluster.running(LEAVING)).toHaveLength(1);

    const bringBack = await world.cutNomadOff();
    await world.terminate(LEAVING);
    await toldOf(/GET \/v1\/nodes: no answer .* Check nomad\.address/);

    await bringBack();
    await toldOf(/Nomad answered 403 .*nomad\.tokenSecret.* it needs node \{ policy = "write" \}/);
    expect(world.witness.letGoAt.get(LEAVING)).toBe(undefined);

    await putToken(goodToken(world.cluster));
    const told = await wholeHistory(LEAVING);
    expect(told.at(-1)).toMatch(/^finished, drained/);
    expect(told.join("\n")).not.toContain(WRONG_TOKEN);
    expect(world.cluster.killed).toEqual([]);
    await expectAllDone("drain-client");
  });

  /** Waits until the journal has such a line. */
  async function toldOf(text: RegExp): Promise<void> {
    await historyUntil(LEAVING, text);
  }
});

describe("an instance that a scale-in takes", () => {
  const LEAVING = "i-0000000000005ca1e";
  const STAYING = "i-0000000000005ca1f";
  /** So long that a hook completed on any other grounds than an empty node is caught. */
  const STOP_SECONDS = 20;

  let world: World;

  beforeAll(async () => {
    world = await startWorld({ instances: [LEAVING, STAYING] });
    const { nomad } = world.cluster;
    nomad.registerJob({ id: "web", count: 2, migrate: { minHealthySeconds: 1 } });
    nomad.registerJob({
      id: "orders",
      type: "system",
      stopTakesSeconds: STOP_SECONDS,
      killTimeoutSeconds: 30,
    });
  });

  afterAll(() => world?.stop());

  it("drains the node before its instance terminates, and reports the drain", async () => {
    const { cluster, witness } = world;
    const nodeId = cluster.nodeId(LEAVING);
    await expect.poll(() => cluster.running(LEAVING).length).toBe(2);

    await withoutSweep(async () => {
      await world.terminate(LEAVING);
      await expect.poll(() => cluster.nomad.node(nodeId)?.eligible).toBe(false);
    });
    await expect
      .poll(inWork, { interval: 500 })
      .toMatchObject([
        { nodeId: LEAVING, group: "nomad-clients", waiting: { step: "wait until empty" } },
      ]);

    const told = withoutWaitForDrainEnd(await wholeHistory(LEAVING));
    expect(told).toEqual([
      expect.stringContaining("the Nomad node is"),
      "marked the node ineligible",
      expect.stringMatching("^drained the node, until"),
      "waits: allocations have not stopped yet",
      expect.stringMatching("^web.* has stopped: complete"),
      expect.stringMatching("^orders.* has stopped: complete"),
      "empty: every allocation has stopped",
      "completed hook drover-terminate with CONTINUE",
      "waits: EC2 has not terminated the instance yet",
      expect.stringMatching("^waits: the instance is gone, but Nomad has not noticed yet"),
      expect.stringMatching("^purged Nomad node"),
      expect.stringMatching("^finished, drained"),
    ]);
    expect(cluster.killed).toEqual([]);
    const lastStopAt = witness.lastStopAt.get(nodeId);
    expect(witness.letGoAt.get(LEAVING)?.getTime()).toBeGreaterThan(
      lastStopAt?.getTime() ?? Infinity,
    );
    expect(cluster.aws.ec2.get(LEAVING).state).toBe("terminated");
    expect(cluster.nomad.node(nodeId)).toBeUndefined();
    expect(cluster.nomad.node(cluster.nodeId(STAYING))?.eligible).toBe(true);
    expect(await inWork()).toEqual([]);
    await expectAllDone("drain-client");
  });

  /** A pass can fall between the last migration and the end of Nomad's drain. That adds a wait, after which the former wait resumes. */
  function withoutWaitForDrainEnd(lines: string[]): string[] {
    const added = lines.indexOf(
      "waits: nothing is left to migrate, but Nomad has not ended the drain",
    );
    if (added < 0) return lines;
    const resumed = lines.indexOf("waits: allocations have not stopped yet", added);
    return lines.filter((_, index) => index !== added && index !== resumed);
  }
});

describe("an instance that EC2 takes back", () => {
  const TAKEN = "i-000000000000590f1";
  const STAYING = "i-000000000000590f2";
  /** From the warning until EC2 takes the instance. */
  const WARNING_SECONDS = 120;

  let world: World;

  beforeAll(async () => {
    const groupSettings = { template: { spot: true }, hooks: [] };
    world = await startWorld({ instances: [TAKEN, STAYING], groupSettings });
    const { nomad } = world.cluster;
    nomad.registerJob({ id: "web", count: 2, migrate: { minHealthySeconds: 1 } });
    nomad.registerJob({
      id: "orders",
      type: "system",
      stopTakesSeconds: 10,
      killTimeoutSeconds: 30,
    });
  });

  afterAll(() => world?.stop());

  it("empties a Spot instance that has no hook before EC2 takes it, and clears it away then", async () => {
    const { cluster, witness } = world;
    const nodeId = cluster.nodeId(TAKEN);
    await expect.poll(() => cluster.running(TAKEN).length).toBe(2);

    const warnedAt = Date.now();
    cluster.aws.ec2.interruptSpot(TAKEN);
    const told = await wholeHistory(TAKEN);
    expect(told).toEqual(
      expect.arrayContaining([
        "marked the node ineligible",
        expect.stringMatching("^drained the node, until"),
        "empty: every allocation has stopped",
        expect.stringMatching("^purged Nomad node"),
        expect.stringMatching("^finished, drained"),
      ]),
    );
    const takenAt = witness.letGoAt.get(TAKEN)?.getTime() ?? Number.NaN;
    expect(takenAt - warnedAt).toBeGreaterThan((WARNING_SECONDS - 1) * 1_000);
    const emptyAt = witness.lastStopAt.get(nodeId)?.getTime() ?? Number.NaN;
    expect(emptyAt).toBeLessThan(warnedAt + (WARNING_SECONDS / 2) * 1_000);
    expect(cluster.killed).toEqual([]);
    expect(cluster.nomad.node(nodeId)).toBeUndefined();
    expect(cluster.nomad.node(cluster.nodeId(STAYING))).toMatchObject({
      status: "ready",
      eligible: true,
    });
    await expectAllDone("drain-client");
  });
});

describe("an instance at a hook whose event got lost", () => {
  const LEAVING = "i-00000000000053ee1";
  const STAYING = "i-00000000000053ee2";

  let world: World;

  beforeAll(async () => {
    world = await startWorld({ instances: [LEAVING, STAYING], relaysEvents: false });
    const { nomad } = world.cluster;
    nomad.registerJob({
      id: "orders",
      type: "system",
      stopTakesSeconds: 5,
      killTimeoutSeconds: 30,
    });
  });

  afterAll(() => world?.stop());

  it("the sweep finds the waiting hook, and the drain completes as usual", async () => {
    const { cluster, witness } = world;
    await expect.poll(() => cluster.running(LEAVING).length).toBe(1);

    await world.terminate(LEAVING);
    await awaitLine(LEAVING, { flow: "drain-client" });
    await expect.poll(inWork).toMatchObject([
      {
        nodeId: LEAVING,
        flow: "drain-client",
        intents: [
          {
            reason: "terminate-hook",
            found:
              "the instance is Terminating:Wait at lifecycle hook drover-terminate, but the hook's event did not arrive",
          },
        ],
      },
    ]);

    const told = await wholeHistory(LEAVING);
    expect(told).toEqual(
      expect.arrayContaining([
        expect.stringMatching("^drained the node, until"),
        "empty: every allocation has stopped",
        "completed hook drover-terminate with CONTINUE",
        expect.stringMatching("^purged Nomad node"),
        expect.stringMatching("^finished, drained"),
      ]),
    );
    const lastStopAt = witness.lastStopAt.get(cluster.nodeId(LEAVING))?.getTime();
    expect(witness.letGoAt.get(LEAVING)?.getTime()).toBeGreaterThan(lastStopAt ?? Infinity);
    expect(cluster.killed).toEqual([]);
    expect(cluster.aws.ec2.get(LEAVING).state).toBe("terminated");
    expect(cluster.nomad.node(cluster.nodeId(STAYING))?.eligible).toBe(true);
    for (const name of ["sweep", "drain-client"] as const) {
      await expectAllDone(name);
    }
  });
});

/** What Drover works on now. */
async function inWork(): Promise<unknown> {
  const printed = await drover(["status", "--json"]);
  expect(printed).toMatchObject({ code: 0, stderr: "" });
  return JSON.parse(printed.stdout);
}
