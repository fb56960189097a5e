import { expect, it } from "vitest";
import { makePlan } from "../../../cli/plan/plan.ts";
import { set, shop } from "./shop.ts";

const VAULT_TOKEN = { kind: "vault-token", role: "root" };

it.each([
  ["shop/cluster/vault-keys", VAULT_TOKEN, true],
  [
    "arn:aws:secretsmanager:eu-central-1:123456789012:secret:shop/cluster/vault-keys-AbC123",
    VAULT_TOKEN,
    true,
  ],
  ["shop/cluster/nomad-gossip-key", { kind: "consul-gossip-key" }, true],
  ["shop/cluster/consul-gossip-key", { kind: "consul-gossip-key" }, false],
  ["shop/app", VAULT_TOKEN, false],
])("a rotation of %s as %j is refused: %s", (secret, fields, isRefused) => {
  const config = shop(set({ "rotate.of": [{ name: "root", secret, ...fields }] }));
  for (const known of [{}, { config: shop() }, { config }, { unread: "denied" }]) {
    const { changes } = makePlan({ ...known, stacks: [], facts: {} }, { config, stacks: [] });
    const refused = changes.filter(({ verdict }) => verdict === "refused").map(({ path }) => path);
    expect(refused).toEqual(isRefused ? ["rotate.of.root.secret"] : []);
  }
});
