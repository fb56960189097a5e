import { expect, it } from "vitest";
import { blockingVaultPeers } from "../../core/servers/quorum.ts";

/** Three Vault voters. The server `leaving` can go only when the peer of `failed` no longer counts. */
function quorumWith(stateOfFailed) {
  const states = { staying: "InService", leaving: "Terminating:Wait", failed: stateOfFailed };
  const servers = Object.entries(states).map(([instanceId, lifecycleState]) => ({
    instanceId,
    lifecycleState,
    agents: { vault: instanceId === "failed" ? "silent" : "works" },
  }));
  const peers = Object.keys(states).map((name) => ({
    name,
    voter: true,
    healthy: name !== "failed",
  }));
  return { servers, rafts: [{ product: "vault", peers }] };
}

it.each([
  ["Terminating:Wait", ["failed"]],
  ["InService", []],
  ["Pending:Wait", []],
])("with a failed server in %s, the Vault peers to remove are %j", (state, expected) => {
  const peers = blockingVaultPeers(quorumWith(state), "leaving");
  expect(peers.map(({ name }) => name)).toEqual(expected);
});
