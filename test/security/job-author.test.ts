import { expect, it } from "vitest";
import { Scenario } from "../helpers/scenario.ts";

/**
 * The attacker may submit jobs to Nomad, under any name that it accepts.
 */
const POLICIES = { events: { rebalance: "replace" }, budget: { pool: 1, zone: 2 } } as const;

function atWork(...names: readonly { readonly id: string; readonly group?: string }[]) {
  const group = { instances: 3, template: { spot: true } };
  const jobs = names.map((name) => ({ ...name, count: 2 }));
  return Scenario.atWork({ group, policies: POLICIES }, ...jobs);
}

it.each(["..", ".", "../nodes", "a//b", 'a/../"b"!=\\'])(
  "can't block the replacement of a node by a service that is called %s",
  async (id) => {
    const scenario = await atWork({ id });
    const [host = ""] = scenario.hostsOf(id);
    scenario.cluster.aws.ec2.recommendRebalance(host);
    expect(await scenario.finished(host)).toBe("drained");
  },
);

it("can't hide the last allocation of another service behind a similar name", async () => {
  const scenario = await atWork({ id: "shop", group: "web/api" });
  scenario.cluster.nomad.registerJob({ id: "shop/web", group: "api", count: 1 });
  await scenario.clock.advance(20);
  const [host = ""] = scenario.hostsOf("shop/web");
  scenario.cluster.nomad.registerJob({ id: "shop", group: "web/api", count: 3 });
  await scenario.clock.advance(20);
  scenario.cluster.aws.ec2.recommendRebalance(host);
  await scenario.clock.advance(60);
  expect(scenario.node(host)).toMatchObject({ eligible: true, drain: null });
  expect((await scenario.record(host))?.waiting?.why).toContain("shop/web (group api)");
});
