// A stopped roll of a group at its maximum leaves an empty node with the bad image, and all replicas of a service on the old node.
import { expect, it } from "vitest";
import { gateRow } from "../helpers/gate.ts";
import { rollByOwner } from "../helpers/image-trial.ts";

it.each(
  gateRow([
    ["restarts a crashed task for ever", 1_000, 20],
    ["reschedules a crashed task", 2, 60],
  ]),
)("no replica moves to the reported image, if Nomad %s", async (_, attempts, afterSeconds) => {
  const web = { id: "web", memoryMb: 5_000, check: true, restarts: { attempts } };
  const jobs = [
    [0, web],
    [1, { ...web, count: 2 }],
  ];
  const fault = { how: "crash", afterSeconds, jobs: ["web"] };
  const { world, old } = await rollByOwner(2, { jobs, pool: { maxSize: 2 }, fault }, {});
  const { nomad, clock, runs, config } = world;
  expect(config.groups[0].disruption.rebalance).toBe(true);
  expect(runs).toMatchObject([{ outcome: "stopped" }]);
  const placedSinceStop = () =>
    nomad.state.ofJob("default/web").filter(({ createdAt }) => createdAt > runs[0].at);

  let secondsShort = 0;
  for (let seconds = 0; seconds < 3_600; seconds += 10) {
    await clock.advance(10);
    if (nomad.serving("web").length < 2) secondsShort += 10;
  }
  expect(secondsShort).toBe(0);
  expect(placedSinceStop().filter(({ nodeName }) => !old.includes(nodeName))).toEqual([]);
});
