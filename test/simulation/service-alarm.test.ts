import { expect, it } from "vitest";
import { SERVICES_ITEM } from "../../core/contracts/stored/services.ts";
import { FROM_INIT } from "./convergence.ts";
import { play, tellStory } from "./simulate.ts";

const WIKI = { id: "wiki", check: true };
const setting = {
  ...FROM_INIT,
  seed: 1,
  instances: 1,
  jobs: [WIKI],
  capacity: { minSize: 1, maxSize: 3 },
};

/** The only replica gets a version whose image does not exist, and its owner notices after 35 minutes. */
function badRelease(world) {
  const { nomad } = world.cluster;
  nomad.registerJob({ ...WIKI, image: "2", fault: "pull" });
  world.later(2_100, () => nomad.registerJob({ ...WIKI, image: "3" }));
  return "wiki is deployed with an image that does not exist";
}

/** A story of one happening would be taken for that of a bad machine image. */
const nothing = () => undefined;

const playWith = (...happenings) =>
  play({ setting, scenes: happenings.map((happening) => ({ at: 0, happening })) });

it("a bad release of a single replica raises an alarm", async () => {
  const played = await playWith(nothing, badRelease);
  expect(played.breaches, tellStory(played, true).join("\n")).toEqual([]);
});

it("the invariant breaks if the sweep gets no list of services", async () => {
  const hideList = ({ ports: { table } }) => {
    const get = table.get.bind(table);
    table.get = (key) => (key.sk === SERVICES_ITEM.sk ? undefined : get(key));
  };
  const { breaches } = await playWith(hideList, badRelease);
  expect(breaches.map(({ invariant }) => invariant)).toEqual([
    "a service that is down for 30 minutes has raised an alarm",
  ]);
});
