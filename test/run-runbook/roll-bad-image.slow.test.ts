// A roll may wait with its verdict on an image. Meanwhile a service must not stay down, and the image must not pass untested.
import { expect, it } from "vitest";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { APP, patch, rollByOwner, rowsOf } from "../helpers/image-trial.ts";
import { OLD } from "../helpers/patching.ts";

const crashesAfter = (afterSeconds: number, jobs?: string[]) => ({
  how: "crash",
  afterSeconds,
  jobs,
});
const breaksLater =
  (jobs: string[]) =>
  ({ nomad, clock, onPlaced, isNew }) =>
    onPlaced(({ nodeId, nodeName }) => {
      const fault = { how: "crash", hitsRunning: true, jobs };
      if (isNew(nodeName)) clock.in(300, () => nomad.setFault(nodeId, fault));
    });
const FOR_EVER = { restarts: { attempts: 1_000 } };

const BAD = {
  "the application works for five minutes, and then never again": {
    sizes: [1, 3],
    play: breaksLater(APP),
    maxDown: 145,
  },
  "it does so on a kept volume": {
    sizes: [1],
    kept: "default",
    play: breaksLater(APP),
    maxDown: 260,
    lost: 1,
  },
  "only the worker crashes, after 600 s": {
    sizes: [3],
    fault: crashesAfter(600, ["worker"]),
    maxDown: 120,
  },
  "only the worker does not start": {
    sizes: [3],
    fault: { how: "driver", jobs: ["worker"] },
    maxDown: 90,
  },
  "the worker crashes, and moves only after the trial": {
    sizes: [10],
    fault: crashesAfter(30, ["worker"]),
    maxDown: 90,
    lost: 7,
  },
  "the worker crashes in a pool at its maximum": {
    sizes: [3],
    pool: { maxSize: 3 },
    fault: crashesAfter(30, ["worker"]),
    lost: 2,
  },
  "only the worker crashes, after 30 s": { sizes: [3], fault: crashesAfter(30, ["worker"]) },
  "all tasks crash after 5 s": { sizes: [1], fault: crashesAfter(5), maxDown: 210 },
  "all tasks crash after 60 s": { sizes: [1], fault: crashesAfter(60), maxDown: 95 },
  "all tasks crash after 180 s": { sizes: [1, 3], fault: crashesAfter(180), maxDown: 70 },
  "all tasks crash after 600 s": { sizes: [1], fault: crashesAfter(600), maxDown: 70 },
  "no task starts": { sizes: [1], fault: { how: "driver" }, maxDown: 80 },
  "no task starts on a kept volume": {
    sizes: [1],
    kept: "default",
    fault: { how: "driver" },
    maxDown: 140,
    lost: 1,
  },
  "the second replica of a surge does not start": {
    sizes: [1],
    job: { canaries: 1 },
    fault: { how: "driver", jobs: ["worker"] },
    maxDown: 0,
  },
  "the worker crashes after 30 s, and needs one restart on any node": {
    sizes: [1],
    fault: crashesAfter(30, ["worker"]),
    play: ({ nomad, clock, onPlaced }) =>
      onPlaced((each) => clock.in(4, () => nomad.exitTask(each))),
  },
  "no check passes": { sizes: [3], fault: { how: "check" } },
  "the API crashes after 180 s, and was also killed once on an old node": {
    sizes: [1],
    fault: crashesAfter(180, ["api"]),
    play: ({ nomad, clock }) => clock.in(130, () => nomad.exitTask(nomad.serving("api")[0])),
  },
};

const RESTARTED_FOR_EVER = {
  "after a good start": { sizes: [1], job: FOR_EVER, play: breaksLater(APP) },
  "from the start": { sizes: [1], job: FOR_EVER, fault: crashesAfter(5, APP) },
  "although it looks healthy in between": {
    sizes: [1],
    job: { ...FOR_EVER, canaries: 1 },
    pool: {
      disruption: { singleReplica: "surge", rules: [{ job: "web", singleReplica: "restart" }] },
    },
    fault: crashesAfter(100, ["worker"]),
  },
};

