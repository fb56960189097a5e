import { expect, it } from "vitest";
import { groupAgentsByInstance, isAgentMissing } from "../../core/cluster/consul-agents.ts";
import { PortError } from "../../core/engine/ports/index.ts";

it("agents are not grouped without the catalog, whose metadata may name their instances", async () => {
  const error = new PortError("consul", "unavailable", "no answer");
  const ports = { compute: {}, consul: { entries: () => Promise.reject(error) } };
  await expect(groupAgentsByInstance(ports, ["worker-1"], [])).rejects.toBe(error);
});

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
