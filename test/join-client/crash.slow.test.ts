import { expect, it } from "vitest";
import { type Crashes, crashAtAnyCall, FEW_LOOKS } from "../helpers/crash.ts";
import { LAUNCH_HOOK, Launches, startSweeping, TERMINATE_HOOK } from "../helpers/launches.ts";
import { GROUP } from "../helpers/scenario.ts";

/** Lets one instance join while the function dies after given port calls; the end must be the same. */
async function joinThrough(crashes: Crashes, isLate: boolean): Promise<void> {
  const scenario = new Launches({
    ports: crashes.ports,
    invoke: crashes.invoke,
    join: FEW_LOOKS,
    image: { bootSeconds: 100 },
    hooks: isLate ? [TERMINATE_HOOK] : [LAUNCH_HOOK, TERMINATE_HOOK],
  });
  const id = scenario.launchOne();
  if (isLate) {
    startSweeping(scenario);
    await scenario.clock.advance(10);
    scenario.cluster.aws.autoScaling.putHook(GROUP, LAUNCH_HOOK);
  }
  await scenario.until(() => scenario.traces(id).includes("a parameter"), 900);
  await scenario.clock.advance(95);
  expect(scenario.cluster.vault.ofNode(id).secretIds.length).toBeLessThan(2);
  expect(await scenario.finished(id, 1_800)).toBe("joined");
  await scenario.clock.advance(200);
  expect(scenario.node(id)).toMatchObject({ status: "ready", eligible: true });
  expect(scenario.lifecycleState(id)).toBe("InService");
  expect(scenario.traces(id).filter((trace) => trace === "a Consul token")).toHaveLength(1);
  expect(scenario.cluster.vault.ofNode(id).secretIds).toEqual([]);
  const { queue, deadLetters } = scenario.queuesOf.get("join-client") ?? scenario.queues;
  expect([...queue.bodies(), ...deadLetters.bodies()]).toEqual([]);
}

it.each([
  ["at its hook", false],
  ["that is in service already", true],
])("an instance %s joins whatever single call the function dies after", (_, isLate) =>
  crashAtAnyCall((crashes) => joinThrough(crashes, isLate)),
);

it.each([true, false])(
  "abandons the launch once and reports the evidence, whichever call the function crashes after (terminate hooks run: %s)",
  (terminateHooksAfterAbandon) =>
    crashAtAnyCall(async ({ ports, invoke }) => {
      const scenario = new Launches({
        ports,
        invoke,
        join: { ...FEW_LOOKS, timeoutSeconds: 120 },
        aws: { autoScaling: { terminateHooksAfterAbandon } },
        image: { failure: (number) => (number === 2 ? { kind: "no-nomad" } : undefined) },
      });
      const id = scenario.launchOne();
      expect(await scenario.finished(id, 7_200)).toBe("abandoned");
      expect(scenario.ports.told.find(({ nodeId }) => nodeId === id)?.seen).toHaveLength(2);
      await scenario.clock.advance(1_000);
      expect(scenario.traces(id)).toEqual([]);
      expect(scenario.members().filter((each) => each !== scenario.instances[0])).toHaveLength(1);
    }),
);
