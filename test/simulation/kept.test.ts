import { expect, it } from "vitest";
import { KEPT_INVARIANTS, playKept } from "./kept.ts";

const STORY = {
  cause: "the pool is rolled",
  bootSeconds: 240,
  stopSeconds: 1,
  neighbours: [],
  scenes: [],
};

it.each([
  ["nothing", () => {}, undefined],
  [
    "a group that can't launch first",
    ({ group }) => Object.assign(group, { maxSize: 1 }),
    "downtime",
  ],
  [
    "a machine that starts Nomad at once",
    (cluster) => cluster.deploy({ mount: undefined }),
    "oneNode",
  ],
  ["a damaged volume", ({ firstDisk }) => Object.assign(firstDisk, { isDamaged: true }), "atRest"],
])("%s breaks an invariant about kept pools", async (_, prepare, name) => {
  const { broken } = await playKept(STORY, prepare);
  expect(broken.at(-1)).toBe(KEPT_INVARIANTS[name]);
});