async function expectRejection(size, _name, { maxDown = 360, lost = 0, ...story }) {
  const { why, downSeconds, oldNodesLost, ...result } = await patch(size, story);
  expect(result, why).toEqual({
    outcome: "stopped",
    isRejected: true,
    launches: OLD,
    workerImages: [OLD],
  });
  expect(oldNodesLost).toBeLessThanOrEqual(lost);
  expect(downSeconds).toBeLessThanOrEqual(maxDown);
}

it.each(gateRow(rowsOf(BAD)))("a pool of %i rejects a bad image: %s", expectRejection, 120_000);

it.each(gateRow(rowsOf(RESTARTED_FOR_EVER)))(
  "in a pool of %i, a service that Nomad restarts for ever goes back: %s",
  expectRejection,
  120_000,
);

outsideGate(() => {
  it("a suspicion after the trial gets its verdict, although the run's time is up", async () => {
    const play = ({ world, nomad, clock, onFirstMove }) =>
      onFirstMove("worker", ({ nodeId }) => {
        world.setImage("default", { bootSeconds: 420 });
        clock.in(450, () =>
          nomad.setFault(nodeId, { how: "crash", hitsRunning: true, jobs: ["worker"] }),
        );
      });
    const { world, old } = await rollByOwner(
      3,
      { job: FOR_EVER, play },
      { settle: "1m", within: "10m" },
    );
    expect(world.runs).toMatchObject([{ why: expect.stringContaining("worker has crashed") }]);
    expect(old).toContain(world.nomad.serving("worker")[0].nodeName);
  });

  it("a trial does not pass while the failed service can't be tried again", async () => {
    const play = ({ world, nomad, isNew, every }) =>
      every(30, () => {
        const [worker] = nomad.serving("worker");
        if (!worker) return;
        // The trial has to begin with the worker's node, and can't take the node to which the worker returns.
        for (const [id, member] of world.pool().members)
          member.protectedFromScaleIn =
            !isNew(id) && (id === worker.nodeName) === Boolean(worker.previous);
      });
    const { world, old } = await rollByOwner(
      3,
      { fault: crashesAfter(30, ["worker"]), play },
      { settle: "3m" },
    );
    expect(world.runs).toMatchObject([
      { outcome: "stopped", why: expect.stringContaining("no result") },
    ]);
    expect(world.runs[0].stayed).toEqual(old);
  });

  it("a service that begins to crash while the new node's drain lacks capacity returns", async () => {
    const crash = (jobs: string[]) => ({ how: "crash", hitsRunning: true, jobs });
    let oldNodeReplicas = 0;
    const play = ({ world, nomad, clock, onFirstMove, isNew, every }) =>
      onFirstMove("worker", ({ nodeId }) => {
        const steps = [
          {
            after: "made the node eligible again",
            act: () => nomad.registerJob({ id: "cache", memoryMb: 40_000 }),
          },
          { after: "web (group g) has no capacity", act: () => clock.in(30, breakApi) },
        ];
        function breakApi() {
          nomad.setFault(nodeId, crash(APP));
          clock.in(90, () => {
            oldNodeReplicas = nomad
              .serving("api")
              .filter(({ nodeName }) => !isNew(nodeName)).length;
          });
        }
        clock.in(300, () => nomad.setFault(nodeId, crash(["worker"])));
        every(1, () => {
          if (steps[0] && world.journal.some(({ text }) => text.includes(steps[0].after)))
            steps.shift().act();
        });
      });
    await patch(1, { pool: { maxSize: 2 }, job: FOR_EVER, play });
    expect(oldNodeReplicas).toBe(2);
  });

  it("local data keeps a crashing service on a rejected node, but not its neighbours", async () => {
    const play = ({ nomad, clock, onFirstMove }) =>
      onFirstMove("worker", ({ nodeId }) => {
        clock.in(120, () =>
          nomad.registerJob({ id: "notes", disk: { sticky: true }, ...FOR_EVER }),
        );
        clock.in(300, () =>
          nomad.setFault(nodeId, { how: "crash", hitsRunning: true, sparesProbe: true }),
        );
      });
    const { why, workerImages } = await patch(1, { job: FOR_EVER, play });
    expect(workerImages).toEqual([OLD]);
    expect(why).toMatch(/services may still fail on .*notes.* would leave its data behind/);
  });
});
