import { expect, it } from "vitest";
import { clientAgents, serverAgents } from "../../infra/machines/agents.ts";
import { Cluster } from "../../lambdas/contracts/config/cluster.ts";

const cluster = Cluster.parse({
  pools: [{ name: "default", instanceTypes: ["m7g.large"], least: 1, most: 2 }],
});
const deployment = { name: "blue", account: "123456789012", region: "eu-central-1", cluster };
const MACHINES = [
  ["a server", serverAgents(deployment)],
  ["a client", clientAgents(deployment, cluster.pools[0])],
];

const isSection = (value) => typeof value === "object" && !Array.isArray(value);

function holdingOnlySections(section, path = "") {
  const inner = Object.entries(section).filter(([, value]) => isSection(value));
  const own = inner.length === Object.keys(section).length ? [path] : [];
  return [...own, ...inner.flatMap(([key, value]) => holdingOnlySections(value, `${path}/${key}`))];
}

it.each(MACHINES)(
  "Nomad on %s takes no section for a label, except those that have one",
  (_, { nomad }) => {
    const labelled = ["/keyring", "/plugin", "/plugin/docker"];
    expect(holdingOnlySections(nomad).filter((path) => !labelled.includes(path))).toEqual([]);
  },
);

// Consul 1.8 can't check these. The rules are in agent/config/builder.go of newer versions.
it.each(MACHINES)(
  "Consul on %s keeps the rules for TLS and gRPC",
  (_, { consul: { tls, ports } }) => {
    expect(ports).toHaveProperty("grpc_tls");
    expect(tls.grpc).not.toHaveProperty("verify_outgoing");
    expect({ ...tls.grpc, ...tls.https }).not.toHaveProperty("verify_server_hostname");
  },
);
