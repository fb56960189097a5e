// hashicorp/consul#5726, #4741: nodes that are destroyed stay in the catalog under their hosts' names.
import { expect, it } from "vitest";
import { startSweeping, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { GROUP, Scenario } from "../helpers/scenario.ts";

const short = (name: string) => name.split(".")[0] ?? "";

/** Nodes that are called after their hosts and have joined without Drover. */
async function joinedByHostName(hasMeta: boolean) {
  const scenario = new Scenario({
    config: { ...WHOLE_CLUSTER, nodeNames: "host-name", groups: [{ name: GROUP }] },
    group: {
      client: ({ id, privateDnsName, privateIpAddress }) => ({
        name: short(privateDnsName),
        instanceId: id,
        address: privateIpAddress,
      }),
    },
  });
  startSweeping(scenario);
  const { consul, aws } = scenario.cluster;
  for (const id of scenario.instances) {
    const { privateDnsName, privateIpAddress } = aws.ec2.get(id);
    const agent = {
      name: short(privateDnsName),
      address: privateIpAddress,
      meta: hasMeta ? { instance_id: id } : {},
    };
    consul.startAgent({ ...agent, token: consul.managementToken });
  }
  const host = short(aws.ec2.get(scenario.first).privateDnsName);
  await scenario.startWork();
  const names = () => consul.nodes().map(({ name }) => name);
  expect(names()).toContain(host);
  return { scenario, host, names };
}

it.each([
  { end: "a scale-in", hasMeta: true },
  { end: "a scale-in", hasMeta: false },
  { end: "an end that no event reports", hasMeta: true },
])(
  "takes a node out of Consul after $end (instance id in its metadata: $hasMeta)",
  async ({ end, hasMeta }) => {
    const { scenario, host, names } = await joinedByHostName(hasMeta);
    const { aws, consul } = scenario.cluster;
    if (end === "a scale-in") scenario.scaleIn();
    else {
      scenario.loseEvents();
      aws.ec2.terminate(scenario.first);
    }
    await scenario.until(() => aws.ec2.get(scenario.first).state === "terminated");
    consul.stopAgent(host);
    await scenario.finished();
    await scenario.clock.advance(1_800);
    expect(names()).not.toContain(host);
  },
);

it("leaves a living node alone that has only the name in common with the instance", async () => {
  const { scenario, host, names } = await joinedByHostName(false);
  scenario.scaleIn();
  expect(await scenario.finished()).toBe("drained");
  expect(names()).toContain(host);
  expect((await scenario.history()).join()).not.toContain("removed node");
});

it("leaves a node in Consul whose host name another instance has taken", async () => {
  const { scenario, host, names } = await joinedByHostName(true);
  const { aws, consul } = scenario.cluster;
  scenario.scaleIn();
  await scenario.until(() => aws.ec2.get(scenario.first).state === "shutting-down");
  const { id } = consul.members.agents.get(host);
  consul.stopAgent(host);
  const meta = { instance_id: "i-0b0b0b0b0b0b0b0b0" };
  consul.startAgent({ id, name: host, meta, token: consul.managementToken });
  await scenario.clock.advance(120);
  const history = (await scenario.history()).join();
  // The live agent would register again, so the catalog alone shows no removal.
  expect(history).not.toContain("removed node");
  expect(history).toContain(`now belongs to ${meta.instance_id}`);
  expect(names()).toContain(host);
});
