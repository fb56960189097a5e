import { expect, it } from "vitest";
import { isAgentMissing } from "../../core/cluster/consul-agents.ts";

const LISTED = { datacenter: "dc1", agents: new Set(["web-1"]) };

it.each([
  ["is listed", { name: "web-1", datacenter: "dc1" }, false],
  ["is not listed", { name: "web-2", datacenter: "dc1" }, true],
  ["belongs to another datacenter", { name: "web-2", datacenter: "dc2" }, false],
  ["is not in its node's attributes", undefined, false],
])("an agent that %s", async (_, agent, isMissing) => {
  expect(await isAgentMissing({ consulAgentOf: async () => agent }, "node", LISTED)).toBe(
    isMissing,
  );
});
