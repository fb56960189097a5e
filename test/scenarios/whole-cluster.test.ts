import { expect, it } from "vitest";
import { SLACK_CHANNEL } from "../../local/slack.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

it("the cluster from drover init heals, grows and rolls its servers at the same time", async () => {
  const notifications = `notifications: { slack: { tokenSecret: slack, channel: ${SLACK_CHANNEL} } }`;
  const world = await WholeCluster.deployed(`${SHIPPED.init()}\n${notifications}`);
  const [client] = world.serving();
  const [server] = world.serverIds();

  await world.killAgent(client, "nomad");
  world.nomad.registerJob({ id: "web", count: 3, distinctHosts: true });
  world.roll();
  await world.clock.advance(1_800);

  expect(world.history(client).join("\n")).toContain("recovered after a restart");
  expect(world.nomad.serving("web")).toHaveLength(3);
  expect(world.runs).toMatchObject([{ outcome: "done" }]);
  expect(world.serverIds()).not.toContain(server);
  expect(world.slack.messages.size).toBeGreaterThan(0);
});

it("examples/production.yaml gets its servers and pools, and its scheduled functions run", async () => {
  const world = await WholeCluster.deployed(SHIPPED.production());
  world.counted.clear();
  await world.clock.advance(900);

  expect(world.serverIds("InService")).toHaveLength(3);
  expect(["default", "ingress", "batch"].map((pool) => world.serving(pool).length)).toEqual([
    3, 3, 0,
  ]);
  expect(world.counted).not.toContain("SweepSourcesUnread");
  expect([...world.counted]).toEqual(
    expect.arrayContaining(["SweepSeconds", "CertificateCheckSeconds", "RotationLookSeconds"]),
  );
});
