import { expect, it } from "vitest";
import { parseWritten } from "../../core/contracts/config/index.ts";
import { testConfig } from "../helpers/samples.ts";

const weekly = [{ days: ["sun"], from: "01:00", to: "05:00" }];
const withGroup = (group, more = {}) => testConfig({ groups: [{ name: "a", ...group }], ...more });
const withPool = (pool) => {
  const pools = [{ name: "a", instanceTypes: ["m7g.large"], minSize: 1, maxSize: 3, ...pool }];
  const { name, account, region, alarms } = testConfig();
  return parseWritten({ name, account, region, alarms, cluster: { network: {}, pools } }, "it");
};

it.each([
  [
    "two owners of a pool's size",
    () => withPool({ capacity: {}, scaling: {} }),
    "capacity: can't be combined with `scaling`",
  ],
  [
    "a maximum age that passes between two windows",
    () => withPool({ patching: { maxAgeDays: 3, windows: weekly } }),
    "patching.maxAgeDays: must be 7 or more",
  ],
  [
    "patching without the function that rolls",
    () => withGroup({ patching: { maxAgeDays: 21 } }, { runbooks: undefined }),
    "patching: needs the section runbooks",
  ],
  [
    "capacity outside AWS",
    () => withGroup({ capacity: {}, site: { cidr: "192.168.0.0/24" } }),
    "capacity: needs an Auto Scaling group",
  ],
])("refuses %s", (_what, parse, message) => {
  expect(parse).toThrow(message);
});

it("a pool's group gets its capacity, also from zero", () => {
  const { groups } = withPool({ minSize: 0, capacity: { shrink: "empty" } });
  expect(groups[0]?.capacity?.shrink).toBe("empty");
});
