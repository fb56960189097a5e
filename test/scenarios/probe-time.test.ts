import { expect, it } from "vitest";
import { formatTime } from "../../core/contracts/util/time.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

it("the history gives a passed probe's time as that of its request", async () => {
  const world = await WholeCluster.deployed(SHIPPED.init());
  const { nomad, clock } = world;
  const entryWith = (words) => world.journal.find((entry) => JSON.stringify(entry).includes(words));
  nomad.registerJob({ id: "shop", check: true });
  await clock.advance(5 * 60);

  nomad.setJobFault("shop", { how: "crash" });
  nomad.stopAllocation(nomad.serving("shop")[0]);
  await clock.until(() => entryWith("the node has passed"), 20 * 60);

  const requestedAt = formatTime(new Date(entryWith("started a probe").at));
  expect(entryWith("the node has passed").text).toContain(
    `the node has passed the probe that Drover requested at ${requestedAt}`,
  );
});
