// Planned work uses the whole disruption budget of a small pool, for hours or days. Meanwhile another node breaks.
import { describe, expect, it } from "vitest";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";

const MINUTE = 60;
const DAY = 86_400;

/** `shop` needs a port that `api` has taken on all nodes but the first. So only that node, or a new one, could take `shop` over. */
async function fullPool({ size = 3, edit = withHealing } = {}) {
  const world = await observedCluster({
    group: { instances: size },
    edit,
  });
  const { aws, nomad, cluster, clock, instances } = world;
  const [planned, broken, ...others] = instances;
  const nodeOf = (id: string) => nomad.node(cluster.nodeId(id));
  const allowOnly = (ids: string[]) => {
    for (const id of instances) nomad.writes.setEligibility(nodeOf(id), ids.includes(id));
  };
  async function runOn(ids: string[], job: { id: string } & Record<string, unknown>) {
    allowOnly(ids);
    nomad.registerJob({ memoryMb: 50, cpu: 50, check: true, ...job });
    await clock.advance(5);
    allowOnly(instances);
  }
  nomad.stopJob("web");
  await runOn([broken], { id: "shop", staticPort: 8443 });
  await runOn(others, { id: "api", count: others.length, staticPort: 8443 });
  await clock.advance(MINUTE);
  return {
    ...{ ...world, planned, broken, others, nodeOf, runOn },
    isUp: (id: string) => aws.ec2.find(id)?.state === "running",
    retire: (id: string, days: number) =>
      aws.ec2.schedule(id, {
        code: "instance-retirement",
        notBefore: addSeconds(clock.now(), days * DAY),
      }),
  };
}

type Pool = Awaited<ReturnType<typeof fullPool>>;

const hold = (runbook: string) => (pool: Pool) =>
  pool.run(runbook, { nodes: [pool.planned], for: "3d" });

/** The cautious example of what-drover-may-do.md. */
const drainsForMaintenance = (file: string) =>
  withHealing(file).replace(/^( +)heal:/m, "$1events: { health: { action: drain } }\n$&");

const PLANNED_WORK: Record<string, (pool: Pool) => Promise<unknown>> = {
  "Drain Nodes": hold("Drain Nodes"),
  "Cordon Nodes": hold("Cordon Nodes"),
  "a cordon that was set in Nomad": async ({ nomad, nodeOf, planned }) =>
    nomad.writes.setEligibility(nodeOf(planned), false),
  "a node that is drained until its retirement": async ({ retire, planned, clock }) => {
    retire(planned, 14);
    await clock.advance(10 * MINUTE);
  },
  "a drain that moves ten slow starters in turn": async ({ runOn, run, planned, clock }) => {
    await runOn([planned], { id: "workers", count: 10, warmUpSeconds: 240 });
    await clock.advance(10 * MINUTE);
    await run("Replace Nodes", { nodes: [planned] });
  },
};

it.each(gateRow(Object.keys(PLANNED_WORK)))(
  "the service of a hung host is back within 20 minutes beside %s",
  async (work) => {
    const pool = await fullPool({ size: 5, edit: drainsForMaintenance });
    const { nomad, cluster, clock, planned, broken, nodeOf, isUp } = pool;
    await PLANNED_WORK[work](pool);
    await cluster.hang(broken, "lasting");
    await clock.advance(20 * MINUTE);
    expect(nomad.serving("shop")).toHaveLength(1);
    expect([isUp(broken), isUp(planned), nodeOf(planned).eligible]).toEqual([false, true, false]);
  },
);

outsideGate(() => {
  it("without healing, Replace Nodes repairs a hung host beside a cordon of another hung host", async () => {
    const edit = (file: string) => file.replace(/^mode: observe/m, "mode: act");
    const pool = await fullPool({ size: 12, edit });
    const { cluster, clock, planned, broken, nodeOf, isUp, run } = pool;
    await cluster.hang(planned, "lasting");
    await clock.advance(MINUTE);
    await hold("Cordon Nodes")(pool);
    await clock.until(() => !nodeOf(planned).eligible, 15 * MINUTE);
    await cluster.hang(broken, "lasting");
    await run("Replace Nodes", { nodes: [broken] }, 20 * MINUTE);
    expect([isUp(broken), isUp(planned)]).toEqual([false, true]);
  });

  describe("a broken node that still serves", () => {
    it("is replaced beside Drain Nodes, whose drain is over", async () => {
      const pool = await fullPool();
      const { nomad, cluster, clock, broken, isUp } = pool;
      await hold("Drain Nodes")(pool);
      nomad.setDiskUsed(cluster.nodeId(broken), 99);
      await clock.advance(40 * MINUTE);
      expect([isUp(broken), nomad.serving("shop").length]).toEqual([false, 1]);
    });

    it("stays while a draining node has the capacity that its service needs", async () => {
      const { nomad, cluster, clock, planned, broken, run, runOn } = await fullPool();
      await runOn([planned], { id: "export", type: "batch", check: false, runsSeconds: 7_200 });
      await run("Replace Nodes", { nodes: [planned] });
      nomad.setDiskUsed(cluster.nodeId(broken), 99);
      for (let minute = 0; minute < 40; minute++) {
        await clock.advance(MINUTE);
        expect(nomad.serving("shop")).toHaveLength(1);
      }
    });
  });
});
