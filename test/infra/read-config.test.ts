import { expect, it } from "vitest";
import { memoryOf } from "../../core/contracts/config/size.ts";
import { deferTokens } from "../../infra/constructs/tokens.ts";
import { readConfigFile } from "../../infra/index.ts";

function largeCluster() {
  const config = readConfigFile("examples/small.yaml");
  config.cluster.pools[0].maxSize = 200;
  return config;
}
const deployedMemory = (config) => JSON.parse(deferTokens(config).text).functions.memoryMegabytes;

it("an app reads a number as the functions' memory, and a large cluster still gets more", () => {
  const config = largeCluster();
  expect(config.functions.memoryMegabytes).toBe(512);
  expect([memoryOf("sweep", config), memoryOf("notify", config)]).toEqual([1_000, 512]);
  expect(deployedMemory(config)).toBeUndefined();
});

it.each([
  [2_048, 512],
  [2_501, 626],
])("with %i nodes, drain-client gets %i MB", (maxSize, megabytes) => {
  const config = largeCluster();
  config.cluster.pools[0].maxSize = maxSize;
  expect(memoryOf("drain-client", config)).toBe(megabytes);
});

it("an app can assign the memory", () => {
  const config = largeCluster();
  config.functions.memoryMegabytes *= 4;
  expect([memoryOf("sweep", config), deployedMemory(config)]).toEqual([2_048, 2_048]);
});

it("the memory in a file stays set", () => {
  expect(deployedMemory(readConfigFile("examples/drover.yaml"))).toBe(512);
});
