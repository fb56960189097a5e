// Docker refuses to start a container until the collector of its logging driver listens. The collector is a system job without a check.
import { expect, it } from "vitest";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { gateRow } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";

const JOBS = ["api", "shop"];
/** Newer releases of Nomad do not restart a task after this error of Docker. */
const NO_RESTARTS = { restarts: { attempts: 0 } };

/** Three nodes without a probe. @param job more for the two services. */
async function withCollector(listensAfterSeconds: number, job = {}) {
  const world = await observedCluster({ edit: withHealing });
  const { nomad, clock } = world;
  nomad.stopJob("web");
  nomad.registerJob({ id: "collector", type: "system", warmUpSeconds: listensAfterSeconds });
  for (const id of JOBS) nomad.registerJob({ id, count: 3, check: true, ...NO_RESTARTS, ...job });
  await clock.advance(300);
  const broken = new Set<string>();
  const look = (): void => {
    const listening = new Set(nomad.serving("collector").map(({ nodeId }) => nodeId));
    for (const id of nomad.state.nodes.keys()) {
      const fails = !listening.has(id) || broken.has(id);
      if (fails !== Boolean(nomad.faultOf(id)))
        nomad.setFault(id, fails ? { how: "driver", jobs: JOBS } : undefined);
    }
    clock.in(1, look);
  };
  look();
  return { ...world, broken };
}

it.each(gateRow([45, 0]))(
  "a collector that needs %i s gets no good image blamed",
  async (seconds) => {
    const { aws, nomad, run } = await withCollector(seconds);
    aws.autoScaling.group("clients").launchTemplate.latest += 1;
    const { finished } = await run("Roll Group", { group: "clients", settle: "1m" }, 25 * 60);
    expect(finished).toMatchObject({ outcome: "done" });
    expect(nomad.serving("api")).toHaveLength(3);
  },
);

/** Terminates an instance. Both services wait for its replacement, since each needs three nodes. */
async function withNewNode() {
  const world = await withCollector(45, { distinctHosts: true });
  const { aws, nomad, clock, instances } = world;
  const known = new Set(nomad.state.nodes.keys());
  const findNode = () => [...nomad.state.nodes.keys()].find((id) => !known.has(id));
  aws.autoScaling.terminateInstance(instances[0], false);
  await clock.until(() => findNode() !== undefined, 900);
  const { members } = aws.autoScaling.group("clients");
  const id = [...members.keys()].find((each) => !instances.includes(each));
  const isInService = () => members.get(id)?.lifecycleState === "InService";
  return { ...world, nodeId: findNode(), isInService };
}

it("a good replacement stays, although its first starts have failed", async () => {
  const { nomad, clock, nodeId, isInService, alarms } = await withNewNode();
  await clock.advance(30 * 60);
  expect([isInService(), nomad.node(nodeId).eligible, alarms()]).toEqual([true, true, []]);
  expect(JOBS.map((id) => nomad.serving(id).length)).toEqual([3, 3]);
});

/** Without a grace period, the node is replaced this long after it has registered. */
const WITHOUT_GRACE_SECONDS = 658;

it("the grace period delays the replacement of a broken new node by at most four minutes", async () => {
  const { clock, broken, nodeId, isInService } = await withNewNode();
  const joinedAt = clock.now();
  broken.add(nodeId);
  await clock.advance(60);
  await clock.until(() => !isInService(), 3_600);
  expect(secondsBetween(joinedAt, clock.now())).toBeLessThanOrEqual(WITHOUT_GRACE_SECONDS + 240);
});
