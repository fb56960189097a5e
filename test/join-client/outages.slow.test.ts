import { describe, expect, it } from "vitest";
import { METRICS, type MetricName } from "../../core/contracts/names.ts";
import { PUT_PARAMETER_RATE } from "../../local/aws/parameter-store.ts";
import type { ModelCluster, ModelClusterSettings } from "../../local/cluster.ts";
import { type CalledSystem, JoinStorm } from "../helpers/join-storm.ts";
import { Launches } from "../helpers/launches.ts";

const join = { timeoutSeconds: 600 };

describe("an instance joins when it is over that", () => {
  it.each<{
    name: string;
    seconds?: number;
    begin(cluster: ModelCluster): void;
    end(cluster: ModelCluster): void;
    metric?: MetricName;
  }>([
    {
      name: "Consul is away",
      begin: ({ consul }) => consul.faults.set("away"),
      end: ({ consul }) => consul.faults.clear(),
      metric: METRICS.consulUnavailable,
    },
    {
      name: "Vault is sealed",
      begin: ({ vault }) => vault.faults.set("sealed"),
      end: ({ vault }) => vault.faults.clear(),
      metric: METRICS.vaultUnavailable,
    },
    {
      name: "Nomad is away",
      begin: ({ nomad }) => nomad.faults.set("away"),
      end: ({ nomad }) => nomad.faults.clear(),
    },
    {
      name: "Parameter Store refuses writes",
      begin: ({ aws }) => aws.faults.throttle("ssm:PutParameter"),
      end: ({ aws }) => aws.faults.heal(),
    },
    {
      name: "Vault makes a secret id and its answer is lost",
      seconds: 30,
      begin: ({ vault }) => vault.faults.next("answer-lost", 4),
      end: ({ vault }) => vault.faults.clear(),
    },
  ])("$name, and nothing is made twice", async ({ seconds = 200, begin, end, metric }) => {
    const scenario = new Launches({ join });
    begin(scenario.cluster);
    const id = scenario.launchOne();
    await scenario.clock.advance(seconds);
    end(scenario.cluster);
    if (metric) expect(scenario.metric(metric)).toBeGreaterThan(0);
    if (metric) expect(scenario.lifecycleState(id)).toBe("Pending:Wait");
    expect(await scenario.finished(id)).toBe("joined");
    expect(scenario.traces(id).filter((trace) => trace === "a Consul token")).toHaveLength(1);
    expect(scenario.cluster.vault.ofNode(id).secretIds).toEqual([]);
  });
});

it("abandons no more than the breaker allows while Nomad is away past the deadline", async () => {
  const scenario = new Launches({
    join: { timeoutSeconds: 200, breaker: { abandons: 2 } },
    policies: { heal: { replace: false } },
  });
  await scenario.clock.advance(10);
  scenario.cluster.nomad.faults.set("away");
  const ids = scenario.launch(3);
  await scenario.clock.advance(1_000);
  expect(scenario.metric(METRICS.joinAbandoned)).toBe(2);
  const waiting = ids.filter((id) => scenario.lifecycleState(id) === "Pending:Wait");
  expect(waiting).toHaveLength(1);
  scenario.cluster.nomad.faults.clear();
  for (const id of waiting) expect(await scenario.finished(id, 7_200)).toBe("let-in-unproven");
  for (const id of waiting) expect(scenario.lifecycleState(id)).toBe("InService");
});

const SYSTEMS: readonly CalledSystem[] = ["nomad", "consul", "vault", "ssm"];

async function storm(nodes: number, aws: ModelClusterSettings = {}) {
  const scenario = new JoinStorm({ aws });
  const seconds = await scenario.joinAll(nodes);
  const callsANode = SYSTEMS.map((system) => scenario.counts.of(system) / nodes);
  return { scenario, seconds, callsANode };
}

it("asks no more of the servers for a node among many than for one of a few, and reads no whole catalog, nor all secret ids", async () => {
  const few = await storm(5);
  const many = await storm(40);
  expect(many.seconds).toBe(few.seconds);
  for (const [index, system] of SYSTEMS.entries()) {
    expect(many.callsANode[index], system).toBeLessThanOrEqual(few.callsANode[index] ?? 0);
  }

  const { scenario } = many;
  const asked = [...scenario.counts.all().keys()];
  const lists = [
    "nomad GET /v1/nodes",
    "consul GET /v1/catalog/nodes",
    "consul GET /v1/acl/tokens",
    "vault GET /v1/auth/approle/role/drover-node/secret-id/",
  ];
  // Nomad has no other way from an instance to its node; those who ask together share one search.
  expect(asked.filter((call) => lists.includes(call))).toEqual(["nomad GET /v1/nodes"]);
  expect(scenario.counts.of("nomad", (call) => call === "GET /v1/nodes")).toBeLessThanOrEqual(40);
});

it("costs a node no more where Parameter Store takes few writes, waits for little but them, and makes nothing twice", async () => {
  const rate = PUT_PARAMETER_RATE;
  const [few, many] = [
    await storm(20, { parameterWrites: rate }),
    await storm(80, { parameterWrites: rate }),
  ];
  for (const [index, system] of SYSTEMS.entries()) {
    const ofFew = few.callsANode[index] ?? 0;
    // Those whose turns are apart share no search.
    expect(many.callsANode[index], system).toBeLessThanOrEqual(ofFew + 1);
  }
  // Two writes of Drover's and the instance's own; and what one alone takes until it is in service.
  const alone = (await storm(1)).seconds ?? 0;
  const writes = (80 * 3 - rate.burst) / rate.perSecond;
  expect(many.seconds).toBeLessThanOrEqual(1.2 * (alone + writes));

  const { scenario } = many;
  const { consul, vault } = scenario.cluster;
  expect(vault.secretIds().filter(({ numUses }) => numUses > 0)).toEqual([]);
  expect(new Set(consul.tokens().map(({ secretId }) => secretId)).size).toBe(
    consul.tokens().length,
  );
  for (const id of scenario.members()) {
    if (scenario.instances.includes(id)) continue;
    expect(scenario.traces(id).filter((trace) => trace === "a Consul token")).toHaveLength(1);
  }
  expect(scenario.counts.of("ssm", (call) => call === "PutParameter")).toBe(160);
  for (const made of [
    "consul PUT /v1/acl/token",
    "nomad POST /v1/acl/identity/client-introduction-token",
    "vault POST /v1/auth/approle/role/drover-node/custom-secret-id",
  ]) {
    expect(scenario.counts.all().get(made), made).toBe(80);
  }
});
